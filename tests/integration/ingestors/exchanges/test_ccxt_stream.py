"""Live trades through ccxt's own WebSocket client. Deribit's stand-in serves it, because its numbers are bare."""

import asyncio
import random
from decimal import Decimal

import pytest

from ingestors.clock import system_clock
from ingestors.exchanges.ccxt.rest import open_ccxt
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.stream import CcxtStream
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.feeds.engine.values import Connected, Disconnected, Refused, Trades
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind
from relay.observability import Counters
from tests.support.exchanges.stand_in import in_loop

pytest.importorskip("ccxt")


async def opened(server, rest_id="deribit"):
    sockets = server.url.replace("http", "ws") + "/deribit-ws"
    config = ExchangeConfig("DERIBIT", CcxtSettings(base_url=f"{server.url}/deribit", socket_url=sockets))
    context = AdapterContext(config, system_clock(), random.randrange, Counters())
    adapter, events = open_ccxt("DERIBIT", context), asyncio.Queue()
    stream, listing = CcxtStream(context, adapter), (await adapter.markets())["BTC/USDT.DERIBIT"]
    adapter.client.id = rest_id
    stream.add(listing, events.put_nowait)
    return adapter, stream, listing, events


async def until(events, kind, count=1):
    found = []
    while sum(isinstance(one, kind) for one in found) < count:
        found.append(await asyncio.wait_for(events.get(), 120))
    return found


@in_loop
async def test_trades_are_exact_and_a_lost_connection_is_reported_and_can_be_bridged():
    async with SimulatedExchange() as server:
        server.drive("deribit", "BTC/USDT", 50)
        adapter, stream, listing, events = await opened(server)
        before = await until(events, Trades, 5)
        server.socket_faults.add(SocketFault(SocketFaultKind.DISCONNECT, exchange="deribit", count=1))
        before += await until(events, Disconnected)
        after = await until(events, Trades)
        recent = await stream.recent(listing)
        later = await until(events, Trades, 20)
        await stream.close()
        await adapter.close()
        source = server.markets("deribit")["BTC/USDT"]
    assert isinstance(before[0], Connected)
    assert isinstance(after[0], Connected)
    trades = [one for event in before if isinstance(event, Trades) for one in event.trades]
    start = source.position_at(trades[0].time_ns)
    assert [(Decimal(one.price).scaleb(-one.price_decimals), one.taker_buy) for one in trades] == [
        (Decimal(one.price_units).scaleb(-2), one.taker_buy) for one in source.trades(start, start + len(trades))
    ]
    streamed = {one.native_id for event in after + later if isinstance(event, Trades) for one in event.trades}
    assert streamed & {one.native_id for one in recent}


@in_loop
async def test_an_exchange_without_a_websocket_client_is_refused_with_the_reason():
    async with SimulatedExchange() as server:
        adapter, stream, _, events = await opened(server, rest_id="nosocket")
        [refusal] = await until(events, Refused)
        await stream.close()
        await adapter.close()
    assert "no WebSocket client for nosocket" in refusal.text
