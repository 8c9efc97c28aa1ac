"""Checks data files against their checksums, and against the row counts and times in the table's manifests."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import ManifestContent
from pyiceberg.table import Table

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, intersect, subtract
from relay.tables.catalog import TableSettings, open_table, storage_errors
from relay.tables.check_results import CheckResult, Difference
from relay.tables.commits.manifests import FILE_SUMMARIES, name_of_path, summaries_in
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.checked_reads import ChecksumProtection
from relay.tables.iceberg.row_groups import row_groups
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.damage import FileVerdict, check_files_in_range
from relay.tables.read.series_index import indexed_files, manifest_may_overlap
from relay.tables.schema import SERIES_TABLES

__all__ = ["check_data_files", "may_have_rows"]


def check_data_files(table: Table | None, kind: Kind, tickers: Sequence[str], within: Range) -> list[CheckResult]:
    """Return a result for each ticker. A file that several of them share is checked once."""
    if table is None:
        return [CheckResult.skipped("files", "no files", is_independent=False) for _ in tickers]
    verdicts = check_files_in_range(table, tickers, within)
    manifests = (one for one in head_manifests(table) if one.content == ManifestContent.DATA)
    parts = [summaries_in(one, table.io) for one in manifests if manifest_may_overlap(table, one, within)]
    summaries = pa.concat_tables([FILE_SUMMARIES.empty_table(), *parts]).filter(pc.field("ticker").is_valid())
    names = pa.array([name_of_path(one.location) for one in verdicts], pa.string())
    summaries = summaries.filter(pc.is_in(summaries["file"], names))
    totals = summaries.group_by("file").aggregate([("rows", "sum")]).to_pydict()
    noted = dict(zip(totals["file"], totals["rows_sum"], strict=True))
    files = [_compared_with_manifest(table, kind, one, noted.get(name_of_path(one.location))) for one in verdicts]
    indexed = indexed_files(table, None, within)
    found = []
    for ticker in tickers:
        listed = {one.path for one in indexed if one.may_hold(ticker, within)}
        times: dict[str, list[Range]] = {name: [] for name in noted}
        for row in summaries.filter(pc.field("ticker") == ticker).select(["file", "min_ns", "max_ns"]).to_pylist():
            times[row["file"]].append(Range(row["min_ns"], row["max_ns"] + 1))
        # A file without a summary is assumed to hold the ticker from its first time to its last.
        own = [(one, times.get(name_of_path(one.location), [one.span])) for one in files if one.location in listed]
        found.append(_ticker_result([(one, intersect(within, held)) for one, held in own], within))
    return found


def may_have_rows(settings: TableSettings, within: Range) -> bool:
    """Return whether any kind with a feed may have files in some whole days. Only the lists of manifests are read."""
    with closing(FollowedCatalog(settings)) as catalog, storage_errors("opening the tables"):
        names = (kind.storage.table for kind in KINDS.values() if not kind.no_feed)
        tables = filter(None, (open_table(catalog.current(), name) for name in names if name in SERIES_TABLES))
        return any(manifest_may_overlap(table, one, within) for table in tables for one in head_manifests(table))


def _compared_with_manifest(table: Table, kind: Kind, verdict: FileVerdict, summarized: int | None) -> FileVerdict:
    """Compare an intact file's footer with its manifest, to detect that another valid file has replaced it."""
    if verdict.problem or not verdict.location.endswith(".parquet"):
        return verdict
    ids = tuple((field.name, field.field_id) for field in table.schema().fields)
    if not (groups := row_groups(table.io, verdict.location, kind.storage.number, ids)):
        return verdict
    rows = sum(one.rows for one in groups)
    for noted in (verdict.rows, summarized):
        if noted not in (None, rows):
            return replace(verdict, problem=f"the table has noted {noted:,} rows, and the file has {rows:,}")
    times = Range(min(one.first_ns for one in groups), max(one.last_ns for one in groups) + 1)
    if subtract(times, [verdict.span]):
        return replace(verdict, problem=f"the table has noted {verdict.span}, and the file has {times}")
    return verdict


def _ticker_result(files: Sequence[tuple[FileVerdict, list[Range]]], within: Range) -> CheckResult:
    """Return one ticker's result, given each file and the time of the ticker's rows in it."""
    holding = [(one, times) for one, times in files if times]
    unprotected = [span for one, times in holding if one.protection is ChecksumProtection.NONE for span in times]
    has_checksums = any(one.protection is not ChecksumProtection.NONE for one, _ in holding)
    damaged = [(one, times) for one, times in holding if one.problem]
    return CheckResult(
        "files",
        tuple(subtract(within, unprotected)) if has_checksums else (),
        tuple(Difference(times[0].start_ns, "file", one.location, one.problem) for one, times in damaged),
        "" if has_checksums else "no checksums" if holding else "no files",
        is_independent=False,
        disputed=tuple(span for _, times in damaged for span in times),
    )
