"""Whole exchanges that enforce their published limits of sockets, in virtual time."""

import asyncio
from dataclasses import replace

import pytest

from ingestors.exchanges.binance import socket as binance
from ingestors.exchanges.bybit.socket import BybitProtocol
from ingestors.exchanges.coinbase import socket as coinbase
from ingestors.exchanges.deribit.socket import DeribitProtocol
from ingestors.exchanges.hyperliquid.socket import HyperliquidProtocol
from ingestors.exchanges.kraken import socket as kraken
from ingestors.exchanges.okx.socket import OkxProtocol
from relay.protocol.feed_limits import FEEDS_MAX
from tests.support.limited_exchange import LimitedExchange
from tests.support.limited_ingestor import KINDS, Subscriber
from tests.support.virtual_time import elapse, run_virtually, virtually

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


_OWNERS = {
    "BINANCE": (binance, "LIMITS"),
    "KRAKEN": (kraken, "LIMITS"),
    "COINBASE": (coinbase, "LIMITS"),
    "OKX": (OkxProtocol, "limits"),
    "BYBIT": (BybitProtocol, "limits"),
    "DERIBIT": (DeribitProtocol, "limits"),
    "HYPERLIQUID": (HyperliquidProtocol, "limits"),
}
_NONE = 10**6
_ONE_EACH = {"books_max": 1}


async def _refusals(name, markets, kinds, seconds):
    with LimitedExchange(name, markets).serving() as server:
        ingestor = Subscriber(server, kinds)
        await elapse(seconds)
        await ingestor.stop()
    return server.guard.refusals


async def _refusals_in_churn(name, markets, kinds, seconds):
    """Subscribe every market again and again, which takes two messages each."""
    with LimitedExchange(name, markets).serving() as server:
        ingestor = Subscriber(server, kinds)
        for _ in range(seconds):
            await elapse(1)
            ingestor.resubscribe()
        await ingestor.stop()
    return server.guard.refusals


@pytest.mark.parametrize(
    ("name", "limit", "refusal", "load", "pressure"),
    [
        ("BINANCE", {"connects_max": _NONE}, "handshakes", (_refusals, 310, ["book"], 1), _ONE_EACH),
        ("BINANCE", {"messages_per_second_max": _NONE}, "messages", (_refusals_in_churn, 9, ["tick"], 3), {}),
        ("KRAKEN", {"connects_max": _NONE}, "handshakes", (_refusals, 160, ["book"], 1), _ONE_EACH),
        ("COINBASE", {"books_max": _NONE}, "books", (_refusals, 40, ["book"], 2), {}),
        ("COINBASE", {"is_rate_shared": False}, "messages", (_refusals_in_churn, 64, ["book"], 4), {}),
        ("COINBASE", {"messages_per_second_max": _NONE}, "messages", (_refusals_in_churn, 20, ["tick"], 3), {}),
        ("COINBASE", {"subscribe_within_ns": None}, "unsubscribed", (_refusals, 70, ["book"], 15), _ONE_EACH),
        ("OKX", {"connects_max": _NONE}, "handshakes", (_refusals, 120, ["book"], 3), {}),
        ("BYBIT", {"connects_max": _NONE}, "handshakes", (_refusals, 510, ["book"], 1), _ONE_EACH),
        ("DERIBIT", {"connections_max": None}, "connections", (_refusals, 40, ["book"], 63), _ONE_EACH),
        ("DERIBIT", {"messages_per_second_max": _NONE}, "messages", (_refusals_in_churn, 70, ["tick"], 3), {}),
        ("HYPERLIQUID", {"connections_max": None}, "connections", (_refusals, 12, ["book"], 2), _ONE_EACH),
        ("HYPERLIQUID", {"subscriptions_max": None}, "subscriptions", (_refusals, 350, KINDS, 9), {}),
        ("HYPERLIQUID", {"messages_per_minute_max": None}, "messages", (_refusals_in_churn, 80, ["tick"], 20), {}),
        ("HYPERLIQUID", {"lifetime_ns": None}, "lifetime", (_refusals, 1, ["tick"], 10_010), {}),
    ],
    ids=lambda value: next(iter(value), "") if isinstance(value, dict) else value if isinstance(value, str) else "",
)
def test_the_exchange_refuses_only_without_the_declared_limit(name, limit, refusal, load, pressure, monkeypatch):
    owner, attribute = _OWNERS[name]
    declared = replace(getattr(owner, attribute), **pressure)
    scenario, *arguments = load
    step = 0.1 if arguments[-1] < 60 else 1
    monkeypatch.setattr(owner, attribute, declared)
    assert run_virtually(scenario(name, *arguments), step=step) == {}
    monkeypatch.setattr(owner, attribute, replace(declared, **limit))
    assert run_virtually(scenario(name, *arguments), step=step)[refusal] > 0


def test_record_add_knows_every_limit_of_subscriptions():
    declared = {name: getattr(*owner).subscriptions_max for name, owner in _OWNERS.items()}
    assert {name: most for name, most in declared.items() if most} == FEEDS_MAX
