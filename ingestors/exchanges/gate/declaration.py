"""Gate's API v4, from its pages "Spot WebSocket" and "Futures WebSocket"."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import cast

from ingestors.engine.values import EXACT
from ingestors.exchanges.declared import fields as f
from ingestors.exchanges.declared.declaration import (
    DeclaredBooks,
    DeclaredChannel,
    DeclaredDerivatives,
    DeclaredLiquidations,
    DeclaredQuotes,
    DeclaredSegment,
    DeclaredTrades,
    ErrorReply,
    PastTradesCall,
    RestCall,
    SocketApi,
)
from ingestors.exchanges.declared.templates import Unread, unread
from ingestors.exchanges.numbers import number, seconds_ns
from ingestors.exchanges.trade_parsing import ticks_ns
from ingestors.feeds.engine.ordering import Rising
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import SECOND_NS
from relay.model.scaled import plain_text

__all__ = ["DECIMAL_SIZES", "LINEAR", "SPOT"]

DECIMAL_SIZES = (("X-Gate-Size-Decimal", "1"),)
"""Without this header, the sizes of contracts are rounded down to whole numbers."""
_SECONDS_MAX = 10**11


def _read_seconds_or_milliseconds(value: object) -> int:
    field = f.TIME_SECONDS if number(value) < _SECONDS_MAX else f.TIME_FRACTIONAL_MS
    return cast("Callable[[object], int]", field.read)(value)


def _read_one_side(both_sides: object) -> str:
    return plain_text(EXACT.divide(number(both_sides or 0), 2))


# The key does not tell the unit: "time" can be in milliseconds, and "create_time_ms" in seconds.
_ANY_TIME = replace(f.TIME_FRACTIONAL_MS, read=_read_seconds_or_milliseconds)
# A market that has had no order yet has the time 0.
_BOOK_TIME = replace(f.TIME_MS, read=lambda time_ms: time_ms and ticks_ns(time_ms)).like(f.TIME_MS)

_REQUEST = {"time": f.TIME_SECONDS, "id": f.REQUEST_ID.unquoted, "channel": "$channel", "event": "$action"}
_REPLY = {"id": f.REQUEST_ID.unquoted.optional, "channel": "$channel", "event": "$action"}
_SPOT_SOCKET = SocketApi(
    name="Gate",
    path="/ws/v4/",
    limits=LiveLimits(
        tickers_max=200,
        books_max=100,
        messages_per_second_max=20,
        connects_max=150,
        connects_window_ns=60 * SECOND_NS,
        connections_max=300,
        silence_ns=45 * SECOND_NS,
    ),
    request={**_REQUEST, "payload": ["$symbol"]},
    symbols_max=50,
    acknowledgement={**_REPLY, "result": {"status": "success"}},
    errors=[
        ErrorReply(
            {**_REPLY, "error": {"code": f.ERROR_CODE.unquoted, "message": f.ERROR_TEXT}},
            unknown_market=r"unknown (?:currency pair|contract):? (\S+)",
            already_subscribed=r"Alert sub ob\.(\S+)\.\d+",
            example=("2", "unknown currency pair: $symbol"),
        )
    ],
    notice={"channel": "$api.system", "result": {"type": "upgrade", "msg": f.ERROR_TEXT.optional}},
    ping={"time": f.TIME_SECONDS, "channel": "$api.ping"},
    pong={"time": f.TIME_SECONDS, "channel": "$api.pong", "event": ""},
    ping_seconds=15,
)
_LINEAR_SOCKET = replace(
    _SPOT_SOCKET, url_setting="contracts_socket_url", path="/v4/ws/usdt", headers=dict(DECIMAL_SIZES)
)


def _update(result: object) -> dict[str, object]:
    return {"channel": "$channel", "event": Unread("update"), "result": result, **unread("time time_ms id error")}


def _books(socket: SocketApi, api: str, depth: int) -> DeclaredBooks:
    """Return the channel "Order book V2". A side without levels is absent."""
    stream = f"ob.$symbol.{depth}"
    levels = {"t": _BOOK_TIME, "s": stream, "u": f.SEQUENCE, "b": f.BIDS.optional, "a": f.ASKS.optional}
    channel = DeclaredChannel(
        f"{api}.obu",
        _update({**levels, "U": f.FIRST, "full": f.IS_SNAPSHOT.optional}),
        snapshot=_update({**levels, "full": True}),
        request={**_REQUEST, "payload": [stream]},
    )
    return DeclaredBooks(socket, channel, depth=depth, may_exceed_depth=True)


def _fetched_books(socket: SocketApi, api: str, url: str) -> DeclaredBooks:
    """Return the older channel, whose snapshots come by REST."""
    update = {
        "t": _BOOK_TIME,
        "s": "$symbol",
        "U": f.FIRST,
        "u": f.SEQUENCE,
        "b": f.BIDS.optional,
        "a": f.ASKS.optional,
    }
    channel = DeclaredChannel(f"{api}.order_book_update", _update({**update, "full": f.IS_SNAPSHOT.optional}))
    answer = {"id": f.SEQUENCE, "bids": f.BIDS, "asks": f.ASKS}
    return DeclaredBooks(socket, channel, snapshot=RestCall(f"{url}&limit=100&with_id=true", answer, rows_max=100))


def _quotes(socket: SocketApi, api: str) -> DeclaredQuotes:
    best = {"b": f.BID_PRICE, "B": f.BID_AMOUNT, "a": f.ASK_PRICE, "A": f.ASK_AMOUNT}
    channel = DeclaredChannel(f"{api}.book_ticker", _update({"t": _BOOK_TIME, "u": f.SEQUENCE, "s": "$symbol", **best}))
    return DeclaredQuotes(socket, channel, ordering=Rising, sends_changes_only=True)


def _best_prices(url: str, key: str) -> RestCall:
    row = {key: "$symbol", "highest_bid": f.BID_PRICE, "lowest_ask": f.ASK_PRICE}
    return RestCall(url, [row], url_for_one=f"{url}?{key}=$symbol")


_SPOT_TRADE = {
    "id": f.TRADE_ID.unquoted,
    "create_time_ms": f.TIME_FRACTIONAL_MS.quoted,
    "side": f.IS_BUY.words("buy", "sell"),
    "currency_pair": "$symbol",
    "amount": f.AMOUNT,
    "price": f.PRICE,
    **unread("create_time id_market range"),
}
_SPOT_TRADES_URL = "/api/v4/spot/trades?currency_pair=$symbol&limit=1000"
_DOWNLOADS = "load Gate's downloads with `relay import`"
SPOT = DeclaredSegment(
    [
        DeclaredTrades(
            _SPOT_SOCKET,
            DeclaredChannel("spot.trades", _update({**_SPOT_TRADE, "id_market": f.COUNTER.optional})),
            recent=RestCall(_SPOT_TRADES_URL, [_SPOT_TRADE], rows_max=1_000),
            past=PastTradesCall(
                f"{_SPOT_TRADES_URL}&from=$since_s&to=$until_s",
                [_SPOT_TRADE],
                rows_max=1_000,
                cursor="last_id=$before_id&reverse=true",
                advice=_DOWNLOADS,
            ),
        ),
        _books(_SPOT_SOCKET, "spot", 400),
        _quotes(_SPOT_SOCKET, "spot"),
    ],
    variables={"api": "spot"},
    best_prices=_best_prices("/api/v4/spot/tickers", "currency_pair"),
    captured=[
        _books(_SPOT_SOCKET, "spot", 50),
        _fetched_books(_SPOT_SOCKET, "spot", "/api/v4/spot/order_book?currency_pair=$symbol"),
    ],
    captured_urls="/ws/v4",
)

_CONTRACTS = "/api/v4/futures/usdt"
_FILL = {"contract": "$symbol", "price": f.PRICE, "size": f.SIGNED_AMOUNT}
# An internal trade is the takeover of a liquidated position. Like a block trade, it is in neither book nor candles.
_TRADE = {**_FILL, "id": f.TRADE_ID.unquoted, "create_time": Unread(), "is_internal": f.IS_BLOCK.optional}
_LIVE_TRADE = {**_TRADE, "id": f.COUNTED_TRADE_ID.unquoted, "create_time_ms": f.TIME_MS}
_TRADES_URL = f"{_CONTRACTS}/trades?contract=$symbol&limit=1000"
_REST_TRADES = [{**_TRADE, "create_time_ms": _ANY_TIME}]
_PRICES = {
    "contract": "$symbol",
    "mark_price": f.MARK_PRICE,
    "index_price": f.INDEX_PRICE,
    "funding_rate": f.FUNDING_RATE,
}
_STATE = {
    **_PRICES,
    "t": f.TIME_MS,
    "total_size": replace(f.OPEN_INTEREST, read=_read_one_side, write=lambda size: plain_text(2 * number(size))),
    "funding_interval": f.MessageField("funding_seconds", json_type=int, if_gone=0),
    "funding_next_apply": replace(f.FUNDING_TIME_MS, read=seconds_ns, write=f.TIME_SECONDS.write),
    **unread("last change_percentage change_price change_from price_type low_24h high_24h quanto_base_rate"),
    **unread("volume_24h volume_24h_base volume_24h_quote volume_24h_settle funding_rate_indicative funding_offset"),
}
# In 2023 "total_size" counted one side. The day of the change is unknown, so these messages give no open interest.
_OLD_STATES = [
    {**_update(result), "time": f.TIME_SECONDS, "time_ms": f.TIME_MS.optional}
    for result in ([_PRICES], _PRICES, [[_PRICES]])
]
# The size is that of the closing order. The documents call the time "time_ms", and real messages "time".
_LIQUIDATIONS = DeclaredChannel(
    "futures.public_liquidates",
    _update([{**_FILL, "time": _ANY_TIME, "time_ms": f.TIME_MS.optional}]),
    variants=[_update([{**_FILL, "time_ms": f.TIME_MS}])],
)
LINEAR = DeclaredSegment(
    [
        DeclaredTrades(
            _LINEAR_SOCKET,
            DeclaredChannel("futures.trades", _update([_LIVE_TRADE])),
            recent=RestCall(_TRADES_URL, _REST_TRADES, rows_max=1_000),
            past=PastTradesCall(
                f"{_TRADES_URL}&to=$until_s", _REST_TRADES, rows_max=1_000, cursor="offset=$offset", advice=_DOWNLOADS
            ),
        ),
        _books(_LINEAR_SOCKET, "futures", 400),
        _quotes(_LINEAR_SOCKET, "futures"),
        DeclaredDerivatives(_LINEAR_SOCKET, DeclaredChannel("futures.tickers", _update([_STATE]))),
        # Until August 2026 it sent at most one a second for a contract, and a message does not show which rule applies.
        DeclaredLiquidations(_LINEAR_SOCKET, _LIQUIDATIONS, is_sample=True),
    ],
    variables={"api": "futures"},
    best_prices=_best_prices(f"{_CONTRACTS}/tickers", "contract"),
    captured=[
        _books(_LINEAR_SOCKET, "futures", 50),
        _fetched_books(_LINEAR_SOCKET, "futures", f"{_CONTRACTS}/order_book?contract=$symbol"),
        DeclaredTrades(
            _LINEAR_SOCKET, DeclaredChannel("futures.trades", _update([{**_TRADE, "create_time": f.TIME_SECONDS}]))
        ),
        DeclaredDerivatives(_LINEAR_SOCKET, DeclaredChannel("futures.tickers", variants=_OLD_STATES)),
    ],
    captured_urls="/v4/ws/usdt",
)
