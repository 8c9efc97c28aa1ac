"""The rate limits that a test can set, and a token bucket. The caller passes the time."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from ingestors.released import add_aliases
from relay.model.periods import SECOND_NS

__all__ = ["CallBucket", "Limits", "SlidingWindow"]


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits of the simulated exchanges.

    Attributes:
        binance_weight_per_minute: REQUEST_WEIGHT of exchangeInfo.
        binance_refusals_max: refused calls in a minute before the address is banned.
        kraken_per_second, kraken_burst: public calls for each pair.
        coinbase_per_second, coinbase_burst: public calls, both Coinbase interfaces.
        other_factor: multiplies the documented limits of the other exchanges.
    """

    binance_weight_per_minute: int = 6_000
    binance_refusals_max: int = 20
    binance_ban_seconds: int = 120
    kraken_per_second: int = 1
    kraken_burst: int = 5
    coinbase_per_second: int = 10
    coinbase_burst: int = 15
    other_factor: int = 1


class CallBucket:
    """A token bucket that limits calls per second and allows a burst."""

    def __init__(self, *, per_second: int, burst: int) -> None:
        self._per_second = per_second
        self._full_ns = burst * SECOND_NS
        self._level_ns = self._full_ns
        self._seen_ns = 0

    def take(self, *, wall_ns: int) -> bool:
        """Take one token if there is one."""
        elapsed_ns = max(wall_ns - self._seen_ns, 0)
        self._seen_ns = wall_ns
        self._level_ns = min(self._level_ns + elapsed_ns * self._per_second, self._full_ns)
        if self._level_ns < SECOND_NS:
            return False
        self._level_ns -= SECOND_NS
        return True


class SlidingWindow:
    """Limits the weight used within a sliding window of time."""

    def __init__(self, *, weight_max: int, seconds: int) -> None:
        self._weight_max = weight_max
        self._length_ns = seconds * SECOND_NS
        self._spent: deque[tuple[int, int]] = deque()
        self._used = 0

    def take(self, weight: int, *, wall_ns: int) -> bool:
        """Add a call's weight if it fits within the limit, and return whether it did."""
        while self._spent and not 0 <= wall_ns - self._spent[0][0] < self._length_ns:
            self._used -= self._spent.popleft()[1]
        if self._used + weight > self._weight_max:
            return False
        self.add(weight, wall_ns=wall_ns)
        return True

    def add(self, weight: int, *, wall_ns: int) -> None:
        """Add weight without checking the limit, as for weight that depends on the response."""
        self._spent.append((wall_ns, weight))
        self._used += weight


add_aliases(globals())
