"""Connections and subscriptions are counted for the address, across kinds and segments; and the finer books."""

import contextlib
from dataclasses import replace
from functools import partial

import pytest

from ingestors.clock import system_clock
from ingestors.exchanges.exchange import open_exchange
from ingestors.exchanges.hyperliquid.socket import HyperliquidBooks
from ingestors.exchanges.registry import segment_of
from ingestors.feeds.aliases import AliasedConnections
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.values import BookChange, Connected, Refused
from ingestors.feeds.markets import open_live
from ingestors.fetch.engine.values import BarsWanted
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.observability import Counters
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import SteppedClock
from tests.support.processes import eventually

pytest.importorskip("ccxt")
PERPETUAL, SPOT, HOST = "BTC/USDC:USDC.HYPERLIQUID", "BTC/USDC.HYPERLIQUID", "api.hyperliquid.xyz"


async def until(condition):
    await eventually(condition, what="the awaited event", deadline_s=120)


@contextlib.asynccontextmanager
async def opened(name, **own):
    """Yield the exchange, and what opens the connections of a ticker and a kind."""
    async with SimulatedExchange(limits=GENEROUS) as server, contextlib.AsyncExitStack() as stack:
        settings = IngestorSettings(simulation_url=f"http://127.0.0.1:{server.port}", exchange={name.lower(): own})
        shared = {"clock": system_clock(), "jitter": lambda _: 0, "counters": Counters()}
        exchange = open_exchange(name, settings, **shared)
        stack.push_async_callback(exchange.close)

        def connections(ticker, kind):
            made = open_live(name, settings, exchange, kind=kind, segment=segment_of(ticker), **shared).connections
            stack.push_async_callback(made.close)
            return made

        yield exchange, connections


def has(events, kind):
    return any(isinstance(event, kind) for event in events)


@in_loop
async def test_a_connection_beyond_the_addresss_limit_waits_with_the_reason_until_another_kind_gives_one_up():
    async with opened("HYPERLIQUID") as (exchange, connections):
        exchange.addresses[HOST] = AddressBudget(replace(HyperliquidBooks.limits, connections_max=1))
        books, ticks = connections(PERPETUAL, "book"), connections(SPOT, "tick")
        first, second = [], []
        books.add(await exchange.markets.find(PERPETUAL), first.append)
        await until(partial(has, first, Connected))
        ticks.add(await exchange.markets.find(SPOT), second.append)
        await until(lambda: "allows an address 1 connections" in ticks.fault(SPOT))
        books.remove(PERPETUAL)
        await until(partial(has, second, Connected))


@in_loop
async def test_a_subscription_beyond_the_addresss_limit_is_refused():
    async with opened("HYPERLIQUID") as (exchange, connections):
        exchange.addresses[HOST] = AddressBudget(replace(HyperliquidBooks.limits, subscriptions_max=1))
        listing, events = await exchange.markets.find(PERPETUAL), []
        connections(PERPETUAL, "book").add(listing, lambda _: None)
        connections(PERPETUAL, "quote").add(listing, events.append)
        assert [(type(event), event.code) for event in events] == [(Refused, "RATE_LIMITED")]


@in_loop
async def test_all_books_of_hyperliquid_share_one_connection():
    async with opened("HYPERLIQUID") as (exchange, connections):
        listing, books = await exchange.markets.find(PERPETUAL), connections(PERPETUAL, "book")
        for number in range(190):
            books.add(replace(listing, ticker=replace(listing.ticker, base=f"C{number}")), lambda _: None)
        assert len(books._plan._connections) == 1


@in_loop
async def test_all_names_of_a_market_get_its_books():
    async with opened("HYPERLIQUID") as (exchange, connections):
        aliased = AliasedConnections(connections(SPOT, "book"), partial(connections, SPOT, "book"))
        listing = await exchange.markets.find(SPOT)
        events = {"BTC": [], "OLD": [], "OLDER": []}
        for base, own in events.items():
            aliased.add(replace(listing, ticker=replace(listing.ticker, base=base)), own.append)
        await until(lambda: all(has(own, BookChange) for own in events.values()))
        for base, own in events.items():
            assert {event.ticker for event in own} == {f"{base}/USDC.HYPERLIQUID"}


@pytest.mark.parametrize(
    ("ticker", "depth"), [(PERPETUAL, 5), ("BTC/USDT:USDT.BYBIT", 50), ("BTC/USDT:USDT.BINANCE", 0)]
)
@in_loop
async def test_the_fast_book_channel_delivers_books(ticker, depth):
    async with opened(ticker.rpartition(".")[2], book_channel="fast") as (exchange, connections):
        events = []
        connections(ticker, "book").add(await exchange.of(ticker).markets.find(ticker), events.append)
        await until(partial(has, events, BookChange))
        assert next(event for event in events if isinstance(event, BookChange)).depth == depth


@in_loop
async def test_candles_stay_within_hyperliquids_weight_which_repairs_share():
    clock, times_ns = SteppedClock(), []
    meta = {"universe": [{"name": "BTC", "szDecimals": 5}], "tokens": []}
    answers = iter([[meta, []], [None], [meta, []]])

    def answer(_request):
        times_ns.append(clock.now_ns)
        return next(answers, [])

    async with stand_in(answer) as server:
        settings = IngestorSettings(simulation_url=server.url)
        exchange = open_exchange("HYPERLIQUID", settings, clock=clock.clock(), jitter=lambda _: 0, counters=Counters())
        exchange.adapter.client.enableRateLimit = False
        listing, start_ns = await exchange.markets.find(PERPETUAL), 1_700_000_040 * 10**9
        for _ in range(80):
            await exchange.adapter.fetch_bars_page(listing, BarsWanted(60, Range(start_ns, start_ns + 6 * 10**12), 100))
        await exchange.close()
    # 101 rows weigh 21.
    assert 21 * max(sum(first <= one < first + 60 * 10**9 for one in times_ns) for first in times_ns) <= 1_200
    assert exchange.host.budget is exchange.gate.budget
