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

__all__ = ["PositionCounter", "Positioned", "is_same_across_connections"]

_SHARED_MIN = 2**40
_REMEMBERED = 128


def is_same_across_connections(position: int) -> bool:
    """Return whether other connections give the same quote this position."""
    return position >= _SHARED_MIN


class PositionCounter:
    """The positions of one market on one connection."""

    def __init__(self) -> None:
        self._first_ns: int | None = None
        self._position = 0

    def take(self, timestamp_ns: int) -> int:
        """Return the position of the next quote."""
        if self._first_ns is None:
            self._first_ns = timestamp_ns
        self._position = max(self._position + 1, timestamp_ns if timestamp_ns > self._first_ns else 0)
        return self._position


class Positioned:
    """Orders quotes by position. Positions rise on each connection, so changes are dropped only during an overlap."""

    def __init__(self) -> None:
        self._position = 0
        self._recent: deque[tuple[tuple[int, ...], int]] = deque(maxlen=_REMEMBERED)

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
        self._recent.append((levels, message.received_at))
        return (message,)

    def _is_repeat(self, quote: Quote, levels: tuple[int, ...]) -> bool:
        """Return whether a quote is a duplicate, by its levels: the connections may not agree on positions yet."""
        if not self._recent:
            return False
        is_forgotten = len(self._recent) == _REMEMBERED and quote.received_at < self._recent[0][1]
        # Measure a remembered quote's age from when it was replaced, not from when it arrived, because a new
        # connection's first quote may have been unchanged for a long time.
        replaced = pairwise(self._recent)
        return is_forgotten or any(
            one == levels and quote.received_at - until_ns < STALE_NS for (one, _), (_, until_ns) in replaced
        )


def _levels(quote: Quote) -> tuple[int, ...]:
    decimals = quote.price_decimals, quote.amount_decimals
    return quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount, *decimals
