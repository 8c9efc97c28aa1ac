"""Whole exchanges that enforce their published limits of sockets, in virtual time."""

import asyncio
from dataclasses import replace

import pytest

from ingestors.exchanges.hyperliquid.socket import HyperliquidProtocol
from ingestors.exchanges.kraken import socket as kraken
from tests.support.exchanges.limited_exchange import LimitedExchange
from tests.support.feeds.limited_ingestor import Subscriber
from tests.support.virtual_time import elapse, virtually

pytest.importorskip("ccxt")


@pytest.mark.parametrize(
    ("name", "markets", "outage"),
    [
        ("BINANCE", 1_400, "refused"),
        ("KRAKEN", 600, "silent"),
        ("COINBASE", 500, "silent"),
        ("OKX", 600, "refused"),
        ("HYPERLIQUID", 190, "silent"),
    ],
)
@virtually(0.05)
async def test_trades_and_quotes_are_back_within_ten_seconds_of_the_network(name, markets, outage):
    with LimitedExchange(name, markets).serving() as server:
        ingestor = Subscriber(server)
        await ingestor.seconds_until_up(most=30)
        connections = len(server.sockets)
        server.outage = outage
        server.close_all()
        await elapse(20)
        server.outage = ""
        assert await ingestor.seconds_until_up(["tick", "quote"], most=30) <= 10
        assert await ingestor.seconds_until_up(most=30) <= 10
        assert (len(server.handshakes), server.guard.refusals) == (2 * connections, {})
        await ingestor.stop()


@pytest.mark.parametrize("end", ["stop", "kill"])
@virtually(0.25)
async def test_restarts_do_not_get_the_address_banned(end, tmp_path, monkeypatch):
    monkeypatch.setattr(kraken, "LIMITS", replace(kraken.LIMITS, books_max=1))
    with LimitedExchange("KRAKEN", 60).serving() as server:
        for _ in range(3):
            ingestor = Subscriber(server, ["book"], folder=tmp_path)
            await elapse(3)
            fault = ingestor.fault("book", server.listings[-1])
            await getattr(ingestor, end)()
        assert (len(server.handshakes), server.guard.refusals) == (135, {})
        assert "150 new connections in 600 s" in fault
        await elapse(1_000)
        ingestor = Subscriber(server, ["book"], folder=tmp_path)
        assert await ingestor.seconds_until_up(most=5) <= 5
        await ingestor.stop()
        assert len(list(tmp_path.iterdir())) == 1


@pytest.mark.parametrize(("name", "markets"), [("OKX", 100), ("COINBASE", 100), ("HYPERLIQUID", 140)])
@virtually(0.05)
async def test_two_ingestors_that_start_together_are_not_refused(name, markets, tmp_path):
    with LimitedExchange(name, markets).serving() as server:
        both = [Subscriber(server, folder=tmp_path, name=one) for one in ("first", "second")]
        assert max([await one.seconds_until_up(most=30) for one in both]) <= 30
        assert server.guard.refusals == {}
        await asyncio.gather(*(one.stop() for one in both))


@virtually(1)
async def test_a_connection_to_hyperliquid_is_replaced_before_it_expires():
    with LimitedExchange("HYPERLIQUID", 5).serving() as server:
        ingestor = Subscriber(server, ["tick"])
        await elapse(10_100)
        assert (ingestor.interruptions, len(server.handshakes), server.guard.refusals) == (0, 2, {})
        await ingestor.stop()


@virtually(1)
async def test_a_lifetime_that_is_not_declared_costs_three_holes():
    published = replace(LimitedExchange("BYBIT", 1).published, life_seconds=900)
    with LimitedExchange("BYBIT", 1, published=published).serving() as server:
        ingestor = Subscriber(server, ["tick"])
        await elapse(5 * 900)
        assert (ingestor.interruptions, len(server.handshakes)) == (3, 6)
        await ingestor.stop()


@virtually(0.25)
async def test_replacements_take_turns_within_the_subscriptions_of_the_address(monkeypatch):
    monkeypatch.setattr(HyperliquidProtocol, "limits", replace(HyperliquidProtocol.limits, lifetime_ns=100 * 10**9))
    with LimitedExchange("HYPERLIQUID", 260).serving() as server:
        ingestor = Subscriber(server)
        await elapse(135)
        assert (ingestor.interruptions, len(server.handshakes), server.guard.refusals) == (0, 12, {})
        await ingestor.stop()
