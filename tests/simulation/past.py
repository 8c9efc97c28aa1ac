"""An ingestor's fetches of the past: the product's own, between the models of the exchange and the log."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from ingestors.engine.outcomes import ExchangeError, OutcomeKind
from ingestors.exchanges.past.trade_fetch import TradesFetch
from ingestors.exchanges.past.trades import PastSide
from ingestors.fetch.rows import PastFetch
from relay.errors import PeerError, RetryableError
from relay.eventlog import PAST_TOPIC
from relay.model.settling import SettlingTimes
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import encode_record


async def fetch_past(exchange, request, log, clock):
    """Run one attempt. Only trades with consecutive ids have a source."""

    async def server_time_ns(*, enough_ns):
        return exchange.scheduler.now

    async def plan(task, ranges):
        return await TradesFetch(PastSide(exchange), task).plan(ranges)

    async def emit_past(record):
        value = encode_record(record)
        while not await _is_appended(log, record.ticker.encode(), value):
            await clock.sleep_ns(10**9)

    adapted = SimpleNamespace(
        name=exchange.name,
        markets=exchange,
        settling=SettlingTimes(0, 5),
        server_time_ns=server_time_ns,
        sources={"tick": [SimpleNamespace(plan=plan)]} if exchange.has_ids else {},
        unlisted_sources={},
    )
    attempt = SimpleNamespace(emit_past=emit_past, notify=lambda _: None)
    return await PastFetch(adapted, request, attempt, ask=_ask, clock=clock).run()


async def _ask(call):
    try:
        return await call()
    except ExchangeError as error:
        is_refused = error.outcome.kind is OutcomeKind.BAD_SYMBOL
        code = ErrorCode.UNKNOWN_SYMBOL if is_refused else ErrorCode.EXCHANGE_ERROR
        raise PeerError(str(error), code=code) from error


async def _is_appended(log, key, value):
    written = asyncio.Event()
    process = asyncio.get_running_loop()
    try:
        log.append_then(PAST_TOPIC, key=key, value=value, done=lambda _: process.call_soon(written.set))
    except RetryableError:
        return False
    await written.wait()
    return True
