"""One market's book as an exchange's sockets send it: its current position and its subscribers."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Sequence
from itertools import repeat
from typing import Protocol

from ingestors.simulation.records import BookStep, MarketSource
from ingestors.simulation.socket_values import Moment
from ingestors.simulation.trade_texts import number_writer

__all__ = ["BookSession", "BookStream", "advance_together", "applied", "best_texts", "level_texts"]

_STEPS_PER_ITERATION_MAX = 100


class BookSession(Protocol):
    """A connection that has subscribed to books or quotes."""

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:
        """Return the messages for a book update. ``stream.state`` already includes the update."""


class BookStream:
    """A book's stream. The position moves only while somebody is subscribed.

    Attributes:
        name: the exchange's symbol of the market.
        state: the whole book at ``position``.
    """

    def __init__(self, name: str, market: MarketSource) -> None:
        self.name = name
        self.market = market
        self.sessions: dict[BookSession, None] = {}
        self.position = 0
        self.state = BookStep(0, 0, 0, (0, 0), {}, {})

    def join(self, session: BookSession, *, now_ns: int) -> None:
        """Subscribe a session. The first subscriber moves the stream to the current book."""
        book = self.market.book
        if not self.sessions:
            self.position = book.position_at(now_ns)
            self.state = book.state(self.position)
        self.sessions[session] = None
        book.on_subscribed(self.position)

    def leave(self, session: BookSession) -> None:
        """Unsubscribe a session."""
        self.sessions.pop(session, None)

    def advance(self, now_ns: int) -> Iterator[BookStep]:
        """Yield the steps up to ``now_ns``, advancing the position past each."""
        book = self.market.book
        for position in range(
            self.position + 1, min(book.position_at(now_ns), self.position + _STEPS_PER_ITERATION_MAX) + 1
        ):
            step = book.step(position)
            self.position = position
            is_replaced = step.is_snapshot or step.decimals != self.state.decimals
            self.state = book.state(position) if is_replaced else applied(self.state, step)
            yield step

    def reach_ns(self, now_ns: int) -> int:
        """Return the time up to which one call of :meth:`advance` gets."""
        book = self.market.book
        last = self.position + _STEPS_PER_ITERATION_MAX
        return book.step(last).time_ns if book.position_at(now_ns) > last else now_ns


def advance_together(streams: Sequence[BookStream], now_ns: int) -> Iterator[tuple[BookStream, BookStep]]:
    """Yield the due steps of several books in the order of their times, as an exchange sends them."""
    reaches_ns = [stream.reach_ns(now_ns) for stream in streams]
    common_ns = min(reaches_ns, default=now_ns)
    # The book with the least reach takes all of its steps, so that the call advances even if its times step back.
    steps = (
        zip(repeat(stream), stream.advance(now_ns if reach_ns == common_ns else common_ns))
        for stream, reach_ns in zip(streams, reaches_ns, strict=True)
    )
    return heapq.merge(*steps, key=lambda pair: pair[1].time_ns)


def applied(book: BookStep, step: BookStep) -> BookStep:
    """Apply a delta to a book in place, and return the book with the delta's time and sequence."""
    for side, changes in ((book.bids, step.bids), (book.asks, step.asks)):
        side.update(changes)
        for price in [price for price, amount in changes.items() if not amount]:
            del side[price]
    return book._replace(time_ns=step.time_ns, sequence=step.sequence, previous=step.previous)


def level_texts(
    step: BookStep, form: str, places: tuple[int, int] = (0, 0), *, sides: Sequence[str] = ("", "")
) -> tuple[str, str]:
    """Format the bids and the asks, each joined by commas. ``form`` is a %-template of side, price and amount."""
    price, amount = (_number_formatter(*pair) for pair in zip(step.decimals, places, strict=True))
    bids, asks = (
        ",".join(form % (name, price(units), amount(size)) for units, size in levels.items())
        for name, levels in zip(sides, (step.bids, step.asks), strict=True)
    )
    return bids, asks


def best_texts(market: MarketSource, now_ns: int) -> tuple[str, str, str, str]:
    """Return the best bid's price and amount, and the best ask's, as REST shows them. An empty side is 0."""
    book = market.book.state(market.book.position_at(now_ns))
    price, amount = (_number_formatter(decimals, 0) for decimals in book.decimals)
    bid = max(book.bids, default=0)
    ask = min(book.asks, default=0)
    return price(bid), amount(book.bids.get(bid, 0)), price(ask), amount(book.asks.get(ask, 0))


def _number_formatter(decimals: int, places: int) -> Callable[[int], str]:
    return number_writer(decimals, places, is_shortest=places < 0)
