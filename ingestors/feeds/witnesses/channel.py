"""A watched channel, and the evidence that it works."""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BestPrices
from ingestors.feeds.engine.values import SocketEvent
from ingestors.feeds.engine.witness import BestLevels, MuteChannelDetector
from ingestors.feeds.kinds.witnessed import WitnessedFeed

__all__ = ["ChannelEvidence", "WatchedChannel"]


@dataclass(frozen=True, slots=True)
class WatchedChannel:
    """A feed of quotes or of a book, and its subscription.

    Attributes:
        source: names the exchange and segment. Their feeds share requests.
        begins_empty: the exchange answers a subscription with no present state.
        deliver: passes an event to the feed, as its socket would.
        passed_ns: returns the wall time up to which all of the connection's messages have arrived.
        clock_lead_ns: returns by how much the wall clock is ahead of the exchange's at most.
        note: stores an annotation among the raw messages, so that parsing them again gives the same rows.
        after_reads: calls a function once the messages that wait in a batch or in the backlog have reached the feed.
    """

    listing: Listing
    kind: str
    feed: WitnessedFeed
    source: str
    prices: BestPrices | None
    begins_empty: bool
    deliver: Callable[[SocketEvent], None]
    resubscribe: Callable[[], None]
    passed_ns: Callable[[], int]
    clock_lead_ns: Callable[[], int]
    note: Callable[[Mapping[str, object]], None]
    after_reads: Callable[[Callable[[], None]], None] = operator.call


@dataclass(slots=True, eq=False)
class ChannelEvidence:
    """A channel and its evidence.

    Attributes:
        needs_witness: it has quotes, whose numbers would not show a loss.
        sibling: the market's other channel, if this process has it.
        newer_levels: for quotes, other best levels that the book has shown since their last message.
        levels: the feed's best levels at the last check.
        poll_ns: REST need not be asked before this time.
    """

    name: str
    channel: WatchedChannel
    watch: MuteChannelDetector
    ticker: str
    needs_witness: bool
    checked_ns: int
    sibling: ChannelEvidence | None = None
    heard: int | None = None
    compared_ns: int = 0
    traded_ns: int = 0
    is_doubted: bool = False
    newer_levels: BestLevels | None = None
    levels: BestLevels | None = None
    poll_ns: int = 0

    @property
    def is_steady(self) -> bool:
        """Whether nothing is undecided, so that a witness which agrees only extends the confirmed time."""
        return not (self.is_doubted or self.watch.is_mute or self.watch.is_suspected_mute)
