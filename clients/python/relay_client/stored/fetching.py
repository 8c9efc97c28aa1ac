"""Has the platform fetch the rows of a data kind that the tables lack."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from relay.errors import PeerError, RelayError, RetryableError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect, length_ns, union
from relay.model.times import TimeUnit
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import TradeReference
from relay.protocol.v1.request_pb2 import HistoryReadyNotification, SubmitHistoricalRequest
from relay_client.common.arguments import callback, checked_kind, checked_ticker, flag, seconds
from relay_client.common.flow import Flow
from relay_client.common.times import SpanLike, TimeLike, parse_range
from relay_client.connection.context import ClientContext, Deadline
from relay_client.engine.control.answers import error_for
from relay_client.engine.stored.completeness import unstored_ranges
from relay_client.engine.stored.plan import merge_closest
from relay_client.stored.outcome import Outcome
from relay_client.stored.requests import OnProgress, RequestRun, new_request
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.stored.tick_flows import read_completeness, read_records, read_ticks
from relay_client.ticker_lists import accept_multiple_tickers

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = [
    "RecordFetch",
    "TickFetch",
    "estimate_fetch_cost",
    "fetch_rows",
    "fetched_records",
    "fetched_ticks",
    "resolve_time_range",
]

_REFUSALS = (ErrorCode.UNKNOWN_SYMBOL, ErrorCode.TOO_MANY_ROWS, ErrorCode.REQUEST_CONFLICT, ErrorCode.NOT_IMPLEMENTED)
_SLOWEST_ROWS_PER_SECOND = 500
_SLOWEST_FILE_SECONDS = 900
"""The default time allowed for each daily archive file, whose row count is not known beforehand."""


@dataclass(frozen=True, slots=True)
class TickFetch:
    """A fetch of the trades that a range lacks.

    Attributes:
        ranges: the ranges that were missing.
        trades: how many the exchange has in them, counted in whole seconds. Those in files that only an
            archive has are not counted before they are fetched.
        cost: a description of the fetch for the user: how many trades, archive files and API requests it takes.
        warning: why some trades could not be fetched; otherwise empty.
    """

    ticker: str
    ranges: tuple[Range, ...]
    trades: int
    cost: str
    warning: str = ""


@dataclass(frozen=True, slots=True)
class RecordFetch:
    """A fetch of the records of a data kind that a range lacks. The attributes are those of :class:`TickFetch`.

    Attributes:
        rows: how many the exchange should have in the ranges.
        file_count: how many archive files the fetch reads.
    """

    ticker: str
    kind: str
    ranges: tuple[Range, ...]
    rows: int
    cost: str
    warning: str = ""
    file_count: int = 0


def estimate_fetch_cost(
    context: ClientContext, ticker: str, kind: Kind, span: Range, *, timeout_s: float | None
) -> Flow[RecordFetch]:
    """Find what is missing in a range, and ask the platform for the cost of fetching it."""
    ticker = checked_ticker(ticker)
    deadline = Deadline(seconds("timeout", timeout_s, context.settings.history_timeout_seconds))
    unknown: PeerError | None = None
    try:
        report = yield from read_completeness(
            context, ticker, kind.name, start=span.start_ns, end=span.end_ns, last=None, unit="ns", timeout_s=timeout_s
        )
        missing: Sequence[Range] = unstored_ranges(report)
    except PeerError as error:
        if error.code != ErrorCode.UNKNOWN_SYMBOL:
            raise
        # Request the unknown ticker anyway: an archive may still have a delisted market, and only an ingestor can check
        # that.
        unknown = error
        missing = [span]
    # Merge all missing ranges of a book into one request, because each request reads the archive file from its start.
    ranges = merge_closest(missing, count_max=1 if kind is BOOK else context.settings.requests_max)
    if not ranges:
        return RecordFetch(ticker, kind.name, (), 0, "nothing is missing")
    fields = {"type": SubmitHistoricalRequest.PAST_COST, "kind": kind.name}
    requests = [new_request(context, ticker, one, **fields) for one in ranges]
    if kind is TICK:
        stored = yield from context.read(
            partial(_neighboring_trade, ticker=ticker, within=ranges[0]), timeout_s=timeout_s
        )
        if stored is not None:
            requests[0].trade.CopyFrom(stored)
    try:
        ends = yield from _run_requests(RequestRun(context, deadline), requests)
    except PeerError as error:
        if unknown is None or error.code != ErrorCode.NOT_IMPLEMENTED:
            raise
        raise PeerError(f"{unknown}; {error}", code=unknown.code) from error
    count = sum(end.row_count for end in ends)
    noun = "trades" if kind is TICK else "rows"
    text = f"{count:,} {noun} in {len(ends)} ranges"
    if len(ends) == 1 or not count:
        text = "; ".join(dict.fromkeys(end.cost for end in ends))
    file_count = sum(end.file_count for end in ends)
    return RecordFetch(ticker, kind.name, tuple(ranges), count, text, file_count=file_count)


def fetch_rows(
    context: ClientContext,
    ticker: str,
    kind: Kind,
    span: Range,
    *,
    timeout_s: float | None,
    on_progress: OnProgress | None = None,
) -> Flow[RecordFetch]:
    """Return once the missing rows of a range are in the tables."""
    callback("on_progress", on_progress)
    began = time.monotonic()
    try:
        cost = yield from estimate_fetch_cost(context, ticker, kind, span, timeout_s=timeout_s)
    except PeerError as error:
        # Imported rows may be of a market that no ingestor serves.
        if error.code in (ErrorCode.UNKNOWN_EXCHANGE, ErrorCode.UNKNOWN_SYMBOL) and (
            yield from context.read(lambda tables: tables.is_stored(checked_ticker(ticker)), timeout_s=timeout_s)
        ):
            return RecordFetch(checked_ticker(ticker), kind.name, (), 0, "", f"{error.code}: {error}")
        raise
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)

    def covered_ns() -> int:
        try:
            with context.lake.reader(reply) as tables:
                spans = tables.read_spans(kind, cost.ticker, within=span).select(["start_ns", "end_ns"])
        except RetryableError:
            return 0
        fetched = union(Range(**row) for row in spans.to_pylist())
        return length_ns([part for one in cost.ranges for part in intersect(one, fetched)])

    wanted_ns = length_ns(cost.ranges)
    default_s = context.settings.history_timeout_seconds + cost.rows / _SLOWEST_ROWS_PER_SECOND
    if cost.file_count:
        default_s += _SLOWEST_FILE_SECONDS * (len(cost.ranges) + wanted_ns // DAY_NS)
    deadline = Deadline(seconds("timeout", timeout_s, default_s) - (time.monotonic() - began))
    run = RequestRun(
        context, deadline, on_progress, covered_ns=covered_ns, wanted_ns=wanted_ns, rows=cost.rows, cost=cost.cost
    )
    fields = {"type": SubmitHistoricalRequest.PAST, "kind": kind.name}
    ends = yield from _run_requests(run, [new_request(context, cost.ticker, one, **fields) for one in cost.ranges])
    warnings = dict.fromkeys(f"{end.error_code}: {end.error_message}" for end in ends if _needs_warning(end, kind))
    rows = max(cost.rows, sum(end.row_count for end in ends))
    return replace(cost, rows=rows, warning="; ".join(warnings))


@accept_multiple_tickers
def fetched_records(
    context: ClientContext,
    ticker: str,
    kind: str,
    span: Range,
    *,
    limit: int | None,
    fetch: bool,
    timeout_s: float | None,
) -> Flow[StoredRecords[Any]]:
    """Read the records of a range, after fetching the missing ones if ``fetch`` says so.

    If the fetch fails and the range has stored records, those are returned with a warning.
    """
    failure: RelayError | None = None
    warning = ""
    if flag("fetch", fetch):
        try:
            warning = (yield from fetch_rows(context, ticker, checked_kind(kind), span, timeout_s=timeout_s)).warning
        except (PeerError, RetryableError) as error:
            if error.code in (ErrorCode.TIMEOUT, ErrorCode.CANCELLED):
                raise
            failure = error
            warning = f"{error.code}: {error}"
    read = partial(read_records, last=None, limit=limit, unit="ns", timeout_s=timeout_s)
    found: StoredRecords[Any] = yield from read(context, ticker, kind, start=span.start_ns, end=span.end_ns)
    if failure is not None and not len(found):
        raise failure
    return replace(found, warning=warning) if warning else found


@accept_multiple_tickers
def fetched_ticks(
    context: ClientContext,
    ticker: str,
    span: Range,
    *,
    limit: int | None,
    fetch: bool,
    on_progress: OnProgress | None,
    timeout_s: float | None,
) -> Flow[StoredTicks]:
    """Read the ticks of a range, after fetching the missing ones if ``fetch`` says so."""
    warning = ""
    if flag("fetch", fetch):
        fetching = fetch_rows(context, ticker, TICK, span, timeout_s=timeout_s, on_progress=on_progress)
        warning = (yield from fetching).warning
    found = yield from read_ticks(
        context, ticker, start=span.start_ns, end=span.end_ns, last=None, limit=limit, unit="ns", timeout_s=timeout_s
    )
    return replace(found, warning=warning) if warning else found


def resolve_time_range(
    start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None
) -> Range:
    """Resolve a call's time arguments once, so that its fetch and its read use the same range."""
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))


def _run_requests(run: RequestRun, requests: Sequence[SubmitHistoricalRequest]) -> Flow[list[HistoryReadyNotification]]:
    try:
        ends = yield from run.run(requests)
    except PeerError as error:
        if error.code != ErrorCode.INVALID_PERIOD:
            raise
        raise PeerError(
            "the platform is too old for this client's fetches; upgrade it", code=ErrorCode.NOT_IMPLEMENTED
        ) from error
    for end in ends:
        if end.error_code in _REFUSALS:
            raise error_for(end.error_code, f"{end.ticker}: {end.error_message}")
        Outcome.of(end).raise_for_status()
    return ends


def _needs_warning(end: HistoryReadyNotification, kind: Kind) -> bool:
    """Return whether a fetch has left missing time that deserves a warning.

    Missing time in the last ten minutes needs no warning, since a quiet market cannot be proved complete yet. Books are
    the exception, because their time stays missing until an archive file appears.
    """
    is_tail = kind is not BOOK and len(end.missing) == 1 and end.missing[0].start > end.completed_at - 600 * 10**9
    return bool(end.error_code and end.missing) and not (is_tail and end.error_code == ErrorCode.NO_DATA)


def _neighboring_trade(tables: Tables, *, ticker: str, within: Range) -> TradeReference | None:
    rows = tables.read_neighbors(TICK, ticker, within=within).to_pylist()
    numbered = (row for row in rows if row["trade_number"] >= 0)
    return next((TradeReference(number=row["trade_number"], timestamp=row["time_ns"]) for row in numbered), None)
