"""Fetches the funding history of a perpetual, from the newest settlement back."""

from __future__ import annotations

from functools import partial

from ingestors.engine.history.funding import INTERVAL_MAX_NS, Settlement, settlements_of
from ingestors.engine.slots.job_state import JobResult
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.port import FundingSource
from ingestors.log_writer import AttemptLog
from ingestors.statistics_fetch import Retrying
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, to_wire
from relay.protocol.v1 import contract_pb2, work_pb2

__all__ = ["fetch_funding"]

_RECORD_ROWS_MAX = 2_000
_SETTLING_NS = 300 * NANOSECONDS
_EARLIEST_NS = 1_451_606_400 * NANOSECONDS
"""There were no perpetuals before 2016."""


async def fetch_funding(
    exchange: Exchange, request: work_pb2.DataRequest, log: AttemptLog, *, ask: Retrying, now_ns: int
) -> JobResult:
    """Write a range's settlements to the log. The result's message is the origin of their spans, if there are any.

    Raises:
        PeerError: the market has no funding history, or the exchange failed.
        BannedError: give the job back.
    """
    source, within = exchange.adapter, Range(request.historical.start_time, request.historical.end_time)
    listing = await ask(partial(exchange.markets.find, request.ticker))
    is_dated = listing.expires_ns is not None and not listing.has_dated_funding
    if not listing.ticker.settle or is_dated or not isinstance(source, FundingSource):
        text = f"expected a perpetual such as BTC/USDT:USDT.BINANCE, got {request.ticker}, which has no funding"
        raise PeerError(text, code=ErrorCode.NOT_IMPLEMENTED)
    server_ns = await ask(partial(exchange.server_time_ns, enough_ns=within.end_ns + INTERVAL_MAX_NS))
    start_ns, end_ns = (
        max(_EARLIEST_NS, within.start_ns - INTERVAL_MAX_NS),
        min(server_ns, within.end_ns + INTERVAL_MAX_NS),
    )
    rates: list[Settlement] = []
    while start_ns < end_ns:
        window = Range(max(start_ns, end_ns - source.funding_window_ns), end_ns)
        page = await ask(partial(source.fetch_funding_page, listing, window))
        own = [one for one in dict.fromkeys(page) if window.start_ns <= one.time_ns < window.end_ns]
        if rates and not own:
            break
        rates += own
        end_ns = window.start_ns
        log.notify(f"{len(rates):,} settlements from {exchange.name}")
    found, covered = settlements_of(rates, within, settled_ns=server_ns - _SETTLING_NS)
    # A settlement proves at least its own moment, so that a client can always wait for a span.
    covered = covered or [Range(one.timestamp, one.timestamp + 1) for one in found]
    origin = f"{request.job_id}/{request.attempt}" if covered else ""
    for start in range(0, max(len(found), len(covered[:1])), _RECORD_ROWS_MAX):
        record = contract_pb2.PastFunding(ticker=request.ticker, origin=origin, fetched_at=max(now_ns, server_ns))
        record.settlements.extend(found[start : start + _RECORD_ROWS_MAX])
        record.covered.extend(to_wire(covered) if start + _RECORD_ROWS_MAX >= len(found) else ())
        await log.emit_funding(record)
    return JobResult(True, len(found), message=origin)
