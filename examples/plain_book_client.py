"""Follows an order book without the SDK: ``python examples/plain_book_client.py TICKER COUNT ENDPOINT``.

It needs only pyzmq and the classes that protoc generates, and implements proto/spec/0032-order-books.md.
It ignores ``complete_from`` and ``complete_to``, so levels far from the price may be missing where snapshots are cut.
"""

from __future__ import annotations

import sys
import time
import uuid
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import accumulate, chain, islice

import zmq

from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.market_pb2 import Heartbeat

SILENCE_SECONDS = 3


@dataclass
class Book:
    """Amounts by price, and the last message that was applied."""

    last: BookUpdate
    bids: dict[Decimal, Decimal] = field(default_factory=dict)
    asks: dict[Decimal, Decimal] = field(default_factory=dict)
    is_valid: bool = False

    def apply(self, update: BookUpdate) -> None:
        """Apply one message, which may be a part of an update."""
        self.last = update
        if update.kind != BookUpdate.DELTA and update.part == 0:
            self.bids, self.asks, self.is_valid = {}, {}, update.kind == BookUpdate.SNAPSHOT
        sides = (self.bids, update.bid_prices, update.bid_amounts), (self.asks, update.ask_prices, update.ask_amounts)
        for levels, differences, amounts in sides:
            for units, amount in zip(accumulate(differences), amounts, strict=True):
                price = Decimal(units).scaleb(-update.price_decimals)
                if amount:
                    levels[price] = Decimal(amount).scaleb(-update.amount_decimals)
                else:
                    levels.pop(price, None)


def receive(socket: zmq.Socket[bytes], seconds: float) -> Iterator[tuple[str, BookUpdate | Heartbeat]]:
    """Yield topics and messages, until none has come for so many seconds."""
    while socket.poll(int(seconds * 1000)):
        topic, version, body = socket.recv_multipart()
        if version == b"\x01" and body[0] in (0x31, 0x1E):
            yield topic.decode(), (BookUpdate if body[0] == 0x31 else Heartbeat).FromString(body[1:])


def join(socket: zmq.Socket[bytes], ticker: str) -> tuple[Book, deque[tuple[str, BookUpdate]]]:
    """Ask for the current book until it comes. Return it, and the updates that came meanwhile."""
    kept: deque[tuple[str, BookUpdate]] = deque(maxlen=2_000)
    pause = 1
    while True:
        request, book, part = f"{ticker}|snapshot:book:{uuid.uuid4()}", Book(BookUpdate()), 0
        deadline = time.monotonic() + pause
        socket.subscribe(request)
        try:
            for topic, message in receive(socket, pause):
                if isinstance(message, BookUpdate) and topic == f"{ticker}|book":
                    kept.append((topic, message))
                elif isinstance(message, BookUpdate) and topic == request and message.part == part:
                    book.apply(message)
                    part += 1
                    if not message.more:
                        return book, kept
                if time.monotonic() > deadline:
                    break
        finally:
            socket.unsubscribe(request)
        pause = min(2 * pause, 16)


def follow(socket: zmq.Socket[bytes], ticker: str) -> Iterator[Book | None]:
    """Join, and yield the book after each update (None while there is none) until the stream breaks."""
    book, kept = join(socket, ticker)
    epoch, announced = book.last.stamp.publisher_epoch, 0
    yield book if book.is_valid else None
    for topic, message in chain(kept, receive(socket, SILENCE_SECONDS)):
        if isinstance(message, Heartbeat):
            # The previous heartbeat is a second old, so the update that it announced must have come.
            if message.epoch != epoch or message.state == Heartbeat.DOWN or announced > book.last.number:
                return
            announced = int(message.last_trade_id or 0)
        elif topic == f"{ticker}|book" and message.stamp.publisher_epoch == epoch:
            step = message.stamp.topic_sequence - book.last.stamp.topic_sequence
            if step > 1:
                return
            if step == 1:
                book.apply(message)
                if not message.more:
                    yield book if book.is_valid else None


def books(socket: zmq.Socket[bytes], ticker: str) -> Iterator[Book | None]:
    """Yield the book after each update, and None when it is unavailable. The book is changed in place."""
    socket.subscribe(f"{ticker}|book")
    socket.subscribe(f"{ticker}|state:book")
    while True:
        yield from follow(socket, ticker)
        yield None


def main(ticker: str = "BTC/USDT.BINANCE", count: str = "10", endpoint: str = "tcp://127.0.0.1:5558") -> None:
    """Print the best bid and ask after so many updates."""
    with zmq.Context() as context, context.socket(zmq.SUB) as socket:
        socket.linger = 0
        socket.connect(endpoint)
        for book in islice(books(socket, ticker), int(count)):
            print(f"{max(book.bids, default=None)} / {min(book.asks, default=None)}" if book else "no book")


if __name__ == "__main__":
    main(*sys.argv[1:])
