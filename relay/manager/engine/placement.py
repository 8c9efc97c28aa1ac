"""Which ingestor gets a feed: the one that has its market, or else the one with the least load. No I/O.

A market's feeds can be checked against each other only inside one process (decision 0085).
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, replace

from relay.manager.engine.model import Assignment
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import SECOND_NS

__all__ = ["LiveFeed", "Placement"]

_WEIGHTS = {BOOK.name: 4, QUOTE.name: 2}
"""The assumed relative load of a feed, by data kind. Other kinds count as 1."""
_NEXT_OFFER_NS = 2 * SECOND_NS
"""How long a feed waits for an ingestor to offer its next slot, since only a few are offered at a time."""


@dataclass(frozen=True, slots=True)
class LiveFeed:
    """A feed or shadow that needs a slot.

    Attributes:
        has_failed: the feed's last attempt failed. Its ingestor may be the cause, so any slot will do.
    """

    ticker: str
    kind: str
    is_shadow: bool = False
    has_failed: bool = False

    @property
    def weight(self) -> int:
        """The load that this feed adds to an ingestor."""
        return _WEIGHTS.get(self.kind, 1)


class Placement:
    """The feeds and shadows of each ingestor, by the names of their leases.

    Attributes:
        absent: the ingestors that have let a lease run out or are leaving, and have offered nothing since.
    """

    def __init__(self) -> None:
        self._placed: dict[str, tuple[LiveFeed, Assignment]] = {}
        self._markets: dict[str, set[str]] = {}
        self._loads: Counter[str] = Counter()
        self._counts: Counter[tuple[str, str]] = Counter()
        self._taken_ns: dict[str, dict[str, int]] = {}
        self.absent: set[str] = set()

    def add(self, name: str, feed: LiveFeed, slot: Assignment) -> None:
        """Record that a feed runs on a slot, under the lease ``name``."""
        self.remove(name)
        self._placed[name] = feed, slot
        self._markets.setdefault(feed.ticker, set()).add(name)
        self._loads[slot.ingestor_id] += feed.weight
        self._counts[slot.ingestor_id, slot.exchange] += 1

    def remove(self, name: str) -> None:
        """Remove the feed of a lease that has ended."""
        if name not in self._placed:
            return
        feed, slot = self._placed.pop(name)
        self._markets[feed.ticker].remove(name)
        if not self._markets[feed.ticker]:
            del self._markets[feed.ticker]
        self._loads -= Counter({slot.ingestor_id: feed.weight})
        self._counts -= Counter([(slot.ingestor_id, slot.exchange)])

    def promote(self, name: str, job_id: str) -> None:
        """Record that a shadow has taken over its feed."""
        feed, slot = self._placed[name]
        self.remove(name)
        self.add(job_id, replace(feed, is_shadow=False), slot)

    def on_taken(self, slot: Assignment, *, slot_count: int, now_ns: int) -> None:
        """Record that an offer was used.

        Its ingestor is expected to make another unless all ``slot_count`` slots are busy.
        """
        taken = self._taken_ns.setdefault(slot.exchange, {})
        taken[slot.ingestor_id] = now_ns
        if self._counts[slot.ingestor_id, slot.exchange] >= slot_count:
            del taken[slot.ingestor_id]

    def ingestors_about_to_offer(self, exchange: str, now_ns: int) -> list[str]:
        """Return the ingestors whose next offer is worth waiting for."""
        taken = self._taken_ns.get(exchange, {})
        recent = {name: at_ns for name, at_ns in taken.items() if 0 <= now_ns - at_ns < _NEXT_OFFER_NS}
        self._taken_ns[exchange] = recent
        return [name for name in recent if name not in self.absent]

    def feed_count(self, ingestor_id: str, exchange: str) -> int:
        """Return how many feeds and shadows of an exchange an ingestor has."""
        return self._counts[ingestor_id, exchange]

    def choose(self, feed: LiveFeed, ingestor_ids: list[str]) -> str:
        """Return the best ingestor for a feed; of equal ones, the first."""
        shares = Counter[str]()
        for name in self._markets.get(feed.ticker, ()):
            other, slot = self._placed[name]
            if feed.is_shadow or not other.is_shadow:
                shares[slot.ingestor_id] += other.weight
        return min(ingestor_ids, key=lambda one: (one in self.absent, -shares[one], self._loads[one]))
