"""Gathers the summaries of a table's files from its manifests. A file without one is read."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue, And
from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table import FileScanTask, Table

from relay.protocol.times import TIME_NS_MAX
from relay.tables.file_rewrites import file_rows
from relay.tables.filters import before_filter, since_filter, tickers_filter
from relay.tables.manifests import file_name, live_count, summaries_in, totals_in
from relay.tables.parallel import REQUESTS_MAX, in_parallel, prefetch
from relay.tables.scan_cache import head_manifests, matching_manifests, plan_files
from relay.tables.summaries import SUMMARY_COLUMNS, source_columns, summarize, totals_of

__all__ = ["Question", "read_summaries", "summary_of"]


class Question(NamedTuple):
    """What is asked of a table.

    Attributes:
        ticker: the only one that is wanted, if there is just one.
        wanted: returns the rows of the wanted tickers.
        since_ns: rows count from this time.
        lead_ns, until_ns: runs are wanted from this time, and at least up to that one.
    """

    ticker: str | None
    wanted: Callable[[pa.Table], pa.Table]
    since_ns: int
    lead_ns: int
    until_ns: int = TIME_NS_MAX


class _Found(NamedTuple):
    """The summary from one manifest. ``answered`` names the files that it covers, if not all."""

    summary: pa.Table
    answered: set[str] | None = None


def summary_of(table: Table, question: Question) -> tuple[pa.Table, pa.Table]:
    """Return the totals of the rows that count, and of earlier ones."""
    head = head_manifests(table)
    column = "time" if "time_ns" in table.schema().column_names else "start"
    matching = And(
        since_filter(column, question.lead_ns),
        before_filter(column, question.until_ns) if question.until_ns < TIME_NS_MAX else AlwaysTrue(),
        tickers_filter([question.ticker]) if question.ticker else AlwaysTrue(),
    )
    if all(one.content == ManifestContent.DATA for one in head):
        manifests = [one for one in matching_manifests(table.metadata, head, matching) if live_count(one)]
        found = in_parallel(lambda one: _of_manifest(table, one, question), manifests, location=table.location())
        unread = [
            task
            for manifest, one in zip(manifests, found, strict=True)
            if one.answered is not None
            for task in plan_files(table.scan(matching), [manifest])
            if file_name(task.file) not in one.answered
        ]
    else:
        # Another engine has deleted rows without replacing their files.
        found = []
        unread = plan_files(table.scan(matching))
    parts = [SUMMARY_COLUMNS.empty_table(), *(one.summary for one in found)]
    parts += read_summaries(table, unread, cut_ns=question.since_ns)
    summary = question.wanted(pa.concat_tables(parts))
    earlier = summary.filter((pc.field("max_ns") < question.since_ns) & (pc.field("max_ns") >= question.lead_ns))
    return totals_of(summary.filter(pc.field("max_ns") >= question.since_ns)), totals_of(earlier)


def read_summaries(table: Table, tasks: Sequence[FileScanTask], *, cut_ns: int = 0) -> Iterator[pa.Table]:
    """Yield the summary of each file, from its rows."""
    names = source_columns(table.schema().column_names)
    for at in range(0, len(tasks), REQUESTS_MAX):
        some = tasks[at : at + REQUESTS_MAX]
        prefetch(table.io, [task.file.file_path for task in some])
        for task in some:
            yield summarize(file_rows(table, [task], names), task.file.file_size_in_bytes, cut_ns=cut_ns)


def _of_manifest(table: Table, manifest: ManifestFile, question: Question) -> _Found:
    since_ns = question.since_ns
    totals = totals_in(manifest, table.io)
    if totals is not None and not (since_ns and len(totals.filter(_reaches_across(since_ns)))):
        return _Found(totals)
    rows = summaries_in(manifest, table.io)
    # A file's rows on the two sides of a time within a day can only be counted by reading them.
    unusable = pa.concat_tables(
        [rows.filter(pc.field("ticker").is_null()), question.wanted(rows.filter(_reaches_across(since_ns)))]
    )
    rows = rows.filter(pc.invert(pc.is_in(rows["file"], pc.unique(unusable["file"]))))
    answered = None if totals is not None and not len(unusable) else set(pc.unique(rows["file"]).to_pylist())
    return _Found(rows.drop_columns("file"), answered)


def _reaches_across(time_ns: int) -> pc.Expression:
    return (pc.field("min_ns") < time_ns) & (pc.field("max_ns") >= time_ns)
