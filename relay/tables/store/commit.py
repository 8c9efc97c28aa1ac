"""Commits what :func:`~relay.tables.store.write.store` has written, in an order that is safe at any crash.

Rows and their evidence are in different tables, and so in different commits. No time may count as complete while
its rows are not stored.
"""

from __future__ import annotations

import signal
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Any

import pyarrow as pa

from relay.model.evidence import UNORDERED_NUMBER, SpanSource
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, subtract_all, union
from relay.tables.port import TableReader
from relay.tables.rows.deleted import KIND_OF_TABLE
from relay.tables.rows.evidence_cuts import cut_spans
from relay.tables.rows.spans import spans_table
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, SPANS_TABLE
from relay.tables.store.bulk import BulkWriter, SeriesView
from relay.tables.store.pending import REPLACED, PendingWrite
from relay.tables.verify.stored import VerdictWriter

__all__ = ["COMMIT_TRIES", "commit_bulk", "commit_spans_around"]

COMMIT_TRIES = 3
"""How often an import or a fill stores a series before it gives up because of other writers."""
_RANGES_PER_ROW = 1_000


class _WriteConflictError(Exception):
    """Another writer has changed the stored rows with which the new ones were matched."""


@contextmanager
def commit_spans_around(spans: pa.Table, commit_spans: Callable[[pa.Table], None]) -> Iterator[None]:
    """Commit the spans of one source before or after the block, which commits their rows.

    A feed's spans go first. Each has no effect until the row that it names is stored, and the commit of the rows moves
    the log offsets, after which a crash would lose the spans. Other spans may prove time by themselves, so they go
    last, and only if the block succeeds.
    """
    if not len(spans):
        yield
    elif spans["source"][0].as_py() == SpanSource.FEED:
        commit_spans(spans)
        yield
    else:
        yield
        commit_spans(spans)


def commit_bulk(
    writer: BulkWriter,
    reader: TableReader,
    series: SeriesView,
    pending: PendingWrite,
    *,
    read: Sequence[Range],
    now_ns: int,
    file_names: Sequence[str] = (),
    file_ranges: Sequence[Range] = (),
    keeps_losses: bool = False,
) -> bool:
    """Commit one series of an import or a fill, then its evidence. Files that are not committed are deleted.

    Args:
        read: the ranges whose stored rows were matched.
        file_names, file_ranges: the imported files' names and time ranges, needed only if stored rows are replaced.
        keeps_losses: the new rows come from the same recording as the replaced ones, and so have the same losses.

    Returns:
        False if another writer has changed the rows in ``read``. The caller must then store its batches again.
    """

    def commit_spans(spans: pa.Table) -> None:
        view = writer.view(SPANS_TABLE, series.ticker)
        writer.commit(view, view.write(spans))

    has_rows = bool(pending.files)
    if not has_rows:
        writer.rely_on(series)
    try:
        with _ignore_stop_signals(), commit_spans_around(spans_table(pending.spans), commit_spans):
            if has_rows:
                if pending.replaced:
                    _withdraw_spans(writer, series, union(file_ranges), keeps_order=keeps_losses)
                _commit_rows(writer, series, pending, read, file_names, keeps_losses=keeps_losses)
            if series.period_seconds and pending.covered:
                _commit_coverage(writer, reader, series, pending.covered, now_ns)
        if has_rows:
            writer.follow_rows()
    except _WriteConflictError:
        return False
    finally:
        series.discard(pending.files)
        pending.files = []
    return True


def _commit_rows(
    writer: BulkWriter,
    series: SeriesView,
    pending: PendingWrite,
    read: Sequence[Range],
    file_names: Sequence[str],
    *,
    keeps_losses: bool,
) -> None:
    """Commit the data files, and leave in ``pending`` only those that are certain to be uncommitted."""
    replaced = union(pending.replaced)
    replacing = file_names if pending.counts[REPLACED] else ()
    _withdraw_verdicts(writer, series, replaced, keeps_losses=keeps_losses)
    files = pending.files
    # A commit that raises may still have succeeded, so its files must not be deleted.
    pending.files = []
    is_committed = writer.commit(series, files, read=read, replaced=replaced, replacing=replacing)
    if not is_committed:
        pending.files = files
    # A verification may have stored a verdict on the old rows since the first withdrawal.
    _withdraw_verdicts(writer, series, replaced, keeps_losses=keeps_losses)
    if not is_committed:
        raise _WriteConflictError


def _withdraw_verdicts(writer: BulkWriter, series: SeriesView, replaced: list[Range], *, keeps_losses: bool) -> None:
    if replaced and not series.period_seconds:
        with closing(VerdictWriter(writer.settings)) as verdicts:
            verdicts.withdraw(series.ticker, KIND_OF_TABLE[series.name], replaced, keeps_losses=keeps_losses)


def _withdraw_spans(writer: BulkWriter, series: SeriesView, ranges: Sequence[Range], *, keeps_order: bool) -> None:
    """Remove ascending ranges from the spans of earlier imports, fills and fetches, before their rows are replaced.

    Bars and kinds without a feed keep theirs, because a replacement does not remove the rows that its file lacks.

    Args:
        keeps_order: the marks of trades that are out of order stay, because the new rows cannot mend that.
    """

    def cut_of(row: Mapping[str, Any]) -> Sequence[Range]:
        if row["last_number"] != UNORDERED_NUMBER:
            return ranges
        # A file may have only some trades of its first and last timestamps.
        return () if keeps_order else [Range(one.start_ns + 1, one.end_ns - 1) for one in ranges]

    kind = KIND_OF_TABLE[series.name]
    if series.period_seconds or KINDS[kind].no_feed or not ranges:
        return
    view = replace(writer.view(SPANS_TABLE, series.ticker), kind_of_spans=kind)
    hull = Range(ranges[0].start_ns, ranges[-1].end_ns)
    stated = view.read(hull)
    if len(stated):
        writer.commit(view, view.write(cut_spans(cut_of, stated)), replaced=[hull])


def _commit_coverage(
    writer: BulkWriter, reader: TableReader, series: SeriesView, covered: Sequence[Range], now_ns: int
) -> None:
    """Add the newly covered ranges to ``market.coverage``, which is to bars what ``market.spans`` is to other kinds."""
    hull = Range(covered[0].start_ns, covered[-1].end_ns)
    fresh = subtract_all(covered, reader.coverage(series.ticker, series.period_seconds, within=hull))
    parts = [fresh[at : at + _RANGES_PER_ROW] for at in range(0, len(fresh), _RANGES_PER_ROW)]
    shared: dict[str, Any] = {
        "job_id": f"import-{uuid.uuid4()}",
        "status": "OK",
        "ticker": series.ticker,
        "period_seconds": series.period_seconds,
        "source": "IMPORT",
        "fetched_at_ns": now_ns,
        **dict.fromkeys(("attempt", "rows", "total_rows", "settling_seconds"), 0),
        **dict.fromkeys(("log_partition", "log_offset"), -1),
    }
    rows = [
        shared
        | {"batch_index": index, "is_last": part is parts[-1]}
        | {"covered_from": part[0].start_ns // 1_000, "covered_to": part[-1].end_ns // 1_000}
        | {"covered": [{"start_ns": span.start_ns, "end_ns": span.end_ns} for span in part]}
        for index, part in enumerate(parts)
    ]
    if rows:
        view = writer.view(COVERAGE_TABLE, series.ticker)
        writer.commit(view, view.write(pa.Table.from_pylist(rows, schema=COVERAGE_COLUMNS)))


@contextmanager
def _ignore_stop_signals() -> Iterator[None]:
    """Ignore SIGINT and SIGTERM in the block, so that the commits of rows and of their evidence are not separated."""
    numbers = (signal.SIGINT, signal.SIGTERM) if threading.current_thread() is threading.main_thread() else ()
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in numbers}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
