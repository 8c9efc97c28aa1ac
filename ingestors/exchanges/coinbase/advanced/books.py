"""Coinbase Advanced Trade's channel ``level2``: full-depth books, with one sequence number per connection."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.coinbase.advanced.socket import CoinbaseAdvancedProtocol
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, SequenceNumber, excerpt, head_text
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Leave, LostCause

__all__ = ["CoinbaseAdvancedBookProtocol"]

_TIME_KEY = b'"event_time"'


class _Event(msgspec.Struct, gc=False):
    type: str
    product_id: str
    updates: msgspec.Raw


class _Message(msgspec.Struct):
    channel: str
    timestamp: str
    sequence_num: SequenceNumber
    events: list[_Event]


_MESSAGES = msgspec.json.Decoder(_Message)


class CoinbaseAdvancedBookProtocol(CoinbaseAdvancedProtocol):
    """Reads books. A sequence gap could affect any book, so it ends the connection before the next update applies."""

    _channel = "level2"

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        try:
            message = _MESSAGES.decode(data)
            if message.channel != "l2_data":
                return super().on_message(data, received_ns)
            changes = [
                change for event in message.events for change in self._parse_book_changes(message, event, received_ns)
            ]
        except (*UNREADABLE, *BAD) as error:
            return self._handle_undecoded_message(data, received_ns, error)
        return self._check_sequence(message.sequence_num, changes)

    def _check_sequence(self, number: int, events: Sequence[FeedEvent]) -> Sequence[FeedEvent]:
        expected = number if self._sequence is None else self._sequence + 1
        if number < expected:
            return ()
        self._sequence = number
        if number > expected:
            return (Leave(LostCause.SEQUENCE, f"{number - expected} messages are missing before sequence {number}"),)
        return events

    def _parse_book_changes(self, message: _Message, event: _Event, received_ns: int) -> list[BookChange]:
        levels = bytes(event.updates)
        is_snapshot = event.type == "snapshot"
        at = levels.rfind(_TIME_KEY)
        text = levels[at + len(_TIME_KEY) :].partition(b'"')[2].partition(b'"')[0].decode() if at >= 0 else ""
        # Some snapshots are dated 1970.
        text = text if text.startswith("2") else "" if is_snapshot else message.timestamp
        time_ns = self._times.ns(text) if text or not is_snapshot else 0
        scales = self._scales.get(event.product_id, {}).values()
        return [BookChange(scale.ticker, levels, None, time_ns, received_ns, is_snapshot) for scale in scales]

    def _handle_undecoded_message(self, data: bytes, received_ns: int, error: Exception) -> Sequence[FeedEvent]:
        if head_text(data, b"channel") != "l2_data":
            return super().on_message(data, received_ns)
        text = f"unreadable message: {error}; {excerpt(data)}"
        number = head_text(data, b"sequence_num")
        product = head_text(data, b"product_id")
        tickers = [scale.ticker for scale in self._scales.get(product, {}).values()] if product else [""]
        faults = [BadMessage(ticker, text) for ticker in tickers]
        return self._check_sequence(int(number), faults) if number.isascii() and number.isdigit() else faults
