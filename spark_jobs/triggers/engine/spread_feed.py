"""Passes the funding spread of several perpetuals to the matcher, as a series with a value for each second."""

from __future__ import annotations

from fractions import Fraction
from itertools import permutations
from typing import Any, NamedTuple

import msgspec

from relay.model.kinds.registry import DERIVATIVE
from relay.model.periods import DAY_NS, HOUR_NS, HOUR_SECONDS, MINUTE_NS, SECOND_NS
from relay.model.scaled import stored_number
from relay.patterns.series import source_tickers, spread_period_ms
from relay.protocol.v1 import contract_pb2, market_pb2
from spark_jobs.triggers.engine.matcher import Matcher
from spark_jobs.triggers.engine.values import RESTART_AMOUNT, MatcherOutput, SourceWatermark, TickEvent

__all__ = ["SpreadFeed"]

_DECIMALS = 12
_UNITS_MAX = 2**61
"""The saved state holds rates, and their differences, in 64 bits."""
_HOLD_NS = MINUTE_NS
"""A market that is further behind the fastest counts as missing."""
_AWAITED_NS = 15 * MINUTE_NS
"""After this time, a missing market does not hold the value up, so the others can rise through a level again."""
_GONE_NS = DAY_NS
"""A market that is missing for longer counts as delisted."""
_AGE_MAX_NS = 5 * MINUTE_NS
"""A mute channel looks like a working one, but the mark price of a working one changes more often."""
_SETTLING_NS = 5 * MINUTE_NS
"""Within this time of a settlement, an exchange announces the next."""
_INTERVAL_HOURS = (1, 2, 4, 8)
_LATE_MAX = 16


class _Rate(NamedTuple):
    """A market's rate for the spread's period, which is valid in [from_ns, before_ns) until the next replaces it."""

    from_ns: int
    before_ns: int = 0
    units: int = 0


class _Market(msgspec.Struct, array_like=True):
    """One market's rates that are still needed.

    Attributes:
        number: of its last derivative ticker.
        known_ns: the time before which its rates or gaps are known.
        due_ns: the time of its next settlement.
        seen_seconds: the step by which that time last advanced, for an exchange that states no interval.
        missing_ns: for how long it has had no rate while the others had a spread.
    """

    number: int = -1
    known_ns: int = 0
    due_ns: int = 0
    seen_seconds: int = 0
    rates: list[_Rate] = msgspec.field(default_factory=list)
    missing_ns: int = 0

    def on_heartbeat(self, heartbeat: market_pb2.Heartbeat) -> None:
        is_up = heartbeat.feed == DERIVATIVE.name and heartbeat.state == market_pb2.Heartbeat.UP
        if not is_up or heartbeat.exchange_time_reached <= self.known_ns:
            return
        if heartbeat.last_trade_id != str(self.number):
            self._mark_gap()
        self.known_ns = heartbeat.exchange_time_reached

    def on_state(self, state: contract_pb2.DerivativeTicker, period_ms: int) -> None:
        # Skip old rows, because an attempt that was replaced may still log its own, lower numbers.
        if state.number <= self.number and state.timestamp <= self.known_ns:
            return
        if state.number != self.number + 1:
            self._mark_gap()
        self.number = state.number
        self.known_ns = max(self.known_ns, state.timestamp)
        self._follow_settlements(state)
        self.rates.append(_rate_of(state, period_ms, state.funding_interval_seconds or self.seen_seconds))

    def advance(self, time_ns: int) -> int | None:
        """Forget the rates that were replaced by a time, and return the one that is valid then."""
        while len(self.rates) > 1 and self.rates[1].from_ns <= time_ns:
            del self.rates[0]
        if self.rates and self.rates[0].from_ns <= time_ns < min(self.rates[0].before_ns, self.known_ns):
            return self.rates[0].units
        return None

    def _follow_settlements(self, state: contract_pb2.DerivativeTicker) -> None:
        """Learn the interval when the next settlement is announced, unless the settlement was only moved."""
        if state.funding_time and state.funding_time != self.due_ns:
            hours = round(Fraction(state.funding_time - self.due_ns, HOUR_NS))
            is_regular = hours in _INTERVAL_HOURS and abs(state.timestamp - self.due_ns) <= _SETTLING_NS
            self.seen_seconds = hours * HOUR_SECONDS if is_regular else 0
            self.due_ns = state.funding_time

    def _mark_gap(self) -> None:
        if self.rates and self.rates[-1].before_ns:
            self.rates.append(_Rate(self.known_ns))


class SpreadFeed(msgspec.Struct, array_like=True):
    """Tracks the widest difference between the funding rates of two exchanges. A value's number is its second.

    While a market is missing, the spread of the others is only a lower bound. So its rise is certain, and its fall
    crosses no level.

    Attributes:
        second: the next second to evaluate; 0 before the first.
        first_ns: the time of the first rate.
        value: the last value that the matcher got.
        was_whole: no market was missing in the last evaluated second.
        late: the numbers of the first whole values after recent gaps.
        peak: the highest value from which the series has fallen without crossing, since a market went missing.
    """

    name: str
    markets: dict[str, _Market]
    second: int = 0
    first_ns: int = 0
    value: int | None = None
    was_whole: bool = False
    late: list[int] = msgspec.field(default_factory=list)
    peak: int | None = None

    @classmethod
    def new(cls, name: str) -> SpreadFeed:
        """Return the feed of a source, before any message."""
        return cls(name, {ticker: _Market() for ticker in source_tickers(name)})

    def on_message(self, matcher: Matcher, message: Any, offset: int) -> list[MatcherOutput]:
        """Take a logged derivative ticker or heartbeat of one of the markets. Other messages are ignored."""
        market = self.markets[message.ticker]
        if isinstance(message, market_pb2.Heartbeat):
            market.on_heartbeat(message)
        elif isinstance(message, contract_pb2.DerivativeTicker):
            market.on_state(message, spread_period_ms(self.name))
        held_ns = max(one.known_ns for one in self.markets.values()) - _HOLD_NS
        # A market that sends again is waited for, or one that is always a little slower could never return.
        awaited = (one for one in self.markets.values() if one.missing_ns < _AWAITED_NS or one.known_ns > held_ns)
        reached_ns = max(held_ns, min(one.known_ns for one in awaited))
        if reached_ns <= self.second * SECOND_NS:
            return []
        out: list[MatcherOutput] = []
        while self.second * SECOND_NS < reached_ns:
            out += self._evaluate_second(matcher, reached_ns, offset)
        return out + matcher.on_watermark(SourceWatermark(self.name, reached_ns, 0))

    def _evaluate_second(self, matcher: Matcher, reached_ns: int, offset: int) -> list[MatcherOutput]:
        second = self.second
        time_ns = second * SECOND_NS
        rates = {ticker: rate for ticker, one in self.markets.items() if (rate := one.advance(time_ns)) is not None}
        self.second = second + 1 if rates else self._next_second_with_rate(reached_ns)
        if rates and not self.first_ns:
            self.first_ns = time_ns
        spread = _widest_spread(rates)
        for ticker, market in self.markets.items():
            if ticker in rates:
                market.missing_ns = 0
            elif spread is not None:
                market.missing_ns += SECOND_NS
        is_whole = len(rates) == len(self.markets)
        if not is_whole:
            matcher.mark_missing(self.name, time_ns, self.second * SECOND_NS - 1)
        elif not self.was_whole and self.value is not None:
            self.late = [*self.late, second][-_LATE_MAX:]
        self.was_whole = is_whole
        # Feeds start one after another. A first value without the later ones would make their arrival a crossing.
        is_starting = self.value is None and time_ns < self.first_ns + _HOLD_NS
        if spread is None or (is_starting and not is_whole):
            return []
        self.value, is_crossing = self._next_value(spread)
        amount = 0 if is_crossing else RESTART_AMOUNT
        return matcher.on_tick(TickEvent(self.name, time_ns, second, self.value, _DECIMALS, amount, 0, offset))

    def _next_value(self, spread: int) -> tuple[int, bool]:
        """Return the series' next value, and whether the way to it crosses levels."""
        missing = [one.missing_ns for one in self.markets.values() if one.missing_ns]
        if self.value is None:
            return spread, True
        if min(missing, default=_GONE_NS) < _AWAITED_NS:
            return max(self.value, spread), True
        if min(missing, default=_GONE_NS) < _GONE_NS:
            self.peak = max(self.peak or 0, self.value)
            return spread, spread >= self.value
        peak = self.peak
        self.peak = None
        if peak is None or peak <= self.value or missing:
            return spread, True
        # All markets are back. A level below the peak has fired already, and a fall from the peak has not.
        return peak, False

    def _next_second_with_rate(self, reached_ns: int) -> int:
        """Skip the time in which no market has a rate, which after an outage is days."""
        time_ns = self.second * SECOND_NS
        starts = [rate.from_ns for one in self.markets.values() for rate in one.rates if rate.from_ns > time_ns]
        return -(-min([reached_ns, *starts]) // SECOND_NS)


def _rate_of(state: contract_pb2.DerivativeTicker, period_ms: int, interval_seconds: int) -> _Rate:
    """Return a state's rate for a period. It is never valid if the rate or its interval is unknown."""
    unknown = _Rate(state.timestamp)
    # Some exchanges' intervals are polled. One that ends before the next settlement is out of date.
    if not interval_seconds or state.funding_time - state.timestamp > interval_seconds * SECOND_NS + _SETTLING_NS:
        return unknown
    try:
        rate = Fraction(stored_number(state.funding_rate))
    except ValueError:
        return unknown
    units = round(rate * period_ms * 10**_DECIMALS / (interval_seconds * 1_000))
    if abs(units) > _UNITS_MAX:
        return unknown
    stale_ns = state.timestamp + _AGE_MAX_NS
    return _Rate(state.timestamp, min(stale_ns, state.funding_time or stale_ns), units)


def _widest_spread(rates: dict[str, int]) -> int | None:
    """Return the widest difference between the rates of two exchanges; None with fewer exchanges."""
    by_exchange: dict[str, list[int]] = {}
    for ticker, rate in rates.items():
        by_exchange.setdefault(ticker.rpartition(".")[2], []).append(rate)
    pairs = permutations(by_exchange.values(), 2)
    return max((max(higher) - min(lower) for higher, lower in pairs), default=None)
