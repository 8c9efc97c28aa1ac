"""Hundreds of books that need a snapshot at once come up one after another, within the REST budget."""

import asyncio

from ingestors.exchanges.binance.books import fetch_snapshot
from ingestors.simulation.server import SimulatedExchange
from tests.support.ingestors import MINUTE_NS, bench
from tests.support.simulated import GENEROUS
from tests.support.stand_in import in_loop


@in_loop
async def test_snapshots_take_less_than_half_of_the_budget():
    async with SimulatedExchange(limits=GENEROUS) as server:
        used = bench("BINANCE", simulation_url=server.url)
        host, clock = used.exchange.host, used.clock.clock()
        listing = await used.exchange.markets.find("BTC/USDT.BINANCE")
        began_ns = clock.monotonic_ns()
        books = await asyncio.gather(*(fetch_snapshot(host, clock, 100, listing) for _ in range(125)))
        await used.exchange.close()
    assert all(book.is_snapshot for book in books)
    weight_per_minute = 5 * len(books) * MINUTE_NS / (clock.monotonic_ns() - began_ns)
    assert weight_per_minute <= host.budget.limits.weight_per_minute / 2
