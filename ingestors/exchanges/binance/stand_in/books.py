"""Formats books and quotes as Binance does."""

from __future__ import annotations

from ingestors.exchanges.binance.stand_in.payloads import PLACES
from ingestors.simulation.books.stream import BookStream, level_texts
from ingestors.simulation.records import BookStep
from ingestors.simulation.trade_texts import number_writer

__all__ = ["BOOK_STREAMS", "book_event", "depth_answer"]

BOOK_STREAMS = ("depth@100ms", "bookTicker")
_LEVEL = '%s["%s","%s"]'


def depth_answer(book: BookStep) -> bytes:
    """Return the body of ``/api/v3/depth``."""
    bids, asks = level_texts(book, _LEVEL, (PLACES, PLACES))
    return f'{{"lastUpdateId":{book.sequence},"bids":[{bids}],"asks":[{asks}]}}'.encode()


def book_event(kind: str, stream: BookStream, step: BookStep, *, unit_ns: int) -> str:
    """Return a book step as an event of one of :data:`BOOK_STREAMS`; empty if that stream sends none for it."""
    if kind.startswith("depth"):
        if step.is_snapshot:
            return ""
        bids, asks = level_texts(step.best(), _LEVEL, (PLACES, PLACES))
        head = f'"e":"depthUpdate","E":{step.time_ns // unit_ns},"s":"{stream.name}"'
        return f'{{{head},"U":{step.previous + 1},"u":{step.sequence},"b":[{bids}],"a":[{asks}]}}'
    book = stream.state
    price, amount = (number_writer(decimals, PLACES) for decimals in book.decimals)
    bid = max(book.bids, default=0)
    ask = min(book.asks, default=0)
    bids = f'"b":"{price(bid)}","B":"{amount(book.bids.get(bid, 0))}"'
    return (
        f'{{"u":{step.sequence},"s":"{stream.name}",{bids},"a":"{price(ask)}","A":"{amount(book.asks.get(ask, 0))}"}}'
    )
