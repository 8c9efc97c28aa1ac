"""OKX's mark and index price, funding, open interest and liquidations."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.exchanges.okx.socket import OkxMessage, OkxProtocol
from ingestors.exchanges.trade_parsing import Scale, ticks_ns
from ingestors.feeds.engine.values import FeedEvent, Messages, Subscribed

__all__ = ["OkxDerivatives", "OkxLiquidations"]

_INDEX = "index-tickers"


class _State(msgspec.Struct, gc=False, rename="camel"):
    ts: int
    mark_px: str | None = None
    idx_px: str | None = None
    oi: str | None = None
    funding_rate: str | None = None
    funding_time: str = ""
    next_funding_time: str = ""


class _Detail(msgspec.Struct, gc=False, rename="camel"):
    bk_px: str
    sz: str
    side: str
    ts: int


class _Orders(msgspec.Struct, gc=False, rename="camel"):
    inst_id: str
    details: list[_Detail]


_STATES = msgspec.json.Decoder(list[_State], strict=False)
_ORDERS = msgspec.json.Decoder(list[_Orders], strict=False)


def _index_symbol(listing: Listing) -> str:
    """Return a contract's index. Without a market list it is derived: ``BTC-USD_UM-SWAP`` gives ``BTC-USD``."""
    return listing.index_symbol or "-".join(listing.socket_symbol.split("-")[:2]).partition("_")[0]


def _instrument_type(symbol: str) -> str:
    return "SWAP" if symbol.endswith("-SWAP") else "FUTURES"


class OkxDerivatives(OkxProtocol):
    """Merges the channels of mark price, index price, open interest and funding.

    ``fundingTime`` is the next settlement, and ``nextFundingTime`` the one after it.
    """

    channel = "mark-price"

    def __init__(self) -> None:
        super().__init__()
        self._listings: dict[str, Listing] = {}

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        self._listings.update((listing.socket_symbol, listing) for listing in listings)
        return super().subscribe(listings)

    def _arguments(self, symbol: str) -> list[dict[str, str]]:
        if (listing := self._listings.get(symbol)) is None:
            return []
        channels = [self.channel, "open-interest"]
        if _instrument_type(symbol) == "SWAP" or listing.has_dated_funding:
            channels.append("funding-rate")
        arguments = [{"channel": channel, "instId": symbol} for channel in channels]
        # Contracts share an index, so it stays subscribed until its last contract is unsubscribed.
        if symbol in self._scales or not self._symbols_of(_index_symbol(listing)):
            arguments.append({"channel": _INDEX, "instId": _index_symbol(listing)})
        return arguments

    def _symbols_of(self, name: str) -> list[str]:
        """Return the subscribed markets that have this name or this index."""
        return [one for one in self._scales if name in (one, _index_symbol(self._listings[one]))]

    def _on_data(self, channel: str, symbol: str, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        symbols = self._symbols_of(symbol) if channel == _INDEX else [symbol]
        if channel not in (_INDEX, self.channel, "open-interest", "funding-rate"):
            return ()
        scales = filter(None, map(self._scales.get, symbols))
        return [event for scale in scales for event in self._events(scale, message, received_ns)]

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        changes = []
        for row in _STATES.decode(message.data):
            coming_ns, later_ns = (
                ticks_ns(int(text)) if text else None for text in (row.funding_time, row.next_funding_time)
            )
            changes.append(
                make_derivative(
                    scale.ticker,
                    time_ns=ticks_ns(row.ts),
                    received_ns=received_ns,
                    mark_price=row.mark_px,
                    index_price=row.idx_px,
                    open_interest=row.oi,
                    funding_rate=row.funding_rate,
                    funding_time_ns=coming_ns,
                    funding_interval_seconds=(later_ns - coming_ns) // 10**9 if coming_ns and later_ns else None,
                )
            )
        return (Messages(scale.ticker, changes),)


class OkxLiquidations(OkxProtocol):
    """Reads liquidations, with one subscription per instrument type. OKX sends a sample, at the bankruptcy price."""

    channel = "liquidation-orders"

    def _requests(self, action: str, symbols: Sequence[str]) -> list[bytes]:
        one_of_each_type = {_instrument_type(symbol): symbol for symbol in symbols}
        return super()._requests(action, list(one_of_each_type.values())) if action == "subscribe" else []

    def _arguments(self, symbol: str) -> list[dict[str, str]]:
        return [{"channel": self.channel, "instType": _instrument_type(symbol)}]

    def _on_event(self, message: OkxMessage) -> Sequence[FeedEvent]:
        kind = message.arg.inst_type if message.arg is not None and message.event == "subscribe" else ""
        confirmed = [
            Subscribed(scale.ticker) for symbol, scale in self._scales.items() if _instrument_type(symbol) == kind
        ]
        return [*confirmed, *super()._on_event(message)]

    def _on_data(self, channel: str, symbol: str, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        del symbol
        named = {row.inst_id: None for row in _ORDERS.decode(message.data)} if channel == self.channel else {}
        scales = filter(None, map(self._scales.get, named))
        return [event for scale in scales for event in self._events(scale, message, received_ns)]

    def _events(self, scale: Scale, message: OkxMessage, received_ns: int) -> Sequence[FeedEvent]:
        liquidations = [
            make_liquidation(
                scale.ticker,
                time_ns=ticks_ns(one.ts),
                received_ns=received_ns,
                price=one.bk_px,
                amount=one.sz,
                is_long=not side_of(one.side, "buy", "sell"),
                is_sample=True,
            )
            for row in _ORDERS.decode(message.data)
            if self._scales.get(row.inst_id) is scale
            for one in row.details
        ]
        return (Messages(scale.ticker, liquidations),)
