"""Captured traffic of OKX, including captures from before it introduced ``trades-all`` and ``seqId``."""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable, Sequence
from functools import cached_property
from itertools import zip_longest

import msgspec

from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.okx.derivatives import OkxDerivatives, OkxLiquidations
from ingestors.exchanges.okx.socket import OkxBooks, OkxMessage, OkxProtocol, OkxQuotes, OkxTrades
from ingestors.exchanges.trade_parsing import Scale, head_text
from ingestors.feeds.engine.ordering import DistinctEvents, Latest, Merged
from ingestors.feeds.engine.values import BookChange, FeedEvent
from relay.model.books.levels import PriceLevels
from relay.model.contracts import AmountUnit, is_contract
from relay.model.scaled import from_scaled, parse_number, plain_text

__all__ = ["CONNECTION"]

_AGGREGATED = re.compile(rb'"count":"(?!1")')
_CONTRACTS = re.compile(rb'"instId"\s*:\s*"(\w+-\w+-(?:SWAP|\d{6}))"')


class _OldTrades(OkxTrades):
    channel = "trades"


class _ChecksumRow(msgspec.Struct):
    checksum: int = 0


_CHECKSUM_ROWS = msgspec.json.Decoder(list[_ChecksumRow])


class _CapturedBooks(OkxBooks):
    """Reads books with or without ``seqId``. Without it, checksums detect lost updates and times detect late ones."""

    needs_sequence = False

    @cached_property
    def _newest_ns(self) -> dict[str, int]:
        return {}

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        changes = super()._events(scale, message, received_ns)
        for change, row in zip(changes, _CHECKSUM_ROWS.decode(message.data), strict=True):
            if isinstance(change, BookChange) and change.sequence is None:
                change.verify = _checksum_matches
                change.checksum = row.checksum
                if not change.is_snapshot and change.time_ns < self._newest_ns.get(change.ticker, 0):
                    raise ValueError("expected updates in the order of their times")
                self._newest_ns[change.ticker] = change.time_ns
        return changes


def _checksum_matches(levels: PriceLevels, checksum: int) -> bool:
    """Check the checksum: the signed CRC-32 of the best 25 bids and asks, alternating and without trailing zeros."""
    pairs = zip_longest(levels.side(False, 0, 25), levels.side(True, 0, 25))
    numbers = (
        one for pair in pairs for level in filter(None, pair) for one in map(from_scaled, level, levels.decimals)
    )
    return zlib.crc32(":".join(map(plain_text, numbers)).encode()) == checksum % 2**32


_CHANNELS = {
    "trades-all": ("tick", OkxTrades),
    "trades": ("tick", _OldTrades),
    "books": ("book", _CapturedBooks),
    "bbo-tbt": ("quote", OkxQuotes),
}
_CONTRACT_CHANNELS: dict[str, tuple[str, type[OkxProtocol]]] = {
    **dict.fromkeys(("mark-price", "index-tickers", "open-interest", "funding-rate"), ("derivative", OkxDerivatives)),
    "liquidation-orders": ("liquidation", OkxLiquidations),
}


class _OkxCapturedConnection(CapturedConnection):
    sequencers = {"quote": Latest, "derivative": Merged, "liquidation": DistinctEvents}  # noqa: RUF012 - the base class declares it

    def ticker_of(self, symbol: str) -> str:
        base, quote, *rest = symbol.split("-")
        settle = base if quote == "USD" else quote
        suffix = "" if not rest else f":{settle}" if rest == ["SWAP"] else f":{'-'.join([settle, *rest])}"
        return f"{base}/{quote}{suffix}.OKX"

    def needs_unit(self, ticker: str) -> bool:
        return is_contract(ticker)

    def on_answer(self, url: str, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:  # noqa: ARG002
        if "/public/instruments" in url:
            for one in msgspec.json.decode(text).get("data", ()):
                if one.get("ctVal") and one.get("instType") in ("SWAP", "FUTURES"):
                    size = parse_number(one["ctVal"]) * parse_number(one.get("ctMult") or "1")
                    self.units[self.ticker_of(one["instId"])] = AmountUnit(size, one["ctValCcy"] == "USD")
        return ()

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        if head_text(text, b"event"):
            return ()
        channel = head_text(text, b"channel")
        # Funding messages in old captures have no time, and are skipped.
        if channel in _CONTRACT_CHANNELS and b'"ts"' in text:
            kind, protocol = _CONTRACT_CHANNELS[channel]
            return self.parsed(kind, protocol, [name.decode() for name in _CONTRACTS.findall(text)], text, received_ns)
        if (found := _CHANNELS.get(channel)) is None:
            return ()
        if found[1] is _OldTrades and _AGGREGATED.search(text):
            raise ValueError("expected single trades, got aggregated ones; capture the channel trades-all")
        return self.parsed(*found, [head_text(text, b"instId")], text, received_ns)


CONNECTION = _OkxCapturedConnection
