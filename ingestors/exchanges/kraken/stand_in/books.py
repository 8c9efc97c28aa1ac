"""Formats books and quotes as Kraken does."""

from __future__ import annotations

import zlib

from ingestors.simulation.books.stream import BookStream, level_texts
from ingestors.simulation.records import BookStep
from ingestors.simulation.trade_texts import iso_microseconds, number_writer

__all__ = ["BookView", "ticker_message"]

_STAMP_NS = 150_000_000
_STEP_BACK_NS = 3_900_000_000
_STEP_BACK_EVERY = 50
_LOT_PLACES = 8
_LEVEL = '%s{"price":%s,"qty":%s}'


class BookView:
    """One subscription's view of a book. Levels that enter its depth are sent; those that leave it are not deleted."""

    def __init__(self, depth: int) -> None:
        self._depth = depth
        self._shown: BookStep | None = None

    def messages(self, stream: BookStream, step: BookStep | None = None) -> list[bytes]:
        """Return the snapshot, or the update for a step if it concerns this depth."""
        whole = stream.state
        before = self._shown
        view = self._shown = whole.best(self._depth)
        if step is None or step.is_snapshot or before is None or before.decimals != view.decimals:
            return [_encode_book_message(stream.name, "snapshot", view, view)]
        bids, asks = (
            {price: 0 for price in old if price not in exists}
            | {price: sent.get(price, amount) for price, amount in new.items() if price not in old or price in sent}
            for old, new, exists, sent in (
                (before.bids, view.bids, whole.bids, step.bids),
                (before.asks, view.asks, whole.asks, step.asks),
            )
        )
        return (
            [_encode_book_message(stream.name, "update", view._replace(bids=bids, asks=asks), view)]
            if bids or asks
            else []
        )


def ticker_message(stream: BookStream, kind: str) -> bytes:
    """Return the ticker with the book's best levels. Its timestamp often repeats, and sometimes goes backwards."""
    book = stream.state
    steps = book.time_ns // _STAMP_NS
    stamp_ns = steps * _STAMP_NS - (_STEP_BACK_NS if steps % _STEP_BACK_EVERY == 0 else 0)
    price = number_writer(book.decimals[0])
    amount = number_writer(book.decimals[1], _LOT_PLACES)
    bid = max(book.bids, default=0)
    ask = min(book.asks, default=0)
    row = (
        f'"symbol":"{stream.name}","bid":{price(bid)},"bid_qty":{amount(book.bids.get(bid, 0))},'
        f'"ask":{price(ask)},"ask_qty":{amount(book.asks.get(ask, 0))},"timestamp":"{iso_microseconds(stamp_ns)}"'
    )
    return f'{{"channel":"ticker","type":"{kind}","data":[{{{row}}}]}}'.encode()


def _encode_book_message(name: str, kind: str, sent: BookStep, view: BookStep) -> bytes:
    bids, asks = level_texts(sent, _LEVEL, (0, _LOT_PLACES))
    lots = 10 ** max(0, _LOT_PLACES - view.decimals[1])
    checked = [*list(view.asks.items())[:10], *list(view.bids.items())[:10]]
    checksum = zlib.crc32("".join(f"{price}{amount * lots}" for price, amount in checked).encode())
    tail = f'"checksum":{checksum},"timestamp":"{iso_microseconds(view.time_ns)}"'
    row = f'"symbol":"{name}","bids":[{bids}],"asks":[{asks}],{tail}'
    return f'{{"channel":"book","type":"{kind}","data":[{{{row}}}]}}'.encode()
