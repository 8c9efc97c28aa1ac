"""Orders quotes that have no sequence, and a timestamp that may stay or step back, such as Kraken's (decision 0091).

They keep the order of their connection. Their position serves only to find them on another connection: it is the
highest timestamp so far, plus the count of quotes since. So two connections agree on it once both have seen the
timestamp rise. Until then it counts from 1.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import pairwise

from relay.protocol.deadlines import STALE_NS
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["PositionCounter", "Positioned", "QuoteLevels", "is_same_across_connections"]

QuoteLevels = tuple[tuple[int, int, int, int], tuple[int, int]]
"""The bid's price and amount and the ask's, and the decimals of prices and of amounts."""
_SHARED_MIN = 2**40
_REMEMBERED = 128
"""So many quotes are always remembered, and more while a connection that is not stale may still repeat them."""
_REMEMBERED_MAX = 4_096


def is_same_across_connections(position: int) -> bool:
    """Return whether other connections give the same quote this position."""
    return position >= _SHARED_MIN


class PositionCounter:
    """Counts the quotes of one connection.

    Attributes:
        positions: each ticker's last one. Lanes advance those that are the same across connections.
    """

    def __init__(self) -> None:
        self._first_ns: dict[str, int] = {}
        self.positions: dict[str, int] = {}

    def take(self, ticker: str, timestamp_ns: int) -> int:
        """Return the position of a ticker's next quote."""
        has_risen = timestamp_ns > self._first_ns.setdefault(ticker, timestamp_ns)
        position = max(self.positions.get(ticker, 0) + 1, timestamp_ns if has_risen else 0)
        self.positions[ticker] = position
        return position


class Positioned:
    """Orders quotes by position. Positions rise on each connection, so changes are dropped only during an overlap."""

    def __init__(self) -> None:
        self._position = 0
        self._recent: deque[tuple[QuoteLevels, int]] = deque(maxlen=_REMEMBERED_MAX)

    @property
    def last(self) -> tuple[int, QuoteLevels] | None:
        """The last quote's position and levels. A quote with a higher position and other levels is new."""
        return (self._position, self._recent[-1][0]) if self._recent else None

    def follow(self, position: int, recent: Sequence[tuple[QuoteLevels, int]]) -> None:
        """Account for the quotes that a lane has taken, given the levels and times of receipt of the last ones."""
        self._position = position
        self._remember(recent)

    def take(self, message: Quote) -> Sequence[Quote]:
        levels = _levels(message)
        if self._recent and levels == self._recent[-1][0]:
            if not is_same_across_connections(message.position):
                # A new connection has caught up with the old one, so adopt its positions.
                self._position = message.position
            return ()
        if message.position <= self._position and self._is_repeat(message, levels):
            return ()
        self._position = message.position
        self._remember([(levels, message.received_at)])
        return (message,)

    def _remember(self, quotes: Sequence[tuple[QuoteLevels, int]]) -> None:
        recent = self._recent
        recent.extend(quotes)
        while len(recent) > _REMEMBERED and recent[-1][1] - recent[1][1] >= STALE_NS:
            recent.popleft()

    def _is_repeat(self, quote: Quote, levels: QuoteLevels) -> bool:
        """Return whether a quote is a duplicate, by its levels: the connections may not agree on positions yet."""
        if not self._recent:
            return False
        is_forgotten = len(self._recent) >= _REMEMBERED and quote.received_at < self._recent[0][1]
        # Measure a remembered quote's age from when it was replaced, not from when it arrived, because a new
        # connection's first quote may have been unchanged for a long time.
        replaced = pairwise(reversed(self._recent))
        return is_forgotten or any(
            one == levels and quote.received_at - until_ns < STALE_NS for (_, until_ns), (one, _) in replaced
        )


def _levels(quote: Quote) -> QuoteLevels:
    decimals = quote.price_decimals, quote.amount_decimals
    return (quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount), decimals
