"""Flows that read the stored records of a data kind, and how complete they are."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from relay.model.books.evidence import GONE, BookEvidence
from relay.model.evidence import Run, find_consecutive_runs, joined, unrefuted_spans
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, GAP, QUOTE, TICK
from relay.model.ranges import Range, subtract
from relay.model.times import TimeUnit
from relay.protocol.codes import ErrorCode
from relay.tables.read.missing import Evidence, proved_time
from relay_client.common.arguments import checked_stored_kind, checked_ticker, whole
from relay_client.common.flow import Flow
from relay_client.common.times import SpanLike, TimeLike, parse_range
from relay_client.engine.stored.completeness import Completeness, KnownGap, measure_completeness, unfilled_gaps
from relay_client.market_flows import check_readable, has_simulated_rows
from relay_client.stored.record_pages import without_duplicate_books
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.stored.units import read_unit_text
from relay_client.stored.verdicts import warn_if_differing
from relay_client.ticker_lists import accept_multiple_tickers

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.read.series_snapshot import SeriesSnapshot
    from relay_client.common.lake import Tables
    from relay_client.connection.context import ClientContext

__all__ = [
    "check_ticker_if_empty",
    "completeness_by_ticker",
    "read_completeness",
    "read_completeness_and_rows",
    "read_count",
    "read_filled_gaps",
    "read_records",
    "read_reports",
    "read_ticks",
]

_ReportBuilder = Callable[[Evidence, list[Run], list[Run], int], Completeness]
"""Builds a ``Completeness`` from a book's evidence, the runs in and next to the range, and the unnumbered row count."""
_LIMIT_MAX = 2**40
_CACHED_ROWS = 65_536
"""The rows processed in one step: few enough that their numbers and times fit in the CPU cache."""


def read_ticks(
    context: ClientContext,
    ticker: str,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    limit: int | None,
    unit: TimeUnit | None,
    timeout_s: float | None,
) -> Flow[StoredTicks]:
    """Read the ticks of a range, and how complete they are."""
    read = partial(read_records, start=start, end=end, last=last, limit=limit, unit=unit, timeout_s=timeout_s)
    return cast("StoredTicks", (yield from read(context, ticker, TICK.name)))


@accept_multiple_tickers
def read_records(
    context: ClientContext,
    ticker: str,
    kind: str,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    limit: int | None,
    unit: TimeUnit | None,
    timeout_s: float | None,
) -> Flow[StoredRecords[Any]]:
    """Read the records of a kind and range, and how complete they are."""
    found = checked_stored_kind(kind)
    if limit is not None:
        limit = whole("limit", limit, low=1, high=_LIMIT_MAX, code=ErrorCode.INVALID_LIMIT)
    now_ns = time.time_ns()
    span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=now_ns))
    context.session.check_usable()
    ticker = checked_ticker(ticker)
    read = partial(_read_rows, kind=found, ticker=ticker, span=span, limit=limit, now_ns=now_ns)
    report, rows = yield from context.read(read, timeout_s=timeout_s)
    yield from check_ticker_if_empty(context, report, timeout_s=timeout_s)
    is_imported = len(rows) and "imported_from" in rows.column_names and not rows["imported_from"].null_count
    is_simulated = not is_imported and (yield from has_simulated_rows(context, ticker, timeout_s))
    result = StoredTicks if found is TICK else StoredRecords
    named = (yield from read_unit_text(context, ticker, timeout_s=timeout_s)) if found.feed == QUOTE.name else ""
    warning = (yield from warn_if_differing(context, ticker, found.name, span, timeout_s)) if len(rows) else ""
    return result(report.ticker, span, report, rows, found, is_simulated, warning, _unit=named)


@accept_multiple_tickers
def read_completeness(
    context: ClientContext,
    ticker: str,
    kind: str,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    unit: TimeUnit | None,
    timeout_s: float | None,
) -> Flow[Completeness]:
    """Read how complete the ticks of a range are, from their numbers and times alone."""
    span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))
    found = checked_stored_kind(kind)
    ticker = checked_ticker(ticker)
    report = (yield from read_reports(context, found, [ticker], span, timeout_s=timeout_s))[ticker]
    yield from check_ticker_if_empty(context, report, timeout_s=timeout_s)
    return report


@accept_multiple_tickers
def read_filled_gaps(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[list[KnownGap]]:
    """Read the filled gaps of a ticker, without the interruptions in which nothing was traded."""
    context.session.check_usable()
    parsed = checked_ticker(ticker)
    gaps = dict.fromkeys(
        _table_to_known_gaps((yield from context.read(lambda t: t.read_gaps(parsed), timeout_s=timeout_s)))
    )
    if not (filled := [gap for gap in gaps if gap.state == "FILLED" and (gap.first or 0) <= (gap.last or -1)]):
        yield from check_readable(context, parsed, timeout_s=timeout_s)
    return filled


def read_reports(
    context: ClientContext, kind: Kind, tickers: Sequence[str], span: Range, *, timeout_s: float | None
) -> Flow[dict[str, Completeness]]:
    """Read each ticker's completeness, mostly from file statistics. Books are rebuilt in their uncertain ranges."""
    context.session.check_usable()
    read = partial(completeness_by_ticker, kind=kind, tickers=tickers, span=span, now_ns=time.time_ns())
    return context.read(read, timeout_s=timeout_s)


def read_count(context: ClientContext, kind: Kind, ticker: str, span: Range, *, timeout_s: float | None) -> Flow[int]:
    """Read how many rows a range has, mostly from file statistics. Unlike a report, this rebuilds no book."""
    runs, unnumbered = yield from context.read(lambda t: t.read_runs(kind, ticker, within=span), timeout_s=timeout_s)
    count = unnumbered + sum(run.last - run.first + 1 for run in runs)
    if kind is BOOK and len(runs) > 1:
        repeats = yield from context.read(lambda t: t.read_repeats(ticker, within=span), timeout_s=timeout_s)
        count -= sum(one.end_ns - one.start_ns for one in repeats)
    return count


def check_ticker_if_empty(context: ClientContext, report: Completeness, *, timeout_s: float | None) -> Flow[None]:
    """Raise if a report is empty because its ticker is neither stored nor listed."""
    if not (report.stored or report.gaps or report.covered_ns):
        yield from check_readable(context, report.ticker, timeout_s=timeout_s)


def read_completeness_and_rows(
    tables: Tables, kind: Kind, ticker: str, span: Range, *, now_ns: int
) -> tuple[Completeness, pa.Table]:
    """Return a range's completeness and its rows."""
    # Read spans before rows, so that a commit in between can only understate completeness.
    report = _report_builders(tables, kind, [ticker], span, now_ns)[ticker]
    number = kind.storage.number
    if (snapshot := tables.snapshot(kind)) is None:
        neighbors = tables.read_neighbors(kind, ticker, within=span)
        rows = tables.read_records(kind, [ticker], within=span)
    else:
        neighbors = snapshot.neighbors(ticker, span)
        rows = snapshot.read(ticker, span)
    parts = [rows.slice(start, _CACHED_ROWS) for start in range(0, len(rows), _CACHED_ROWS)]
    runs = joined(run for part in parts for run in find_consecutive_runs(part, number))
    unnumbered = len(rows) - sum(run.last - run.first + 1 for run in runs)
    return report(
        _book_evidence(tables, snapshot, kind, ticker, span), runs, find_consecutive_runs(neighbors, number), unnumbered
    ), rows


def _read_rows(
    tables: Tables, kind: Kind, ticker: str, span: Range, *, limit: int | None, now_ns: int
) -> tuple[Completeness, pa.Table]:
    import pyarrow as pa

    if limit is None:
        report, rows = read_completeness_and_rows(tables, kind, ticker, span, now_ns=now_ns)
        return report, without_duplicate_books(tables, kind, ticker, span, rows)
    report = completeness_by_ticker(tables, kind, [ticker], span, now_ns=now_ns)[ticker]
    pages = []
    while span and limit > 0:
        rows, end_ns = tables.read_page(kind, ticker, within=span, rows=min(max(limit, _CACHED_ROWS), 2**31))
        rows = without_duplicate_books(tables, kind, ticker, Range(span.start_ns, end_ns), rows)
        pages.append(rows.slice(0, limit))
        span = Range(end_ns, span.end_ns)
        limit = limit - len(rows)
    return report, pa.concat_tables(pages) if pages else kind.storage.columns.empty_table()


def completeness_by_ticker(
    tables: Tables, kind: Kind, tickers: Sequence[str], span: Range, *, now_ns: int
) -> dict[str, Completeness]:
    """Return the completeness of each ticker."""
    claims = _report_builders(tables, kind, tickers, span, now_ns)
    snapshot = tables.snapshot(kind)
    found = {}
    for ticker, report in claims.items():
        if snapshot is None:
            neighbors = tables.read_neighbors(kind, ticker, within=span)
            runs, unnumbered = tables.read_runs(kind, ticker, within=span)
        else:
            neighbors = snapshot.neighbors(ticker, span)
            (runs, unnumbered) = snapshot.runs(ticker, span)
        rebuilt = _book_evidence(tables, snapshot, kind, ticker, span)
        found[ticker] = report(rebuilt, runs, find_consecutive_runs(neighbors, kind.storage.number), unnumbered)
    return found


def _book_evidence(tables: Tables, snapshot: SeriesSnapshot | None, kind: Kind, ticker: str, span: Range) -> Evidence:
    """Return a book's page reader and uncertain ranges. Call it after reading the runs, so that it includes them."""
    if kind.rule.rebuilding is None:
        return Evidence(())
    if snapshot is not None:
        return Evidence(
            (), read=snapshot.pages_of(ticker), uncertain_ranges=snapshot.uncertain_ranges(kind, span).of(ticker)
        )

    def read(within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        return tables.read_page(kind, ticker, within=within, rows=_CACHED_ROWS, columns=columns)

    return Evidence((), read=read, uncertain_ranges=tables.read_uncertain_ranges(kind, ticker, within=span))


def _channel_evidence(ticker: str, corrections: Sequence[str]) -> str:
    is_removed = any(text.endswith(f" -> {GONE}") for text in corrections)
    return str(BookEvidence.NONE if is_removed else facts_of(ticker).books or "")


def _report_builders(
    tables: Tables, kind: Kind, tickers: Sequence[str], span: Range, now_ns: int
) -> dict[str, _ReportBuilder]:
    """Read spans and gaps. Return for each ticker a function that computes its completeness from its rows."""
    import pyarrow.compute as pc

    from relay.tables.read.grading import grade_time
    from relay.tables.rows.correction_marks import corrections_in

    if len(tickers) == 1:
        tables.prepare(kind, tickers[0], within=span)
    all_spans = tables.read_spans_of(kind, tickers, within=span)
    all_gaps = tables.read_gaps_of(tickers) if kind.rule.has_gaps else GAP.storage.columns.empty_table()

    def report(
        ticker: str,
        spans: pa.Table,
        gaps: pa.Table,
        rebuilt: Evidence,
        runs: list[Run],
        near: list[Run],
        unnumbered: int,
    ) -> Completeness:
        evidence = replace(rebuilt, runs=[*runs, *near], spans=unrefuted_spans(spans, gaps))
        known = proved_time(kind, evidence, span)
        folded = unfilled_gaps(_table_to_known_gaps(gaps))
        incomplete = tables.read_incomplete(ticker, within=span) if kind is BOOK else []
        measured = measure_completeness(
            ticker,
            span,
            runs=runs,
            neighbors=near,
            known=known,
            gaps=folded,
            unnumbered=unnumbered,
            incomplete=incomplete,
            now_ns=now_ns,
        )
        corrections = corrections_in(spans, span)
        book_evidence = _channel_evidence(ticker, corrections) if kind is BOOK else ""
        complete = subtract(measured.span, measured.missing_ranges)
        proved, checked = grade_time(kind, ticker, evidence, complete, within=measured.span)
        return replace(
            measured,
            book_evidence=book_evidence,
            corrections=corrections,
            proved_ranges=tuple(proved),
            checked_ranges=tuple(checked),
        )

    found: dict[str, _ReportBuilder] = {}
    for ticker in tickers:
        spans, gaps = (
            rows.filter(pc.equal(rows["ticker"], ticker)) if len(rows) else rows for rows in (all_spans, all_gaps)
        )
        found[ticker] = partial(report, ticker, spans, gaps)
    return found


def _table_to_known_gaps(gaps: pa.Table) -> Iterable[KnownGap]:
    names = ("state", "cause", "first_number", "last_number", "from_ns", "to_ns")
    for values in zip(*(gaps[name].to_pylist() for name in names), strict=True):
        yield KnownGap(*values)
