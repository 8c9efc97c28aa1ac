"""Has the platform fetch the trades that the tables lack."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from relay.errors import PeerError, RetryableError
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.registry import TICK
from relay.protocol.ranges import Range, intersect
from relay.protocol.times import TimeUnit
from relay.protocol.v1.market_pb2 import TradeReference
from relay.protocol.v1.request_pb2 import HistoryReadyNotification, SubmitHistoricalRequest
from relay_client.common.arguments import callback, checked_ticker, flag, seconds
from relay_client.common.flow import Flow
from relay_client.common.times import SpanLike, TimeLike, parse_range
from relay_client.connection.context import ClientContext, Deadline
from relay_client.engine.control.answers import error_for
from relay_client.engine.stored.plan import merge_closest
from relay_client.history.outcome import Outcome
from relay_client.history.requests import OnProgress, RequestRun, new_request
from relay_client.history.stored_ticks import StoredTicks
from relay_client.history.tick_flows import read_completeness, read_ticks
from relay_client.ticker_lists import takes_lists

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = ["TickFetch", "fetch_cost", "fetch_trades", "fetched_ticks", "span_of"]

_REFUSALS = (ErrorCode.UNKNOWN_SYMBOL, ErrorCode.TOO_MANY_ROWS, ErrorCode.REQUEST_CONFLICT, ErrorCode.NOT_IMPLEMENTED)
_SLOWEST_TRADES_PER_SECOND = 500


@dataclass(frozen=True, slots=True)
class TickFetch:
    """A fetch of the trades that a range lacks.

    Attributes:
        ranges: the ranges that were missing.
        trades: how many the exchange has in them, counted in whole seconds.
        cost: the same in words, with the archive files and API requests that it takes.
        warning: why some trades could not be fetched; otherwise empty.
    """

    ticker: str
    ranges: tuple[Range, ...]
    trades: int
    cost: str
    warning: str = ""


def fetch_cost(context: ClientContext, ticker: str, span: Range, *, timeout_s: float | None) -> Flow[TickFetch]:
    """Find what is missing in a range, and ask the exchange how many trades that is."""
    ticker, deadline = (
        checked_ticker(ticker),
        Deadline(seconds("timeout", timeout_s, context.settings.history_timeout_seconds)),
    )
    report = yield from read_completeness(
        context, ticker, TICK.name, start=span.start_ns, end=span.end_ns, last=None, unit="ns", timeout_s=timeout_s
    )
    ranges = merge_closest(report.missing_ranges, count_max=context.settings.requests_max)
    if not ranges:
        return TickFetch(ticker, (), 0, "nothing is missing")
    stored = yield from context.read(partial(_neighbor, ticker=ticker, within=ranges[0]), timeout_s=timeout_s)
    requests = [new_request(context, ticker, one, type=SubmitHistoricalRequest.TRADES_COST) for one in ranges]
    if stored is not None:
        requests[0].trade.CopyFrom(stored)
    ends = yield from _run(RequestRun(context, deadline), requests)
    count = sum(end.row_count for end in ends)
    text = ends[0].error_message if len(ends) == 1 else f"{count:,} trades in {len(ends)} ranges"
    return TickFetch(ticker, tuple(ranges), count, text)


def fetch_trades(
    context: ClientContext, ticker: str, span: Range, *, timeout_s: float | None, on_progress: OnProgress | None = None
) -> Flow[TickFetch]:
    """Return once the missing trades of a range are in the tables."""
    callback("on_progress", on_progress)
    began = time.monotonic()
    try:
        cost = yield from fetch_cost(context, ticker, span, timeout_s=timeout_s)
    except PeerError as error:
        # Imported trades may be of a market that no ingestor serves.
        if error.code in (ErrorCode.UNKNOWN_EXCHANGE, ErrorCode.UNKNOWN_SYMBOL) and (
            yield from context.read(lambda tables: tables.is_stored(checked_ticker(ticker)), timeout_s=timeout_s)
        ):
            return TickFetch(checked_ticker(ticker), (), 0, "", f"{error.code}: {error}")
        raise
    reply = yield from context.located(timeout_s=timeout_s)

    def covered_ns() -> int:
        try:
            with context.lake.reader(reply) as tables:
                covered = tables.coverage(cost.ticker, 0, within=span)
        except RetryableError:
            return 0
        return _length_ns([part for one in cost.ranges for part in intersect(one, covered)])

    default_s = context.settings.history_timeout_seconds + cost.trades / _SLOWEST_TRADES_PER_SECOND
    deadline = Deadline(seconds("timeout", timeout_s, default_s) - (time.monotonic() - began))
    wanted_ns = _length_ns(cost.ranges)
    run = RequestRun(
        context, deadline, on_progress, covered_ns=covered_ns, wanted_ns=wanted_ns, rows=cost.trades, cost=cost.cost
    )
    # The stored trades decide what is missing, not the coverage of earlier fetches.
    fields = {"type": SubmitHistoricalRequest.TRADES, "refresh": True}
    ends = yield from _run(run, [new_request(context, cost.ticker, one, **fields) for one in cost.ranges])
    warnings = dict.fromkeys(f"{end.error_code}: {end.error_message}" for end in ends if _is_short(end))
    return replace(cost, warning="; ".join(warnings))


@takes_lists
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
        warning = (yield from fetch_trades(context, ticker, span, timeout_s=timeout_s, on_progress=on_progress)).warning
    found = yield from read_ticks(
        context, ticker, start=span.start_ns, end=span.end_ns, last=None, limit=limit, unit="ns", timeout_s=timeout_s
    )
    return replace(found, warning=warning) if warning else found


def span_of(start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None) -> Range:
    """Return the range of a call, fixed now, so that the fetch and the read mean the same."""
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))


def _run(run: RequestRun, requests: Sequence[SubmitHistoricalRequest]) -> Flow[list[HistoryReadyNotification]]:
    try:
        ends = yield from run.run(requests)
    except PeerError as error:
        if error.code != ErrorCode.INVALID_PERIOD:
            raise
        raise PeerError("the manager does not fetch trades; upgrade it", code=ErrorCode.NOT_IMPLEMENTED) from error
    for end in ends:
        if end.error_code in _REFUSALS:
            raise error_for(end.error_code, f"{end.ticker}: {end.error_message}")
        Outcome.of(end).raise_for_status()
    return ends


def _is_short(end: HistoryReadyNotification) -> bool:
    """The last moments of a quiet market cannot be proved yet, so they cause no warning."""
    is_tail = len(end.missing) == 1 and end.missing[0].start > end.completed_at - 600 * 10**9
    return bool(end.error_code and end.missing) and not (is_tail and end.error_code == ErrorCode.NO_DATA)


def _neighbor(tables: Tables, *, ticker: str, within: Range) -> TradeReference | None:
    rows = tables.read_neighbors(TICK, ticker, within=within).to_pylist()
    numbered = (row for row in rows if row["trade_number"] >= 0)
    return next((TradeReference(number=row["trade_number"], timestamp=row["time_ns"]) for row in numbered), None)


def _length_ns(ranges: Sequence[Range]) -> int:
    return sum(one.end_ns - one.start_ns for one in ranges)
