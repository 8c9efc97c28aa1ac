"""Live trades through ccxt, against a local server: KuCoin's whole handshake, and the start of every exchange."""

import contextlib
import time

import pytest
from aiohttp import web

from ingestors.clock import system_clock
from ingestors.exchanges.ccxt.rest import open_ccxt
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.stream import CcxtStream
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.feeds.engine.values import Trades
from relay.observability import Counters
from tests.support.exchanges.stand_in import in_loop
from tests.support.processes import eventually

pro = pytest.importorskip("ccxt.pro")
MARKET = {"id": "ABC-USDT", "symbol": "ABC/USDT", "base": "ABC", "quote": "USDT", "baseId": "ABC", "quoteId": "USDT"}
MARKET |= {"lowercaseId": "abc-usdt", "type": "spot", "spot": True, "contract": False, "info": {}}


@contextlib.asynccontextmanager
async def watching(name, answer):
    """Yield the stream and its events. Every URL of ccxt leads to ``answer``, and the market list is given."""
    runner = web.ServerRunner(web.Server(answer), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    origin = f"127.0.0.1:{runner.addresses[0][1]}"
    config = ExchangeConfig(name, CcxtSettings(base_url=f"http://{origin}", socket_url=f"ws://{origin}"))
    context = AdapterContext(config, system_clock(), lambda _: 0, Counters())
    adapter, events = open_ccxt(name, context), []
    stream = CcxtStream(context, adapter)
    prepared = stream._configure_client
    # Nado's ids are numbers.
    market = MARKET | {"id": "17"} if name == "NADO" else MARKET

    def with_market(client):
        client.set_markets([client.safe_market_structure(market)])
        return prepared(client)

    stream._configure_client = with_market
    stream.add(adapter._listing(market), events.append)
    try:
        yield stream, events
    finally:
        await stream.close()
        await adapter.close()
        await runner.cleanup()


async def until(condition):
    await eventually(condition, what="the awaited event", deadline_s=120)


@in_loop
async def test_kucoin_asks_for_its_token_and_goes_live():
    async def answer(request):
        if "upgrade" not in request.headers:
            servers = [{"endpoint": f"ws://{request.host}", "pingInterval": 50_000}]
            return web.json_response({"code": "200000", "data": {"token": "t", "instanceServers": servers}})
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.receive()
        row = {"symbol": "ABC-USDT", "side": "buy", "price": "1.5", "size": "2", "tradeId": "7", "type": "match"}
        head = {"type": "message", "topic": "/market/match:ABC-USDT", "subject": "trade.l3match"}
        await socket.send_json(head | {"data": row | {"time": str(time.time_ns())}})
        await socket.receive()
        return socket

    async with watching("KUCOIN", answer) as (stream, events):
        await until(lambda: events or "Error" in stream.fault("ABC/USDT.KUCOIN"))
        assert [len(event.trades) for event in events if isinstance(event, Trades)] == [1]


@pytest.mark.release
@in_loop
async def test_every_exchange_with_live_trades_reaches_the_server_or_is_refused_by_ccxt():
    broken = {}
    for ccxt_id in pro.exchanges:
        has = getattr(pro, ccxt_id)().has
        if not has.get("watchTrades") or not has.get("spot"):
            continue
        asked, ticker = [], f"ABC/USDT.{ccxt_id.upper()}"

        async def answer(request, asked=asked):
            asked.append(request.path)
            return web.Response(status=503)

        async with watching(ccxt_id.upper(), answer) as (stream, events):
            await until(lambda s=stream, e=events, a=asked, t=ticker: a or e or "waiting" not in s.fault(t))
            if not asked and not events and "through ccxt" not in stream.fault(ticker):
                broken[ccxt_id] = stream.fault(ticker)
    assert broken == {}
