"""Coinbase Exchange's channel ``level2_batch``: the whole book, without a sequence or a checksum."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.message_layout import MessageLayout, constant_node, object_node
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, excerpt, head_text
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, LatestTrade, Trades

__all__ = ["BOOK_LAYOUT", "CoinbaseBookProtocol"]

BOOK_LAYOUT = MessageLayout(
    "book", object_node(type=constant_node("l2update"), product_id="symbol", changes="changes", time="iso_time")
)
"""An update, for the lanes."""


class _Snapshot(msgspec.Struct, tag="snapshot", gc=False):
    product_id: str
    bids: msgspec.Raw
    asks: msgspec.Raw
    time: str = ""


class _Update(msgspec.Struct, tag="l2update", gc=False):
    product_id: str
    changes: msgspec.Raw
    time: str


_BOOKS: msgspec.json.Decoder[_Snapshot | _Update] = msgspec.json.Decoder(_Snapshot | _Update)


class CoinbaseBookProtocol(CoinbaseProtocol):
    """Reads books. Coinbase guarantees delivery, so only a broken connection or a crossed book reveals a loss."""

    _channel = "level2_batch"
    _confirming = ("level2_batch", "level2_50", "level2")

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            message = _BOOKS.decode(data)
            if (scale := self._scales.get(message.product_id)) is None:
                return ()
            if isinstance(message, _Update):
                time_ns = self._times.ns(message.time)
                return (BookChange(scale.ticker, bytes(message.changes), None, time_ns, received_ns),)
            time_ns = self._times.ns(message.time) if message.time else 0
        except (*UNREADABLE, *BAD) as error:
            return self._handle_undecoded_message(data, received_ns, error)
        bids = bytes(message.bids)
        asks = bytes(message.asks)
        return (BookChange(scale.ticker, bids, asks, time_ns, received_ns, is_snapshot=True),)

    def _handle_undecoded_message(self, data: bytes, received_ns: int, error: Exception) -> Sequence[FeedEvent]:
        kind = head_text(data, b"type")
        product = head_text(data, b"product_id")
        if kind in ("heartbeat", "match", "last_match", "ticker"):
            return ()
        if kind not in ("snapshot", "l2update"):
            return [one for one in super().on_message(data, received_ns) if not isinstance(one, Trades | LatestTrade)]
        if product and product not in self._scales:
            return ()
        return (BadMessage(product and self._scales[product].ticker, f"unreadable message: {error}; {excerpt(data)}"),)
