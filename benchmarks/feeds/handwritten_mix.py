"""The real mix as Kraken and Coinbase Exchange send it, whose adapters have no declaration."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from benchmarks.feeds.book_exchange import Levels
from benchmarks.feeds.declared_mix import DeclaredMix, Reply
from benchmarks.feeds.real_mix import BEST, Message
from relay.model.books.levels import PriceLevels
from tests.support.feeds import lane_frames

__all__ = ["HandwrittenMix"]

_KINDS = {"trade": "tick", "ticker": "quote", "book": "book", "matches": "tick", "level2_batch": "book"}
_KRAKEN_DEPTH = 100
_DECIMALS = 2, 6
"""Those of the benchmark's listings."""


class HandwrittenMix(DeclaredMix):
    """Writes the messages. For Kraken's checksums, it keeps each market's book."""

    EXCHANGES = ("KRAKEN", "COINBASE")

    def __init__(self, exchange: str) -> None:
        self.exchange = exchange
        self.segment_name = ""
        self._dialect = exchange.lower()
        self._books: dict[int, PriceLevels] = {}

    @property
    def has_streamed_snapshots(self) -> bool:
        return True

    def played(self, messages: Sequence[Message]) -> Iterator[Message]:
        for message in messages:
            if message.kind == "quote" and self.exchange == "COINBASE":
                sides = {"b": [[BEST["b"], message.fields["B"]]], "a": [[BEST["a"], message.fields["A"]]]}
                yield message._replace(kind="book", fields=sides)
            else:
                yield message

    def text(self, message: Message, number: int, time_ns: int) -> bytes:
        fields = message.fields
        symbol = self.symbol(message.market)
        if message.kind == "tick":
            trade = number, fields["p"], fields["q"], "sell" if fields["m"] else "buy"
            return lane_frames.trades(self._dialect, [trade], time_ns // 1_000, symbol)
        if message.kind == "quote":
            sides = [[fields["b"], fields["B"]]], [[fields["a"], fields["A"]]]
            return lane_frames.levels("kraken ticker", number, *sides, time_ns // 1_000, symbol=symbol)
        return self._book_text(message.market, [fields["b"], fields["a"]], time_ns, is_snapshot=False)

    def snapshot(self, market: int, number: int, book: Levels, time_ns: int) -> bytes:  # noqa: ARG002 - no sequences
        depth = _KRAKEN_DEPTH if self.exchange == "KRAKEN" else None
        self._books[market] = PriceLevels(*_DECIMALS)
        return self._book_text(market, [side[:depth] for side in book], time_ns, is_snapshot=True)

    def reply(self, request: bytes, time_ns: int) -> Reply:  # noqa: ARG002 - the answers have no time
        asked = msgspec.json.decode(request)
        if asked.get("method") == "subscribe":
            channel = asked["params"]["channel"]
            symbols = asked["params"]["symbol"]
            answers = [{"method": "subscribe", "success": True, "result": {"symbol": one}} for one in symbols]
        elif asked.get("type") == "subscribe":
            channel = asked["channels"][0]
            symbols = asked["product_ids"]
            answers = [{"type": "subscriptions", "channels": [{"name": channel, "product_ids": symbols}]}]
        else:
            return Reply([])
        return Reply(list(map(msgspec.json.encode, answers)), _KINDS[channel], [int(one[1:5]) for one in symbols])

    def _book_text(self, market: int, sides: Sequence[object], time_ns: int, *, is_snapshot: bool) -> bytes:
        checksum = 0
        if self.exchange == "KRAKEN":
            book = self._books[market]
            book.apply_json(msgspec.json.encode(sides[0]), msgspec.json.encode(sides[1]), _KRAKEN_DEPTH)
            checksum = book.crc32(10, *_DECIMALS) or 0
        how = {"is_snapshot": is_snapshot, "symbol": self.symbol(market), "checksum": checksum}
        return lane_frames.levels(f"{self._dialect} book", 0, sides[0], sides[1], time_ns // 1_000, **how)
