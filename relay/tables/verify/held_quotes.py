"""Finds quotes without an exchange time that the exchange held back, by their market's book. No I/O.

A feed measures the delay of such quotes with pings, and an exchange can answer those while its data waits.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, union
from relay.protocol.deadlines import SKEW_NS, STALE_NS
from relay.tables.verify.quote_tolerances import UPDATE_SPAN_NS

__all__ = ["HeldQuoteFinder", "OvertakenQuoteFinder"]

_SILENCE_NS = SECOND_NS
"""Quotes that never paused for this long were on time, and only the book's own connection was late."""
_KEPT_NS = MINUTE_NS
"""How long a delay of the book waits for the quotes of its time, and they for it."""


class OvertakenQuoteFinder:
    """Finds quotes that waited while their book did not. The two channels must share their sequence numbers."""

    def __init__(self) -> None:
        self._sequences = np.empty(0, np.int64)
        self._received_ns = np.empty(0, np.int64)
        self._last_number = 0

    def add(self, quotes: Any, updates: Any) -> list[Range]:
        """Return the time from each late quote's change to its receipt. Takes one market's rows of consecutive times.

        Args:
            quotes, updates: records with ``number``, ``sequence``, ``time_ns`` and ``received_ns``, ascending.
        """
        sequences = np.concatenate([self._sequences, updates["sequence"]])
        received_ns = np.concatenate([self._received_ns, updates["received_ns"]])
        # A run's first quote is the present state, however old that is.
        is_change = np.diff(quotes["number"], prepend=self._last_number) == 1
        changes = quotes[is_change & (quotes["time_ns"] == quotes["received_ns"]) & (quotes["sequence"] > 0)]
        if len(quotes):
            self._last_number = int(quotes["number"][-1])
        is_kept = received_ns >= received_ns.max(initial=0) - _KEPT_NS
        self._sequences = sequences[is_kept]
        self._received_ns = received_ns[is_kept]
        places = np.maximum.accumulate(sequences).searchsorted(changes["sequence"])
        has_update = places < len(sequences)
        shown_ns = received_ns[places[has_update]]
        arrived_ns = changes["received_ns"][has_update]
        waits = RangeArray(shown_ns - UPDATE_SPAN_NS, arrived_ns + SKEW_NS)
        return list(waits[arrived_ns - shown_ns >= STALE_NS].united())


class HeldQuoteFinder:
    """Finds quotes that waited together with their book. Takes one market's rows of consecutive times."""

    def __init__(self) -> None:
        self._received_ns = np.empty(0, np.int64)
        self._delays: list[Range] = []
        self._bursts: list[Range] = []
        self._last_transit_ns: int | None = None

    def add(self, quotes: Any, updates: Any) -> list[Range]:
        """Return when the book's updates waited, if the quotes paused meanwhile and then arrived with them.

        Args:
            quotes, updates: records with ``time_ns`` and ``received_ns``, ascending.
        """
        undated_ns = quotes["received_ns"][quotes["time_ns"] == quotes["received_ns"]]
        received_ns = np.concatenate([self._received_ns, undated_ns])
        if not len(received_ns):
            return []
        new = self._delays_of(updates)
        delays = union([*self._delays, *new])
        # Each burst is judged by itself too, because the quotes' connection may have ended before the last one.
        bursts = [*self._bursts, *new]
        held = {delay for delay in [*delays, *bursts] if _have_waited(received_ns, delay)}
        since_ns = received_ns[-1] - _KEPT_NS
        # The quote before that time stays too, because a silence begins at it.
        self._received_ns = received_ns[max(0, received_ns.searchsorted(since_ns) - 1) :].copy()
        self._delays = [delay for delay in delays if delay.end_ns > since_ns and delay not in held]
        self._bursts = [burst for burst in bursts if burst.end_ns > since_ns and burst not in held]
        return union(Range(delay.start_ns, delay.end_ns + SKEW_NS) for delay in held)

    def _delays_of(self, updates: Any) -> list[Range]:
        """Return from when until when each burst of late updates waited, by the clock of receipt."""
        if not len(updates):
            return []
        transits_ns = updates["received_ns"] - updates["time_ns"]
        shortest_ns = int(transits_ns.min())
        # Older transits are forgotten, so that a step of the clock does not make all later updates late.
        usual_ns = shortest_ns if self._last_transit_ns is None else min(shortest_ns, self._last_transit_ns)
        self._last_transit_ns = shortest_ns
        late = updates[transits_ns - usual_ns >= STALE_NS]
        if not len(late):
            return []
        bursts = np.split(late, np.flatnonzero(np.diff(late["received_ns"]) >= _SILENCE_NS) + 1)
        waits = (RangeArray(burst["time_ns"] + usual_ns, burst["received_ns"]) for burst in bursts)
        return [delay for of_burst in waits for delay in of_burst.united()]


def _have_waited(received_ns: Any, delay: Range) -> bool:
    """Return whether quotes paused during a delay of the book, and one arrived at about its end."""
    first, last = received_ns.searchsorted([delay.end_ns - SKEW_NS, delay.end_ns + SKEW_NS])
    if first == last:
        return False
    during_ns = received_ns[received_ns.searchsorted(delay.start_ns) : first + 1]
    return bool(np.diff(during_ns, prepend=delay.start_ns).max() >= _SILENCE_NS)
