"""When an address connects: probes, the order after an outage, and lifetimes."""

from dataclasses import replace

import pytest

from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.connections.lifetime import ConnectionLifetimeEstimator
from ingestors.feeds.engine.connections.reconnect import ConnectGate, ConnectPriority
from ingestors.feeds.engine.values import Leave, LostCause, Subscribed
from tests.support.feeds.live import SECOND_NS
from tests.unit.ingestors.feeds.engine.plans import LIMITS, PlannedExchange

HOUR_NS = 3_600 * SECOND_NS
UNREACHABLE = CallOutcome(OutcomeKind.TRANSIENT, "no route", is_unreachable=True)


def fail_for(exchange, seconds, outcome):
    """Let every attempt fail; return how many there were in each tick."""
    counts = []
    for _ in range(10 * seconds):
        exchange.tick()
        counts.append(len(exchange.opening))
        while exchange.opening:
            exchange.do(exchange.plan.on_open_failed(exchange.opening.popitem()[0], outcome, exchange.now_ns))
    return counts


def test_during_an_outage_one_connection_probes_for_free_and_the_others_follow():
    exchange = PlannedExchange(limits=replace(LIMITS, tickers_max=1, connects_max=5))
    exchange.add(*range(5))
    first, *later = fail_for(exchange, 30, UNREACHABLE)
    assert (first, max(later)) == (5, 1)
    assert sum(later) >= 30
    exchange.add(5)
    exchange.tick(1)
    assert exchange.plan.fault("A5/USD.TEST") == "no route"
    exchange.open()
    exchange.tick()
    assert len(exchange.opening) == 4


def test_probes_that_reach_the_exchange_leave_room_for_all_to_follow():
    exchange = PlannedExchange(limits=replace(LIMITS, tickers_max=1, connects_max=40))
    exchange.add(*range(10))
    counts = fail_for(exchange, 120, CallOutcome(OutcomeKind.TRANSIENT, "HTTP 502"))
    assert sum(counts[600:]) <= 10


def test_the_busiest_connection_returns_first():
    exchange = PlannedExchange(limits=replace(LIMITS, tickers_max=1, connects_max=1, connects_window_ns=SECOND_NS))
    exchange.add(0, 1, 2)
    for number, messages in enumerate((100, 9_000, 3_000)):
        exchange.tick(1.1)
        connection = exchange.open()
        exchange.say(connection, Subscribed(f"A{number}/USD.TEST"))
        exchange.plan.on_read(connection, exchange.now_ns, messages)
    exchange.tick(20)
    for connection in exchange.live():
        exchange.lose(connection)
    fail_for(exchange, 2, UNREACHABLE)
    order = []
    for _ in range(3):
        exchange.tick(1.1)
        order += exchange.texts(exchange.open())
    assert order == [b"+A1/USD.TEST", b"+A2/USD.TEST", b"+A0/USD.TEST"]


def test_a_very_busy_connection_gets_no_further_market():
    exchange = PlannedExchange()
    exchange.add(0)
    exchange.tick()
    busy = exchange.open()
    exchange.say(busy, Subscribed("A0/USD.TEST"))
    exchange.plan.on_read(busy, exchange.now_ns, 100_000)
    exchange.tick(20)
    exchange.add(1, 2)
    exchange.tick()
    assert exchange.texts(exchange.open()) == [b"+A1/USD.TEST A2/USD.TEST"]


def test_a_new_market_does_not_wait_with_a_successor_that_has_no_room():
    exchange = PlannedExchange(limits=replace(LIMITS, subscriptions_max=1))
    exchange.add(0, 1)
    exchange.tick()
    exchange.say(exchange.open(), Leave(LostCause.DISCONNECT, "planned", is_planned=True))
    exchange.tick(1)
    assert not exchange.opening
    exchange.add(2)
    exchange.tick()
    assert exchange.texts(exchange.open()) == [b"+A2/USD.TEST"]


def test_a_used_up_window_is_named_as_the_reason():
    exchange = PlannedExchange(limits=replace(LIMITS, tickers_max=1, connects_max=1))
    exchange.add(0, 1)
    exchange.tick(1)
    assert "1 new connections in 60 s" in exchange.plan.fault("A1/USD.TEST")


def test_a_lifetime_is_learned_from_three_closes_at_about_one_age():
    lifetime = ConnectionLifetimeEstimator(None)
    for generation, seconds in enumerate((10_400, 10_002, 10_592), 1):
        assert lifetime.ns is None
        lifetime.on_closed(seconds * SECOND_NS, generation * 3 * HOUR_NS)
    assert lifetime.ns == 10_002 * SECOND_NS


def test_neither_one_outage_nor_closes_at_any_age_are_a_lifetime():
    lifetime = ConnectionLifetimeEstimator(None)
    for _ in range(20):
        lifetime.on_closed(HOUR_NS, HOUR_NS)
    for day, hours in enumerate((5, 2, 9, 3), 1):
        lifetime.on_closed(hours * HOUR_NS, day * 24 * HOUR_NS)
    assert lifetime.ns is None


def test_a_daily_cut_soon_after_each_replacement_is_no_lifetime():
    lifetime = ConnectionLifetimeEstimator(24 * HOUR_NS)
    for day in range(1, 10):
        lifetime.on_still_open(23 * HOUR_NS)
        lifetime.on_closed(HOUR_NS, day * 24 * HOUR_NS)
    assert lifetime.ns == 24 * HOUR_NS


@pytest.mark.parametrize("outcome", [UNREACHABLE, CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503")])
def test_an_endpoint_that_keeps_failing_does_not_hold_up_the_hosts_others(outcome):
    gate = ConnectGate(replace(LIMITS, connects_max=3, connects_window_ns=SECOND_NS))
    books = set(range(10))
    for now_ns in range(0, 210 * SECOND_NS, SECOND_NS // 10):
        for key in "abcde":
            if gate.admits(key, ConnectPriority(activity=1_000), now_ns, room=3, endpoint="trades"):
                gate.failed(key, outcome, now_ns, rules=PlanRules(), jitter=lambda _: 0)
                gate.finished(key, now_ns)
        if now_ns >= 200 * SECOND_NS:
            for key in sorted(books):
                if gate.admits(key, ConnectPriority(has_no_books=False), now_ns, room=3, endpoint="books"):
                    gate.succeeded(key, now_ns)
                    books.remove(key)
    assert not books


@pytest.mark.parametrize(("wait_ns", "follows"), [(None, True), (60 * SECOND_NS, False)])
def test_after_maintenance_an_endpoint_follows_the_first_success_once_unless_it_named_a_time(wait_ns, follows):
    gate = ConnectGate(replace(LIMITS, connects_max=100))
    refusal = CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503", wait_ns)

    def admits(endpoint, second):
        return gate.admits(endpoint, ConnectPriority(), second * SECOND_NS, room=3, endpoint=endpoint)

    def books_fail_and_quotes_connect(second):
        gate.failed("books", refusal, second * SECOND_NS, rules=PlanRules(), jitter=lambda _: 0)
        gate.finished("books", second * SECOND_NS)
        assert admits("quotes", second + 1)
        gate.succeeded("quotes", (second + 1) * SECOND_NS)

    assert admits("books", 1)
    books_fail_and_quotes_connect(1)
    assert admits("books", 2) is follows
    if follows:
        books_fail_and_quotes_connect(2)
        assert not admits("books", 3)


def test_a_long_maintenance_leaves_a_connection_no_wait_of_its_own():
    exchange = PlannedExchange(limits=replace(LIMITS, tickers_max=1, connects_max=100), jitter=lambda n: n - 1)
    exchange.add(0, 1, 2)
    fail_for(exchange, 200, CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503", SECOND_NS))
    while not exchange.opening:
        exchange.tick()
    exchange.open()
    exchange.tick()
    assert len(exchange.opening) == 2


@pytest.mark.parametrize("outage_seconds", [7, 40, 313])
@pytest.mark.parametrize(
    "outcome",
    [UNREACHABLE, CallOutcome(OutcomeKind.TRANSIENT, "HTTP 502"), CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503")],
)
def test_all_connections_are_back_within_ten_seconds_of_an_outages_end(outcome, outage_seconds):
    limits = replace(LIMITS, tickers_max=1, connects_max=300, connects_window_ns=300 * SECOND_NS)
    exchange = PlannedExchange(limits=limits, jitter=lambda n: n - 1)
    exchange.add(0, 1, 2)
    attempts = fail_for(exchange, outage_seconds, outcome)
    for _ in range(100):
        exchange.tick()
        while exchange.opening:
            exchange.open()
    assert len(exchange.live()) == 3
    assert outcome.is_unreachable or sum(attempts) <= 6 + outage_seconds // 5
