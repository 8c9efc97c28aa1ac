"""Upbit's quotation API. The format DEFAULT is read live, and SIMPLE, which has shorter keys, only from captures."""

from __future__ import annotations

from decimal import Decimal
from itertools import zip_longest
from typing import Any

import msgspec

from ingestors.exchanges.declared import fields as f
from ingestors.exchanges.declared.declaration import (
    DeclaredBooks,
    DeclaredChannel,
    DeclaredSegment,
    DeclaredTrades,
    ErrorReply,
    PastTradesCall,
    RestCall,
    SocketApi,
)
from ingestors.exchanges.declared.templates import Unread, unread
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import SECOND_NS

__all__ = ["SPOT"]

# Upbit sends no acknowledgement. A market's last trade or present book confirms its subscription.
_SOCKET = SocketApi(
    name="Upbit",
    path="/websocket/v1",
    # One message a second keeps within the limit of 100 a minute.
    limits=LiveLimits(
        tickers_max=200,
        books_max=100,
        messages_per_second_max=1,
        connects_max=5,
        connects_window_ns=SECOND_NS,
        silence_ns=45 * SECOND_NS,
    ),
    request=({"ticket": f.REQUEST_ID}, {"type": "$channel", "codes": ["$symbol"]}),
    replaces_subscriptions=True,
    errors=[ErrorReply({"error": {"name": f.ERROR_CODE, "message": f.ERROR_TEXT}})],
)


def _side(units: list[dict[str, Any]], price: str, size: str) -> bytes:
    return msgspec.json.encode([(str(unit[price]), str(unit[size])) for unit in units if Decimal(unit[price])])


def _paired_levels(bid_price: str, bid_size: str, ask_price: str, ask_size: str) -> f.MessageField:
    """Return a list whose items each have a bid and an ask. The shorter side is padded with the price 0."""

    def read(units: list[dict[str, Any]]) -> tuple[bytes, bytes]:
        return _side(units, bid_price, bid_size), _side(units, ask_price, ask_size)

    def write(bids: f.LevelTexts, asks: f.LevelTexts) -> list[dict[str, msgspec.Raw]]:
        keys = bid_price, bid_size, ask_price, ask_size
        pairs = zip_longest(bids, asks, fillvalue=("0", "0"))
        return [dict(zip(keys, map(msgspec.Raw, bid + ask), strict=True)) for bid, ask in pairs]

    return f.MessageField("bids asks", read, write, list[dict[str, Any]])


_SIDE = f.IS_BUY.words("BID", "ASK")
_FILL = {
    "sequential_id": f.TRADE_ID.unquoted,
    "trade_price": f.PRICE.unquoted,
    "trade_volume": f.AMOUNT.unquoted,
    "ask_bid": _SIDE,
}
_HEAD = {"type": "$channel", "code": "$symbol"}
_TRADE = {
    **_HEAD,
    **_FILL,
    "trade_timestamp": f.TIME_MS,
    "timestamp": Unread(f.SENT_MS),
    **unread("trade_date trade_time prev_closing_price change change_price"),
    **unread("best_ask_price best_ask_size best_bid_price best_bid_size"),
}
_TRADES = DeclaredChannel(
    "trade", {**_TRADE, "stream_type": "REALTIME"}, snapshot={**_TRADE, "stream_type": "SNAPSHOT"}
)
_RECENT = RestCall("/v1/trades/ticks?market=$symbol&count=200", [{**_FILL, "timestamp": f.TIME_MS}], rows_max=200)
_PAST = PastTradesCall(
    f"{_RECENT.url}&days_ago=$days_ago&to=$until_hms",
    _RECENT.answer,
    rows_max=200,
    cursor="cursor=$before_id",
    kept_days=7,
)

_LEVELS = {"timestamp": f.TIME_MS, "orderbook_units": _paired_levels("bid_price", "bid_size", "ask_price", "ask_size")}
_BOOK = {**_HEAD, **_LEVELS, **unread("total_ask_size total_bid_size level stream_type")}
_DEPTH = 30

_SIMPLE_HEAD = {"ty": "$channel", "cd": "$symbol"}
_SIMPLE_FILL = {"sid": f.TRADE_ID, "ttms": f.TIME_MS, "tp": f.PRICE, "tv": f.AMOUNT, "ab": _SIDE}
_SIMPLE_TRADE = {**_SIMPLE_HEAD, **_SIMPLE_FILL, "st": f.IS_SNAPSHOT.words("SNAPSHOT", "REALTIME")}
_SIMPLE_BOOK = {**_SIMPLE_HEAD, "tms": f.TIME_MS, "obu": _paired_levels("bp", "bs", "ap", "as")}

SPOT = DeclaredSegment(
    [
        DeclaredTrades(_SOCKET, _TRADES, recent=_RECENT, past=_PAST),
        DeclaredBooks(_SOCKET, DeclaredChannel("orderbook", snapshot=_BOOK), depth=_DEPTH),
    ],
    best_prices=RestCall("/v1/orderbook?markets=$symbols", [{"market": "$symbol", **_LEVELS}], rows_max=100),
    captured=[
        DeclaredTrades(_SOCKET, DeclaredChannel("trade", _SIMPLE_TRADE)),
        DeclaredBooks(_SOCKET, DeclaredChannel("orderbook", snapshot=_SIMPLE_BOOK), depth=_DEPTH),
    ],
)
