"""The formats that Bybit's REST, sockets and files share."""

from __future__ import annotations

from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.records import BookStep, SimulatedListing
from ingestors.simulation.trade_texts import order_id, sequence_of
from relay.model.periods import MILLISECOND_NS

__all__ = ["book_message", "trade_id"]


def trade_id(listing: SimulatedListing, number: int) -> str:
    """Return a UUID for a contract's trade, and for spot a number that rises in uneven steps."""
    return order_id(number, listing, role=0) if listing.settle else str(229 * 10**16 + sequence_of(number))


def book_message(depth: int, name: str, step: BookStep, update: int) -> bytes:
    """Return a snapshot or a delta of the market ``category/symbol``."""
    (bids, asks) = level_texts(step, '%s["%s","%s"]')
    symbol = name.partition("/")[2]
    time_ms = step.time_ns // MILLISECOND_NS
    head = f'"topic":"orderbook.{depth}.{symbol}","type":"{"snapshot" if step.is_snapshot else "delta"}","ts":{time_ms}'
    data = f'"s":"{symbol}","b":[{bids}],"a":[{asks}],"u":{update},"seq":{step.sequence}'
    return f'{{{head},"data":{{{data}}},"cts":{time_ms}}}'.encode()
