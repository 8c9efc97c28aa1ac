"""Captured traffic of OKX, also from before ``trades-all`` and ``seqId``."""

from __future__ import annotations

import re
from collections.abc import Iterable

import msgspec

from ingestors.engine.feeds.ordering import Latest
from ingestors.engine.feeds.values import FeedEvent
from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.okx.socket import OkxBooks, OkxQuotes, OkxTrades
from ingestors.exchanges.trade_parsing import head_text
from relay.protocol.contracts import AmountUnit, is_contract
from relay.protocol.scaled import parse_number

__all__ = ["CONNECTION"]

_AGGREGATED = re.compile(rb'"count":"(?!1")')


class _OldTrades(OkxTrades):
    channel = "trades"


class _AnyBooks(OkxBooks):
    needs_sequence = False


_CHANNELS = {
    "trades-all": ("tick", OkxTrades),
    "trades": ("tick", _OldTrades),
    "books": ("book", _AnyBooks),
    "bbo-tbt": ("quote", OkxQuotes),
}


class _Okx(CapturedConnection):
    sequencers = {"quote": Latest}  # noqa: RUF012 - the base class declares it

    def ticker_of(self, symbol: str) -> str:
        base, quote, *rest = symbol.split("-")
        settle = base if quote == "USD" else quote
        suffix = "" if not rest else f":{settle}" if rest == ["SWAP"] else f":{'-'.join([settle, *rest])}"
        return f"{base}/{quote}{suffix}.OKX"

    def needs_unit(self, ticker: str) -> bool:
        return is_contract(ticker)

    def on_answer(self, url: str, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:  # noqa: ARG002
        for one in msgspec.json.decode(text).get("data", ()) if "/public/instruments" in url else ():
            if one.get("ctVal") and one.get("instType") in ("SWAP", "FUTURES"):
                size = parse_number(one["ctVal"]) * parse_number(one.get("ctMult") or "1")
                self.units[self.ticker_of(one["instId"])] = AmountUnit(size, one["ctValCcy"] == "USD")
        return ()

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        if (found := _CHANNELS.get(head_text(text, b"channel"))) is None or head_text(text, b"event"):
            return ()
        if found[1] is _OldTrades and _AGGREGATED.search(text):
            raise ValueError("expected single trades, got aggregated ones; capture the channel trades-all")
        return self.parsed(*found, [head_text(text, b"instId")], text, received_ns)


CONNECTION = _Okx
