"""What another release of ccxt may do to our clients, shown with whichever release is installed."""

import asyncio

import pytest

from ingestors.exchanges.ccxt.rest import open_ccxt
from ingestors.fetch.engine.values import BarsWanted
from ingestors.simulation.server import SimulatedExchange
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from tests.conformance.test_adapters import NOON
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench
from tests.support.virtual_time import now, virtually

pytestmark = pytest.mark.ci


def adapter_with_costs(*costs):
    """Return an adapter whose requests have these costs in turn, and are answered with the time."""
    adapter = open_ccxt("BITSTAMP")
    remaining = iter(costs)

    async def fetch(*_):
        return now()

    adapter.client.calculate_rate_limiter_cost = lambda *_: next(remaining)
    adapter.client.fetch = fetch
    return adapter


@virtually(0.001)
async def test_requests_are_spaced_by_their_costs_also_where_a_cost_is_text():
    adapter = adapter_with_costs("20", 2.0, None, 1)
    times = await asyncio.gather(*(adapter.call("publicGetTicker") for _ in range(4)))
    assert [round(seconds * 1_000 / adapter.client.rateLimit) for seconds in times] == [0, 20, 22, 23]


@virtually(0.001)
async def test_an_unreadable_cost_fails_its_own_call_and_no_other():
    adapter = adapter_with_costs({"weight": 1}, 1)
    with pytest.raises(TypeError):
        await adapter.call("publicGetTicker")
    assert await adapter.call("publicGetTicker") == 0


@pytest.mark.parametrize("ticker", ["BTC/USDT.BITGET", "BTC/USDT:USDT.BITGET"])
@in_loop
async def test_candles_arrive_although_ccxt_reads_a_key_that_our_markets_lack(ticker):
    async with SimulatedExchange() as server:
        exchange = bench("BITGET", simulation_url=server.url).exchange
        client = exchange.adapter.client

        async def fetch_ohlcv(symbol, *others):
            market = client.market(symbol)
            assert not market["stock"]
            assert market["keyOfALaterRelease"] is None
            assert client.market(market["id"])["keyOfALaterRelease"] is None
            return await type(client).fetch_ohlcv(client, symbol, *others)

        client.fetch_ohlcv = fetch_ohlcv
        try:
            listing = await exchange.markets.find(ticker)
            page = await exchange.adapter.fetch_bars_page(listing, BarsWanted(60, Range(NOON, NOON + MINUTE_NS), 1))
        finally:
            await exchange.close()
    assert NOON in [bar.start_ns for bar in page.rows]
