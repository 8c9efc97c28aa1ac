"""Busy markets that share a connection are parted, by a replacement that interrupts none of them."""

from collections import Counter
from dataclasses import replace
from unittest.mock import Mock

import pytest

from ingestors.feeds.engine.values import Connected, Disconnected, Subscribed, Trades
from tests.unit.ingestors.feeds.engine.plans import LIMITS, PlannedExchange, market, trades

A0, A1, A2, A3 = (f"A{number}/USD.TEST" for number in range(4))
TWO_BUSY = {A0: 1_500, A1: 1_400, A2: 10, A3: 0}


class BusyExchange(PlannedExchange):
    def begin(self, count=4):
        """Return the first connection, with its markets confirmed."""
        self.counts = Counter()
        for number in range(count):
            self.plan.add(market(number), self.now_ns, lambda ticker=f"A{number}/USD.TEST": self.counts[ticker])
        self.tick()
        return self.confirm(self.open())

    def tickers(self, connection):
        return self.texts(connection)[0][1:].decode().split()

    def confirm(self, connection):
        self.say(connection, *map(Subscribed, self.tickers(connection)))
        return connection

    def play(self, rates, seconds, *, confirms=False):
        for _ in range(seconds):
            self.counts.update(rates)
            for connection in self.live():
                self.plan.on_read(connection, self.now_ns, sum(rates[one] for one in self.tickers(connection)))
            self.tick(1)
            while confirms and self.opening:
                self.confirm(self.open())

    def parts(self):
        return sorted(sorted(self.tickers(one)) for one in self.live())


def _being_parted():
    """Return the exchange, the old connection, and the successors of A0 and of A1."""
    exchange = BusyExchange()
    old = exchange.begin()
    exchange.play(TWO_BUSY, 11)
    exchange.told.clear()
    return exchange, old, exchange.open(), exchange.open()


def test_a_quiet_connection_does_not_visit_its_markets_and_is_still_split_after_its_first_busy_window():
    exchange = BusyExchange()
    exchange.begin()
    exchange.play({A0: 1, A1: 1, A2: 1, A3: 0}, 20)
    counts = exchange.counts
    exchange.counts = Mock(spec=["update"])
    exchange.play({A0: 1, A1: 1, A2: 1, A3: 0}, 300)
    exchange.counts = counts
    exchange.play(TWO_BUSY, 14, confirms=True)
    assert exchange.parts() == [[A0], [A1, A2, A3]]


def test_two_busy_markets_get_a_connection_each_without_an_interruption():
    exchange = BusyExchange()
    exchange.begin()
    exchange.play(TWO_BUSY, 60, confirms=True)
    assert exchange.parts() == [[A0], [A1, A2, A3]]
    assert exchange.told == [Connected(one) for one in TWO_BUSY]
    assert len(exchange.opened) == 3


@pytest.mark.parametrize("rates", [{A0: 900, A1: 900}, {A0: 4_000, A1: 100}], ids=["calm", "only one is busy"])
def test_a_connection_stays_where_parting_gains_little(rates):
    exchange = BusyExchange()
    exchange.begin(2)
    exchange.play(rates, 60, confirms=True)
    assert len(exchange.opened) == 1


def test_a_burst_is_waited_out_and_its_markets_are_parted_afterwards():
    exchange = BusyExchange()
    exchange.begin(3)
    exchange.play({A0: 10, A1: 9_000, A2: 9_000}, 30, confirms=True)
    assert len(exchange.opened) == 1
    exchange.play({A0: 10, A1: 1, A2: 1}, 30, confirms=True)
    assert exchange.parts() == [[A0, A1], [A2]]


def test_an_ingestor_that_falls_behind_takes_on_no_replacement():
    exchange = BusyExchange()
    exchange.begin()
    for _ in range(6):
        exchange.play(TWO_BUSY, 5, confirms=True)
        exchange.do(exchange.plan.on_timer(exchange.now_ns, is_behind=True))
    assert len(exchange.opened) == 1


def test_scarce_connections_are_not_spent_on_it():
    exchange = BusyExchange(limits=replace(LIMITS, connections_max=10))
    exchange.begin()
    exchange.play(TWO_BUSY, 60, confirms=True)
    assert len(exchange.opened) == 1


def test_half_of_the_attempts_are_kept_for_outages():
    exchange = BusyExchange(limits=replace(LIMITS, connects_max=4, connects_window_ns=3_600 * 10**9))
    exchange.lose(exchange.begin())
    exchange.tick()
    exchange.lose(exchange.open())
    exchange.play(TWO_BUSY, 60, confirms=True)
    assert len(exchange.opened) == 3


def test_it_takes_at_most_four_more_connections():
    exchange = BusyExchange()
    exchange.begin(40)
    rates = {f"A{number}/USD.TEST": 1_000 for number in range(40)}
    for _ in range(6):
        exchange.play(rates, 20, confirms=True)
        exchange.play(dict.fromkeys(rates, 0), 30, confirms=True)
    assert len(exchange.live()) == 5
    assert sorted(one for part in exchange.parts() for one in part) == sorted(rates)


def test_the_old_connection_stays_until_both_successors_have_confirmed():
    exchange, old, first, second = _being_parted()
    exchange.confirm(first)
    exchange.tick(5)
    assert exchange.closed == []
    exchange.confirm(second)
    exchange.tick(5)
    assert (exchange.closed, exchange.told) == ([old], [])


def test_a_busy_connection_overlaps_its_successors_for_half_a_second():
    exchange, old, first, second = _being_parted()
    exchange.confirm(first)
    exchange.confirm(second)
    exchange.tick(0.4)
    assert exchange.closed == []
    exchange.tick(0.4)
    assert (exchange.closed, exchange.told) == ([old], [])


def test_an_ingestor_that_stays_behind_closes_the_old_connection_once_it_has_processed_the_overlap():
    exchange, old, first, second = _being_parted()
    exchange.confirm(first)
    exchange.confirm(second)
    confirmed_ns = exchange.now_ns

    def process_until(tenths):
        exchange.now_ns += 10**9
        waited_ns = exchange.now_ns - confirmed_ns - tenths * 10**8
        exchange.do(exchange.plan.on_timer(exchange.now_ns, is_behind=True, waited_ns=waited_ns))

    process_until(0)
    exchange.pong(old)
    process_until(4)
    assert not exchange.plan.has_ended(old)
    process_until(5)
    assert (exchange.closed, exchange.told) == ([old], [])
    assert exchange.plan.has_ended(old)
    assert not exchange.plan.is_held(first)


def test_a_successor_that_is_lost_costs_the_other_none_of_its_waiting_trades():
    exchange, old, first, second = _being_parted()
    exchange.confirm(first)
    exchange.confirm(second)
    exchange.say(second, trades(A1, 7))
    exchange.lose(first)
    assert exchange.told == []
    exchange.tick(1)
    assert [(type(one), one.ticker) for one in exchange.told] == [(Trades, A1)]
    exchange.confirm(exchange.open())
    exchange.tick(5)
    assert (exchange.closed, exchange.parts()) == ([first, old], [[A0], [A1, A2, A3]])


def test_when_the_old_connection_is_lost_each_market_goes_on_with_its_successor():
    exchange, old, first, second = _being_parted()
    exchange.confirm(first)
    exchange.tick(1)
    exchange.lose(old)
    exchange.confirm(second)
    exchange.tick(5)
    assert [one.ticker for one in exchange.told if isinstance(one, Disconnected)] == [A1, A2, A3]
    assert [one.ticker for one in exchange.told if isinstance(one, Connected)] == [A1, A2, A3]
    assert (exchange.opening, exchange.parts()) == ({}, [[A0], [A1, A2, A3]])
