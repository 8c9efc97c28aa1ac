"""Kraken's channels ``book``, which has checksums and no sequence, and ``ticker`` for quotes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product

import msgspec

from ingestors.exchanges.kraken.socket import KrakenProtocol
from ingestors.exchanges.message_layout import LayoutNode, MessageLayout, constant_node, object_node
from ingestors.exchanges.quotes import make_quote
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, Scale, excerpt, head_text
from ingestors.feeds.engine.positions import PositionCounter
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Messages
from relay.model.books.levels import PriceLevels

__all__ = ["DEPTHS", "KrakenBookProtocol", "KrakenQuoteProtocol", "book_layout", "quote_layout"]

DEPTHS = (10, 25, 100, 500, 1_000)
_CHECKED_LEVELS = 10
_PRECISIONS = tuple(product(range(16), range(13)))
_PRECISIONS_BASE = 100
"""Lanes get both precisions as one number: that of prices times this, plus that of amounts."""


class _Book(msgspec.Struct, gc=False):
    symbol: str
    bids: msgspec.Raw
    asks: msgspec.Raw
    checksum: int | None
    timestamp: str = ""


class _BookMessage(msgspec.Struct):
    channel: str
    type: str
    data: list[_Book]


class _Ticker(msgspec.Struct, gc=False):
    symbol: str
    bid: msgspec.Raw
    bid_qty: msgspec.Raw
    ask: msgspec.Raw
    ask_qty: msgspec.Raw
    timestamp: str = ""


class _TickerMessage(msgspec.Struct):
    channel: str
    data: list[_Ticker]


_BOOKS = msgspec.json.Decoder(_BookMessage)
_TICKERS = msgspec.json.Decoder(_TickerMessage)


def book_layout(depth: int) -> MessageLayout:
    """Return a book's update for the lanes."""
    row = object_node(symbol="symbol", bids="bids", asks="asks", checksum="checksum", timestamp="iso_time")
    return MessageLayout("book", _update_node("book", row), depth=depth)


def quote_layout() -> MessageLayout:
    """Return a ticker's update for the lanes."""
    best = {"bid": "bid_price", "bid_qty": "bid_amount", "ask": "ask_price", "ask_qty": "ask_amount"}
    return MessageLayout("quote", _update_node("ticker", object_node(symbol="symbol", timestamp="iso_time", **best)))


def _update_node(channel: str, row: LayoutNode) -> LayoutNode:
    rows = LayoutNode("rows", children=(row,))
    return object_node(channel=constant_node(channel), type=constant_node("update"), data=rows)


class _BookChecksumVerifier:
    """Verifies one subscription's book checksums, which depend on the pair's price and amount precisions.

    The listed precisions can be wrong: the market list may be an hour old, and a price step may have fewer decimals
    than the precision. If they do not reproduce the first checksum, the precisions that do are used from then on.

    Args:
        proved: gets the precisions once they are proved, for the ticker's lane.
    """

    def __init__(self, scale: Scale, proved: dict[str, int]) -> None:
        proved.pop(scale.ticker, None)
        self._proved = proved
        self._ticker = scale.ticker
        self._precisions = (scale.price_decimals, scale.amount_decimals)
        self._is_proved = False

    def __call__(self, levels: PriceLevels, expected: int) -> bool:
        if levels.crc32(_CHECKED_LEVELS, *self._precisions) != expected:
            candidates = () if self._is_proved else _PRECISIONS
            found = next((one for one in candidates if levels.crc32(_CHECKED_LEVELS, *one) == expected), None)
            if found is None:
                return False
            self._precisions = found
        if not self._is_proved and any(levels.counts):
            self._is_proved = True
            self._proved[self._ticker] = self._precisions[0] * _PRECISIONS_BASE + self._precisions[1]
        return True


class _NonTradeChannelProtocol(KrakenProtocol):
    def _handle_undecoded_message(self, data: bytes, received_ns: int, error: Exception) -> Sequence[FeedEvent]:
        """Read a message that belongs to another channel or is malformed."""
        channel = head_text(data, b"channel")
        if channel != self._channel["channel"] or head_text(data, b"method"):
            return () if channel == "trade" else super().on_message(data, received_ns)
        symbol = head_text(data, b"symbol")
        if symbol and symbol not in self._scales:
            return ()
        return (BadMessage(symbol and self._scales[symbol].ticker, f"unreadable message: {error}; {excerpt(data)}"),)


class KrakenBookProtocol(_NonTradeChannelProtocol):
    """Reads books. Kraken does not remove the levels that leave the subscribed ``depth``, so they are cut here."""

    def __init__(self, depth: int = 100) -> None:
        super().__init__()
        self._channel = {"channel": "book", "depth": depth}
        self._depth = depth
        self._checksums: dict[str, _BookChecksumVerifier] = {}
        self.positions: dict[str, int] = {}

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            message = _BOOKS.decode(data)
            is_snapshot = message.type == "snapshot"
            changes = []
            for row in message.data:
                if (scale := self._scales.get(row.symbol)) is None:
                    continue
                if is_snapshot:
                    self._checksums[row.symbol] = _BookChecksumVerifier(scale, self.positions)
                time_ns = self._times.ns(row.timestamp) if row.timestamp or not is_snapshot else 0
                change = BookChange(scale.ticker, bytes(row.bids), bytes(row.asks), time_ns, received_ns, is_snapshot)
                change.depth = self._depth
                if row.checksum is not None:
                    change.verify = self._checksums.get(row.symbol)
                    change.checksum = row.checksum
                changes.append(change)
        except (*UNREADABLE, *BAD) as error:
            return self._handle_undecoded_message(data, received_ns, error)
        return changes


class KrakenQuoteProtocol(_NonTradeChannelProtocol):
    """Reads quotes from the ticker, which is sent whenever the best levels change.

    The ticker's timestamp is not the time of the change: it often repeats, and sometimes goes backwards. So quotes get
    their time of receipt.
    """

    def __init__(self) -> None:
        super().__init__()
        self._channel = {"channel": "ticker", "event_trigger": "bbo"}
        self._counter = PositionCounter()
        self.positions = self._counter.positions

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        events = []
        try:
            for row in _TICKERS.decode(data).data:
                if (scale := self._scales.get(row.symbol)) is not None:
                    bid = (bytes(row.bid), bytes(row.bid_qty))
                    ask = (bytes(row.ask), bytes(row.ask_qty))
                    # A market without orders has zeros, and the start of the epoch as its time.
                    has_time = row.timestamp and not row.timestamp.startswith("1970-01-01T00:00:00")
                    quote = make_quote(scale, bid, ask, time_ns=0, received_ns=received_ns)
                    quote.position = self._counter.take(scale.ticker, self._times.ns(row.timestamp) if has_time else 0)
                    events.append(Messages(scale.ticker, (quote,)))
        except (*UNREADABLE, *BAD) as error:
            return self._handle_undecoded_message(data, received_ns, error)
        return events
