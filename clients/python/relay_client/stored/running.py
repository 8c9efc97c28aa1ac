"""The running bar, which an ingestor asks the exchange for and which is never stored."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import asdict, replace

from relay.errors import PeerError
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range, subtract
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import TradeReference
from relay.protocol.v1.request_pb2 import SubmitHistoricalRequest
from relay_client.common.arguments import seconds
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext, Deadline
from relay_client.engine.control.answers import error_for
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.outcome import Outcome, RequestStatus
from relay_client.stored.requests import RequestRun, new_request
from relay_client.stored.result import History
from relay_client.values.bar import Bar
from relay_client.values.relay_info import RelayInfo
from relay_client.values.tick import bar_of

__all__ = ["running_bar", "with_running_bar"]


def running_bar(
    context: ClientContext,
    ticker: str,
    period_seconds: int,
    start_ns: int,
    *,
    until: int | None = None,
    timeout_s: float,
) -> Flow[Bar | None]:
    """Return the bar that begins at a time, as it is now or as it was at the trade ``until``; None without a trade."""
    request = new_request(
        context,
        ticker,
        Range(start_ns, start_ns + 1),
        type=SubmitHistoricalRequest.RUNNING_BAR,
        period_seconds=period_seconds,
        trade=None if until is None else TradeReference(number=until),
    )
    [end] = yield from RequestRun(context, Deadline(timeout_s)).run([request])
    Outcome.of(end).raise_for_status()
    if end.error_code == ErrorCode.NOT_CLOSED_YET:
        raise PeerError("the manager does not serve running bars; upgrade it", code=ErrorCode.NOT_IMPLEMENTED)
    if end.error_code:
        raise error_for(end.error_code, f"{ticker}: {end.error_message}")
    return replace(bar_of(end.bar), is_provisional=True) if end.HasField("bar") else None


def with_running_bar(
    context: ClientContext,
    query: HistoryQuery,
    read_closed: Callable[[HistoryQuery], Flow[History]],
    *,
    timeout_s: float | None,
) -> Flow[History]:
    """Return the closed bars of a query, and after them the running one. It is asked for last, so that it is fresh."""
    import pyarrow as pa

    period = query.period_seconds
    closed = replace(query, running=False)
    start_ns = align_down_ns(time.time_ns(), period)
    # Extend the range up to the running bar, in case a bar has closed since the range was resolved.
    found = yield from read_closed(replace(closed, end_ns=max(query.end_ns, start_ns)))
    if start_ns < query.wanted.start_ns or len(found) == query.limit:
        return found
    wait_s = seconds("timeout", timeout_s, context.settings.history_timeout_seconds)
    if (bar := (yield from running_bar(context, query.ticker, period, start_ns, timeout_s=wait_s))) is None:
        return found
    bars = found.to_arrow()
    bucket = Range(start_ns, start_ns + period * SECOND_NS)
    is_after_end = found.ended_at_ns is not None and bar.volume == 0 and not query.after_end
    if is_after_end or (len(found) and found[-1].start >= bar.start):
        return found
    relay = yield from context.fetch_probe_reply(timeout_s=None)
    return replace(
        found,
        query=query,
        status=RequestStatus.OK if found.status is RequestStatus.NOT_FOUND and not found.warning else found.status,
        missing=tuple(part for span in found.missing for part in subtract(span, [bucket])),
        provisional=(*found.provisional, bucket),
        is_simulated=found.is_simulated or RelayInfo.of(relay).simulates(query.ticker),
        _bars=pa.concat_tables([bars, pa.Table.from_pylist([asdict(bar)], bars.schema)]),
    )
