"""Kraken WebSocket v2, channel ``trade``. Numbers are parsed as text, and each subscription starts with a snapshot."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.trade_parsing import (
    BAD,
    UNREADABLE,
    IsoTimes,
    Scale,
    decoded_each,
    excerpt,
    is_rate_error,
    make_trade,
)
from ingestors.feeds.engine.values import (
    BadMessage,
    FeedEvent,
    Leave,
    LiveLimits,
    LiveTrade,
    LostCause,
    Refused,
    RequestRejected,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["LIMITS", "KrakenProtocol", "socket_symbol"]

LIMITS = LiveLimits(
    tickers_max=200,
    books_max=100,
    # The limit is not published.
    messages_per_second_max=5,
    polls_per_minute=6,
    connects_max=150,
    connects_window_ns=600 * SECOND_NS,
    # Kraken sends a heartbeat every second on an otherwise idle connection.
    silence_ns=10 * SECOND_NS,
)
_SYMBOLS_PER_MESSAGE = 50
_PING_NS = 30 * SECOND_NS
_TRADES_HEAD = b'{"channel":"trade"'
_UNKNOWN_SYMBOL_WORDS = ("not supported", "not found", "unknown", "invalid", "malformed", "delisted")


class _Row(msgspec.Struct, gc=False):
    symbol: str
    side: str
    price: msgspec.Raw
    qty: msgspec.Raw
    trade_id: int
    timestamp: str


class _TradeMessage(msgspec.Struct):
    type: str
    data: list[_Row]


class _MessageWithRawTrades(msgspec.Struct):
    type: str
    data: list[msgspec.Raw]


class _Result(msgspec.Struct):
    channel: str = ""
    symbol: str = ""


class _Message(msgspec.Struct):
    channel: str = ""
    data: msgspec.Raw = msgspec.Raw()
    method: str = ""
    success: bool = False
    error: str = ""
    bare_error: str = msgspec.field(default="", name="Error")
    symbol: str = ""
    result: _Result | None = None


class _SystemStatus(msgspec.Struct):
    system: str = ""


_TRADES = msgspec.json.Decoder(_TradeMessage)
_LOOSE = msgspec.json.Decoder(_MessageWithRawTrades)
_ROWS = msgspec.json.Decoder(_Row)
_MESSAGES = msgspec.json.Decoder(_Message)
_SYSTEMS = msgspec.json.Decoder(list[_SystemStatus])


class KrakenProtocol:
    """Implements :class:`~ingestors.feeds.engine.connections.commands.LiveProtocol`.

    Args:
        maintenance_wait_ns: how long to wait before reconnecting after Kraken has reported maintenance.
    """

    def __init__(self, *, maintenance_wait_ns: int = 30 * SECOND_NS) -> None:
        self._maintenance_wait_ns = maintenance_wait_ns
        self._scales: dict[str, Scale] = {}
        self._channel: dict[str, object] = {"channel": "trade"}
        self._times = IsoTimes()
        self._request_id = 0
        self._pinged_ns: int | None = None

    @property
    def limits(self) -> LiveLimits:
        return LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return ""

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        self._scales.update((socket_symbol(listing), Scale.of(listing)) for listing in listings)
        return self._subscription_requests("subscribe", listings, {"snapshot": True})

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._scales.pop(socket_symbol(listing), None)
        return self._subscription_requests("unsubscribe", listings, {})

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        if data.startswith(_TRADES_HEAD):
            return self._parse_trades(data, received_ns)
        try:
            message = _MESSAGES.decode(data)
            if message.channel == "trade":
                return self._parse_trades(data, received_ns)
            systems = _SYSTEMS.decode(message.data) if message.channel == "status" else ()
        except UNREADABLE as error:
            return (BadMessage("", f"unreadable message: {error}; {excerpt(data)}"),)
        if any(entry.system == "maintenance" for entry in systems):
            text = "the exchange is in maintenance"
            return (Leave(LostCause.DISCONNECT, text, wait_ns=self._maintenance_wait_ns),)
        text = message.bare_error or message.error
        if is_rate_error(text):
            return (RequestRejected(text),)
        return self._on_subscribe_ack(message) if message.method == "subscribe" else ()

    def on_timer(self, now_ns: int) -> list[bytes]:
        """Return a ping when one is due, which also keeps the connection open."""
        if self._pinged_ns is None:
            self._pinged_ns = now_ns
        if now_ns - self._pinged_ns < _PING_NS:
            return []
        self._pinged_ns = now_ns
        return [b'{"method":"ping"}']

    def _subscription_requests(self, method: str, listings: Sequence[Listing], more: dict[str, object]) -> list[bytes]:
        texts = []
        for begin in range(0, len(listings), _SYMBOLS_PER_MESSAGE):
            symbols = [socket_symbol(listing) for listing in listings[begin : begin + _SYMBOLS_PER_MESSAGE]]
            self._request_id += 1
            params = {**self._channel, "symbol": symbols, **more}
            texts.append(msgspec.json.encode({"method": method, "params": params, "req_id": self._request_id}))
        return texts

    def _on_subscribe_ack(self, message: _Message) -> Sequence[FeedEvent]:
        symbol = message.symbol or (message.result.symbol if message.result is not None else "")
        scale = self._scales.get(symbol)
        error = message.error.lower()
        if message.success or "already subscribed" in error:
            return () if scale is None else (Subscribed(scale.ticker),)
        text = f"Kraken refused the subscription: {message.error}"
        if scale is not None and any(word in error for word in _UNKNOWN_SYMBOL_WORDS):
            return (Refused(scale.ticker, ErrorCode.UNKNOWN_SYMBOL, text),)
        return (RequestRejected(text),)

    def _parse_trades(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        bad: list[BadMessage] = []
        rows: Iterable[_Row]
        try:
            message = _TRADES.decode(data)
            kind = message.type
            rows = message.data
        except UNREADABLE as error:
            try:
                loose = _LOOSE.decode(data)
            except UNREADABLE:
                return (BadMessage("", f"unreadable message: {error}; {excerpt(data)}"),)
            kind = loose.type
            rows = decoded_each(loose.data, _ROWS, ticker="", bad=bad)
        by_ticker: dict[str, list[LiveTrade]] = {}
        for row in rows:
            scale = self._scales.get(row.symbol)
            if scale is None:
                continue
            try:
                trade = self._trade(row, scale, received_ns)
            except BAD as error:
                bad.append(BadMessage(scale.ticker, f"{error}; trade {row.trade_id}"))
                continue
            trades = by_ticker.get(scale.ticker)
            if trades is None:
                by_ticker[scale.ticker] = [trade]
            else:
                trades.append(trade)
        is_snapshot = kind == "snapshot"
        return [*(Trades(ticker, trades, is_snapshot) for ticker, trades in by_ticker.items()), *bad]

    def _trade(self, row: _Row, scale: Scale, received_ns: int) -> LiveTrade:
        if row.side not in ("buy", "sell"):
            raise ValueError(f"expected side buy or sell, got {row.side[:20]!r}")
        return make_trade(
            scale,
            row.trade_id,
            self._times.ns(row.timestamp),
            price=str(row.price, "ascii"),
            amount=str(row.qty, "ascii"),
            taker_buy=row.side == "buy",
            received_ns=received_ns,
        )


def socket_symbol(listing: Listing) -> str:
    """Return a market's name in socket messages."""
    return listing.socket_symbol or listing.ticker.symbol
