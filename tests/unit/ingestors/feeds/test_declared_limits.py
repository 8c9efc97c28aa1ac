"""Every limit that an adapter declares keeps the exchange from refusing, and the exchange refuses without it.

The cases are found in the registry and in the fields of ``LiveLimits``, so a new exchange or limit fails until it has
a scenario here. Each limit is tested alone: the adapter's other limits are lifted, and the exchange enforces no other.
"""

import pkgutil
from collections import Counter
from dataclasses import fields, replace
from functools import cache
from importlib import import_module
from typing import Any, NamedTuple

import pytest

import ingestors.exchanges
from ingestors.engine.budget import BudgetLimits
from ingestors.exchanges.declared.declaration import SocketApi
from ingestors.exchanges.okx import declaration as okx
from ingestors.feeds.engine.values import LiveLimits
from ingestors.settings import IngestorSettings
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.answers import RestRequest
from ingestors.simulation.limits import Limits
from ingestors.simulation.stand_in import stand_ins
from relay.model.feed_limits import FEEDS_MAX
from tests.support.exchanges.limited_exchange import LimitedExchange
from tests.support.feeds.limited_ingestor import Process, Subscriber
from tests.support.virtual_time import CLOCK, elapse, now, run_virtually, seconds_until

pytest.importorskip("ccxt")

APIS = [name.upper() for name in stand_ins()]
_MANY = 10**6
_LIFTED = LiveLimits(
    tickers_max=_MANY,
    messages_per_second_max=_MANY,
    connects_max=_MANY,
    connects_window_ns=1,
    silence_ns=_MANY * 10**9,
    polls_per_minute=_MANY,
    books_max=_MANY,
)


class OwnBounds(NamedTuple):
    """What an exchange does not publish, so that its stand-in cannot state it. None where the stand-in does."""

    silence_seconds: int
    polls_per_minute: int
    streams_max: int | None = None
    books_max: int | None = None
    messages: Rate | None = None
    handshakes: Rate | None = None


_OWN_BOUNDS = {
    "BINANCE": OwnBounds(50, 60, books_max=100),
    "BINANCE-USDM": OwnBounds(200, 10, books_max=100),
    "KRAKEN": OwnBounds(10, 6, streams_max=200, books_max=100, messages=Rate(5)),
    "COINBASE": OwnBounds(10, 60, streams_max=100),
    "COINBASE-ADVANCED": OwnBounds(10, 60, streams_max=100),
    "OKX": OwnBounds(30, 60, streams_max=200, books_max=29, messages=Rate(3)),
    "BYBIT": OwnBounds(45, 60, streams_max=200, books_max=100, messages=Rate(10)),
    "DERIBIT": OwnBounds(30, 60, streams_max=200, books_max=32, handshakes=Rate(30, 60)),
    "HYPERLIQUID": OwnBounds(45, 6, streams_max=1_000, books_max=1_000, messages=Rate(200)),
    "GATE": OwnBounds(45, 60, streams_max=200, books_max=100, messages=Rate(20), handshakes=Rate(150, 60)),
    "BITGET": OwnBounds(45, 60, streams_max=200, books_max=100),
    "KUCOIN": OwnBounds(45, 60, streams_max=100, books_max=100),
    "BINANCE-COINM": OwnBounds(200, 10, books_max=100),
    "BINANCEUS": OwnBounds(200, 20, books_max=100),
    "KRAKENFUTURES": OwnBounds(45, 60, streams_max=200, books_max=50, handshakes=Rate(100, 60)),
    "MEXC": OwnBounds(45, 60, books_max=30, handshakes=Rate(300, 10)),
    "UPBIT": OwnBounds(45, 60, streams_max=200, books_max=100, messages=Rate(1)),
    "BITSTAMP": OwnBounds(45, 60, streams_max=100, books_max=100, messages=Rate(50), handshakes=Rate(60, 60)),
}


@cache
def _protocols(api):
    """Return the class of each kind's protocol, with the limits that it declares."""

    async def collect():
        process = Process(LimitedExchange(api, 1))
        found = {type(one): one.limits for one in process.protocols()}
        await process.exchange.close()
        return found

    return run_virtually(collect())


def _declared(api):
    [limits] = set(_protocols(api).values())
    return replace(limits, replaces_subscriptions=False)


def _published(api):
    return stand_ins()[api.lower()][1].published


def _bound(api, name):
    return getattr(_OWN_BOUNDS[api], name) or getattr(_published(api), name)


def _rate(api):
    return _bound(api, "messages") or _published(api).address_messages


async def _subscribe(server, kind="tick", seconds=2):
    ingestor = Subscriber(server, [kind])
    await elapse(seconds)
    await ingestor.stop()
    return server.guard.refusals


async def _churn(server, seconds=3):
    """Subscribe every market again and again, which takes two messages each."""
    ingestor = Subscriber(server, ["tick"])
    for _ in range(seconds):
        await elapse(1)
        ingestor.resubscribe()
    await ingestor.stop()
    return server.guard.refusals


async def _fall_silent(server, seconds):
    ingestor = Subscriber(server, ["tick"])
    await elapse(2 * seconds)
    faults = Counter(dropped_while_alive=ingestor.interruptions)
    server.is_mute = True
    faults["unnoticed"] = await seconds_until(lambda: ingestor.interruptions, most=seconds, every=1) > seconds + 1
    await ingestor.stop()
    return +faults


async def _poll(server, most):
    """The markets never trade, so all are polled after a minute. Two polls may go at once."""
    ingestor = Subscriber(server, ["tick"])
    await elapse(60 + 30)
    await ingestor.stop()
    polls = ingestor.parts["counters"].snapshot()[f"live.{server.name.lower()}.polls"]
    return +Counter(polls=polls > most // 2 + 2)


class Case(NamedTuple):
    """How to pass one limit.

    Attributes:
        fault: what happens without the limit.
        enforced: the exchange's limits.
        kept, pressure: the adapter's limits that stay as they are declared, and those that are set.
    """

    fault: str
    markets: int
    enforced: dict[str, Any] = {}  # noqa: RUF012
    scenario: Any = _subscribe
    kept: tuple[str, ...] = ()
    pressure: dict[str, Any] = {}  # noqa: RUF012
    step: float = 0.1


def _tickers_max(api):
    most = _bound(api, "streams_max")
    return Case("streams", most + 1, {"streams_max": most})


def _books_max(api):
    most = _bound(api, "books_max")
    return Case("books", most + 1, {"books_max": most}, lambda server: _subscribe(server, "book"))


def _messages_per_second_max(api):
    rate = _rate(api)
    return Case("messages", rate.burst + rate.number, {"messages": rate}, _churn)


def _is_rate_shared(api):
    rate = _rate(api)
    kept = ("messages_per_second_max",)
    return Case("messages", 2 * rate.number + rate.burst, {"address_messages": rate}, _churn, kept, {"tickers_max": 5})


def _messages_per_minute_max(api):
    rate = _published(api).address_messages
    return Case("messages", 80, {"address_messages": rate}, lambda server: _churn(server, 20), ("is_rate_shared",))


def _handshakes(api):
    rate = _bound(api, "handshakes")
    kept = ("connects_max", "connects_window_ns")
    return Case(
        "handshakes", rate.burst + rate.number + 1, {"handshakes": rate}, _subscribe, kept, {"tickers_max": 1}, 0.25
    )


def _connections_max(api):
    most = _published(api).connections_max
    return Case("connections", most + 1, {"connections_max": most}, pressure={"tickers_max": 1})


def _subscriptions_max(api):
    most = _published(api).subscriptions_max
    return Case("subscriptions", most + 1, {"subscriptions_max": most})


def _subscribe_within_ns(api):
    enforced = {"subscribe_within_seconds": _published(api).subscribe_within_seconds}
    kept = ("messages_per_second_max", "is_rate_shared")
    return Case("unsubscribed", 50, enforced, lambda server: _subscribe(server, seconds=8), kept, {"tickers_max": 1})


def _lifetime_ns(api):
    seconds = _published(api).life_seconds
    return Case(
        "lifetime", 1, {"life_seconds": seconds}, lambda server: _subscribe(server, seconds=seconds + 120), step=30
    )


def _silence_ns(api):
    seconds = _OWN_BOUNDS[api].silence_seconds
    return Case("unnoticed", 1, scenario=lambda server: _fall_silent(server, seconds), step=0.5)


def _polls_per_minute(api):
    most = _OWN_BOUNDS[api].polls_per_minute
    return Case("polls", most // 2 + 5, scenario=lambda server: _poll(server, most), step=0.25)


def _ping_within_ns(api):
    async def count_pings(server):
        await _subscribe(server, seconds=3 * _declared(api).ping_within_ns // 10**9)
        return +Counter(unpinged=not 3 <= server.ping_frames <= 6)

    return Case("unpinged", 1, scenario=count_pings, step=1)


_CASES = {
    "ping_within_ns": _ping_within_ns,
    "tickers_max": _tickers_max,
    "books_max": _books_max,
    "messages_per_second_max": _messages_per_second_max,
    "is_rate_shared": _is_rate_shared,
    "messages_per_minute_max": _messages_per_minute_max,
    "connects_max": _handshakes,
    "connects_window_ns": _handshakes,
    "connections_max": _connections_max,
    "subscriptions_max": _subscriptions_max,
    "subscribe_within_ns": _subscribe_within_ns,
    "lifetime_ns": _lifetime_ns,
    "silence_ns": _silence_ns,
    "polls_per_minute": _polls_per_minute,
}


def _faults(api, case, limits, monkeypatch):
    async def play():
        server = LimitedExchange(api, case.markets, published=PublishedLimits(**case.enforced))
        with server.serving():
            return await case.scenario(server)

    def lifted_settings(**values):
        return IngestorSettings(**values).model_copy(update={"socket_tickers_max": _MANY})

    monkeypatch.setattr("tests.support.feeds.limited_ingestor.IngestorSettings", lifted_settings)
    for protocol in _protocols(api):
        monkeypatch.setattr(protocol, "limits", limits)
    return run_virtually(play(), step=case.step)


# `replaces_subscriptions` is no limit that a client could pass; test_connection_plan.py has its tests.
@pytest.mark.parametrize("limit", [one.name for one in fields(LiveLimits) if one.name != "replaces_subscriptions"])
def test_a_limit_of_sockets_is_passed_only_without_its_declaration(limit, monkeypatch):
    apis = [api for api in APIS if getattr(_declared(api), limit)]
    found = {}
    for api in apis:
        case = _CASES[limit](api)
        declared = {name: getattr(_declared(api), name) for name in (limit, *case.kept)}
        limits = replace(_LIFTED, **case.pressure, **declared)
        without = replace(limits, **{limit: getattr(_LIFTED, limit)})
        found[api] = _faults(api, case, limits, monkeypatch), case.fault in _faults(api, case, without, monkeypatch)
    assert apis
    assert found == dict.fromkeys(apis, ({}, True))


def test_no_adapter_declares_limits_that_these_tests_do_not_reach():
    names = [one.name for one in pkgutil.walk_packages(ingestors.exchanges.__path__, "ingestors.exchanges.")]
    members = [one for name in names for one in vars(import_module(name)).values()]
    members += [vars(one).get("limits") for one in members if isinstance(one, type | SocketApi)]
    assert {one for one in members if isinstance(one, LiveLimits)} == {_declared(api) for api in APIS}


def test_record_add_knows_every_limit_of_subscriptions():
    assert {api: most for api in APIS if (most := _declared(api).subscriptions_max)} == FEEDS_MAX


def test_a_connection_to_okx_is_replaced_before_its_requests_of_an_hour_are_used_up(monkeypatch):
    async def refusals():
        with LimitedExchange("OKX", 70).serving() as server:
            ingestor = Subscriber(server, ["tick"])
            for _ in range(5):
                await elapse(61)
                ingestor.resubscribe()
            await ingestor.stop()
        return server.guard.refusals

    assert run_virtually(refusals(), step=0.25) == {}
    monkeypatch.setitem(vars(okx.SPOT.feeds[0].socket), "hourly_requests_max", _MANY)
    assert run_virtually(refusals(), step=0.25)["messages"] > 0


_REQUESTS = {
    "BINANCE": ("/api/v3/exchangeInfo", 20, 429, b"Too much request weight used"),
    "BINANCE-USDM": ("/fapi/v1/aggTrades", 20, 429, b"Too much request weight used"),
    "KRAKEN": ("/0/public/Trades", 1, 200, b"EAPI:Rate limit exceeded"),
    "COINBASE": ("/products", 1, 429, b"Public rate limit exceeded"),
    "COINBASE-ADVANCED": ("/api/v3/brokerage/market/products", 1, 429, b""),
    "OKX": ("/api/v5/market/history-trades", 1, 429, b"50011"),
    "BYBIT": ("/v5/market/kline", 1, 403, b"access too frequent"),
    "DERIBIT": ("/api/v2/public/ticker", 1, 429, b"10028"),
    "HYPERLIQUID": ("/info", 20, 429, b""),
    "GATE": ("/api/v4/spot/trades", 1, 429, b"TOO_MANY_REQUESTS"),
    "BITGET": ("/api/v3/market/fills", 1, 429, b"429"),
    "KUCOIN": ("/api/v1/market/candles", 1, 429, b"429000"),
    "BINANCE-COINM": ("/dapi/v1/aggTrades", 20, 429, b"Too much request weight used"),
    "BINANCEUS": ("/api/v3/trades", 25, 429, b"Too much request weight used"),
    "KRAKENFUTURES": ("/derivatives/api/v3/history", 1, 429, b"apiLimitExceeded"),
    "MEXC": ("/api/v1/contract/ticker", 1, 429, b"510"),
    "UPBIT": ("/v1/trades/ticks", 1, 429, b""),
    "BITSTAMP": ("/api/v2/ticker/", 1, 429, b"400.002"),
}
"""A path, its weight, and the status and words of the exchange's refusal."""


async def _first_refusal(api, limits=None):
    """Ask as fast as the budget allows, for more than the longest window."""
    path, weight, *_ = _REQUESTS[api]
    rest = stand_ins()[api.lower()][1].rest({}, limits=Limits())
    process = Process(LimitedExchange(api, 1))
    gate = process.exchange.segments.get(process.server.segment, process.exchange).gate
    if limits is not None:
        gate.budget.set_limits(limits)
    refusal = None
    while refusal is None and now() < 65:
        await gate.admit(weight)
        refusal = rest.admit(RestRequest(path, CLOCK.wall_ns(), CLOCK.wall_ns()))
        gate.budget.answered("", used_weight=None, now_ns=CLOCK.monotonic_ns())
    await process.exchange.close()
    return refusal


@pytest.mark.parametrize("api", APIS)
def test_requests_are_refused_only_without_the_declared_budget(api):
    *_, status, words = _REQUESTS[api]
    assert run_virtually(_first_refusal(api)) is None
    refusal = run_virtually(_first_refusal(api, BudgetLimits(_MANY, _MANY)))
    assert refusal.status == status
    assert words in refusal.body
