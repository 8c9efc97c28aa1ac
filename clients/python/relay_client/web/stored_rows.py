"""Reads the stored rows of a response page by page, so that memory use does not grow with the range."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, FUNDING, QUOTE
from relay.model.ranges import Range, subtract, union
from relay_client.common.flow import Flow, call
from relay_client.connection.context import ClientContext
from relay_client.market_flows import check_readable, has_simulated_rows
from relay_client.stored.books.flows import open_book_rows, open_quotes, read_incomplete_ranges
from relay_client.stored.lasting_proofs import Proof
from relay_client.stored.lives import read_omitted_funding_ranges, settlements_outside
from relay_client.stored.outcome import RequestStatus
from relay_client.stored.record_pages import DistinctPages
from relay_client.stored.units import read_unit
from relay_client.values.completeness import Completeness
from relay_client.web.encoding import unit_summary
from relay_client.web.spool import Spool

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["StoredRows", "spool_records", "spool_samples", "spool_updates"]

_PAGE_ROWS = 65_536
_SAMPLED_LEVELS = 100_000
_SAMPLES_MAX = 10_000


@dataclass(frozen=True, slots=True)
class StoredRows:
    """The rows of a response, and their summary: status, missing ranges and amount unit."""

    pages: Spool
    summary: dict[str, Any]

    def with_grades(self, report: Completeness) -> StoredRows:
        """Add the share of each grade, and count the time below the report's least grade as missing."""
        summary = self.summary | {"grades": report.grades.shares(), "warning": report.grade_warning}
        if report.below_grade_ranges:
            summary["missing"] = union([*summary["missing"], *report.below_grade_ranges])
            summary["status"] = RequestStatus.PARTIAL if self.pages.rows else RequestStatus.NOT_FOUND
        return StoredRows(self.pages, summary)


def spool_records(
    context: ClientContext, kind: Kind, report: Completeness, span: Range, *, after_end: bool = False
) -> Flow[StoredRows]:
    """Buffer the rows that ``Client.records`` would return. ``report`` is the completeness of the range."""
    from relay.tables.read.quote_times import with_exchange_times
    from relay_client.stored.quotes.exchange_times import QUOTE_COLUMNS, exchange_clock

    ticker = report.ticker
    reply = yield from context.fetch_probe_reply(timeout_s=None)
    clock = exchange_clock(context, reply, ticker)
    imported: list[bool] = []
    counts: list[int] = []
    unsettled = (
        (yield from read_omitted_funding_ranges(context, ticker, span)) if kind is FUNDING and not after_end else []
    )

    def pages() -> Iterator[pa.Table]:
        for page in DistinctPages(context, reply, kind).each(ticker, span, rows=_PAGE_ROWS):
            imported.append("imported_from" in page.column_names and not page["imported_from"].null_count)
            counts.append(len(page))
            kept = settlements_outside(page, unsettled)
            if len(kept):
                yield with_exchange_times(kept, clock) if kind is QUOTE else kept

    spool = yield from call(lambda: Spool(pages(), QUOTE_COLUMNS if kind is QUOTE else kind.storage.columns))
    lost: list[Range] = []
    if sum(counts) != report.stored:
        proof = Proof(context, reply, kind, ticker, subtract(report.span, report.missing_ranges))
        lost = yield from call(lambda: proof.lost(span))
    status = RequestStatus.PARTIAL if spool.rows else RequestStatus.NOT_FOUND
    if report.is_complete and not lost:
        status = RequestStatus.OK
    summary = yield from _summary(context, ticker, status, union([*report.missing_ranges, *lost]))
    if imported and all(imported):
        summary["is_simulated"] = False
    return StoredRows(spool, summary).with_grades(report)


def spool_updates(context: ClientContext, ticker: str, span: Range) -> Flow[StoredRows]:
    """Buffer the updates that ``Client.book_updates`` would return, with one row for each update."""
    from relay.model.books.updates import update_pages

    ticker, read = yield from open_book_rows(context, ticker, span, None)
    proved: list[Range] = []

    def pages() -> Iterator[pa.Table]:
        for updates, known, _ in update_pages(read, span):
            proved.extend(known)
            yield updates

    spool = yield from call(lambda: Spool(pages(), BOOK.storage.columns))
    incomplete = yield from read_incomplete_ranges(context, ticker, span, None)
    found = yield from _book_rows(context, ticker, span, spool, union([*subtract(span, proved), *incomplete]))
    if spool.rows and incomplete:
        found.summary["status"] = RequestStatus.PARTIAL
    return found


def spool_samples(context: ClientContext, ticker: str, span: Range, *, every_ns: int, depth: int) -> Flow[StoredRows]:
    """Buffer the rows that ``Client.book_samples`` would return."""
    from relay.model.books.samples import grid_of, sample_table, sample_tables

    ticker, read = yield from open_book_rows(context, ticker, span, None)
    quotes = yield from open_quotes(context, ticker, None)
    times = grid_of(span, every_ns)
    rows = min(_SAMPLES_MAX, _SAMPLED_LEVELS // depth)
    unknown: list[Range] = []

    def pages() -> Iterator[pa.Table]:
        for page in sample_tables(read, ticker, times, depth, None, rows=rows, quotes=quotes):
            invalid = page["time_ns"].to_numpy()[~page["is_valid"].to_numpy()].tolist()
            unknown.extend(union(Range(time_ns, min(time_ns + every_ns, span.end_ns)) for time_ns in invalid))
            yield page

    spool = yield from call(lambda: Spool(pages(), sample_table(read, ticker, (), depth).schema))
    missing = union(unknown)
    if missing == [Range(times.start, span.end_ns)]:
        missing = [span]
    return (yield from _book_rows(context, ticker, span, spool, missing))


def _book_rows(
    context: ClientContext, ticker: str, span: Range, spool: Spool, missing: list[Range]
) -> Flow[StoredRows]:
    status = RequestStatus.PARTIAL if missing else RequestStatus.OK
    if missing == [span]:
        status = RequestStatus.NOT_FOUND
    if missing == [span] or not spool.rows:
        yield from check_readable(context, ticker, timeout_s=None)
    summary = yield from _summary(context, ticker, status, missing)
    return StoredRows(spool, summary)


def _summary(
    context: ClientContext, ticker: str, status: RequestStatus, missing: Sequence[Range]
) -> Flow[dict[str, Any]]:
    is_simulated = yield from has_simulated_rows(context, ticker, None)
    unit = yield from read_unit(context, ticker, timeout_s=None)
    return {"status": status, "missing": missing, "is_simulated": is_simulated, **unit_summary(unit)}
