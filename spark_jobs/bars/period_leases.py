"""The periods for which bars are made: those of the settings, and those that subscribers hold a lease on."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from relay.model.periods import WANTED_PERIODS_MAX

__all__ = ["TickerPeriods", "WantedPeriods"]


class TickerPeriods(NamedTuple):
    """Periods in seconds: those of every ticker, and further ones by ticker."""

    always: frozenset[int]
    leased: Mapping[str, frozenset[int]]

    def of(self, ticker: str) -> frozenset[int]:
        """Return the periods of a ticker."""
        return self.always.union(self.leased.get(ticker, ()))


class _PeriodLease(NamedTuple):
    periods: frozenset[int]
    until_s: float
    refused: int


class WantedPeriods:
    """Leases on periods, by ticker.

    Args:
        always: periods of every ticker, in seconds.
        clock: monotonic seconds.
        asked_max: the most leased periods for one ticker. If more are requested, those leased first are kept.
    """

    def __init__(
        self, always: Iterable[int], *, clock: Callable[[], float] = time.monotonic, asked_max: int = WANTED_PERIODS_MAX
    ) -> None:
        self._always = frozenset(always)
        self._clock = clock
        self._asked_max = asked_max
        self._leases: dict[str, _PeriodLease] = {}

    @property
    def refused_count(self) -> int:
        """How many periods are requested beyond the limit."""
        return sum(lease.refused for lease in self._leases.values())

    @property
    def has_subscribers(self) -> bool:
        """Whether any period is leased."""
        return any(lease.periods for lease in self._leases.values())

    def renew(self, ticker: str, periods: Iterable[int], *, lease_ms: int) -> None:
        """Replace a ticker's lease."""
        before = self._leases[ticker].periods if ticker in self._leases else frozenset()
        asked = sorted(dict.fromkeys(periods), key=lambda period: period not in before)
        granted = frozenset(asked[: self._asked_max])
        self._leases[ticker] = _PeriodLease(granted, self._clock() + lease_ms / 1000, len(asked) - len(granted))

    def current(self) -> TickerPeriods:
        """Drop expired leases and return the periods that are wanted."""
        now_s = self._clock()
        self._leases = {ticker: lease for ticker, lease in self._leases.items() if lease.until_s > now_s}
        return TickerPeriods(self._always, {ticker: lease.periods for ticker, lease in self._leases.items()})
