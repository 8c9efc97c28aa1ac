"""The public channels of Bitget's API v3, which it calls UTA."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from decimal import Context
from typing import cast

from ingestors.engine.values import Listing
from ingestors.exchanges.bitget.older_channels import older_feeds
from ingestors.exchanges.declared import fields as f
from ingestors.exchanges.declared.declaration import (
    DeclaredBooks,
    DeclaredChannel,
    DeclaredDerivatives,
    DeclaredFeed,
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
from ingestors.exchanges.numbers import number
from ingestors.feeds.engine.ordering import Rising
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.scaled import plain_text

__all__ = ["segment"]

_TOPIC = {"instType": "$type", "topic": "$channel", "symbol": "$symbol"}
_ERROR = {"event": "error", "code": f.ERROR_CODE.unquoted, "msg": f.ERROR_TEXT}
_SOCKET = SocketApi(
    name="Bitget",
    path="/v3/ws/public",
    limits=LiveLimits(
        tickers_max=200,
        books_max=100,
        # Pings count towards Bitget's ten messages a second.
        messages_per_second_max=6,
        connects_max=300,
        connects_window_ns=300 * SECOND_NS,
        connections_max=100,
        silence_ns=45 * SECOND_NS,
        lifetime_ns=DAY_NS,
    ),
    request={"op": "$action", "args": [_TOPIC]},
    # A request may have 4,096 bytes.
    symbols_max=40,
    hourly_requests_max=200,
    acknowledgement={"event": "$action", "arg": _TOPIC},
    errors=[
        ErrorReply({**_ERROR, "arg": _TOPIC}, unknown_market="^30001 ", example=("30001", "$symbol doesn't exist")),
        ErrorReply(_ERROR, unknown_market=r"^30001 .*(?:symbol|instId)\W+(\w+)"),
    ],
    ping=b"ping",
    pong=b"pong",
)
_SIZE_DIGITS = Context(prec=10)
"""A liquidation's value and price are cut after about twelve digits, so their quotient is exact only to fewer."""


def _push(action: object, row: object) -> dict[str, object]:
    return {"action": action, "arg": _TOPIC, "data": [row], "ts": f.SENT_MS}


def _read_previous(previous: int) -> int:
    if not previous:
        raise ValueError("expected the number of the update before, got 0, which means that the numbers have restarted")
    return previous


def _value_to_size(row: f.MessageRow, _listing: Listing) -> None:
    row.amount = plain_text(_SIZE_DIGITS.divide(number(row.amount), number(row.price)))


_SIDE = f.IS_BUY.words("buy", "sell")
_TIME = f.TIME_MS.quoted
_TRADE = {"i": f.TRADE_ID, "p": f.PRICE, "v": f.AMOUNT, "S": _SIDE, "T": _TIME, **unread("L isRPI")}
_TRADES = DeclaredChannel(
    "publicTrade", _push("update", _TRADE), snapshot=_push("snapshot", _TRADE), is_newest_first=True
)
_RECENT = RestCall(
    "/api/v3/market/fills?category=$category&symbol=$symbol&limit=100",
    {"data": [{"execId": f.TRADE_ID, "price": f.PRICE, "size": f.AMOUNT, "side": _SIDE, "ts": _TIME}]},
    rows_max=100,
)

# Only API v2 has past trades. Their times are whole seconds, and the case of their sides varies.
_PAST_SIDE = replace(_SIDE, read=lambda word: cast("Callable[[str], bool]", _SIDE.read)(str(word).lower()))
_PAST_TRADE = {
    "tradeId": f.TRADE_ID,
    "price": f.PRICE,
    "size": f.AMOUNT,
    "side": _PAST_SIDE,
    "ts": replace(_TIME, write=lambda time_ns: str(time_ns // SECOND_NS * 1_000)),
}

_LEVELS = {"a": f.ASKS, "b": f.BIDS, "seq": f.SEQUENCE, "ts": _TIME, **unread("pseq checksum maxDepth maxdepth")}
_BOOKS = DeclaredChannel(
    "books",
    _push("update", {**_LEVELS, "pseq": replace(f.PREVIOUS, read=_read_previous).like(f.PREVIOUS)}),
    snapshot=_push("snapshot", {**_LEVELS, "maxdepth": f.DEPTH.quoted.optional}),
    # Bitget has been seen to close a connection that asks for 25 books at once.
    symbols_max=10,
)
_DEPTH_MAX = 1_000
_BEST = {"bid1Price": f.BID_PRICE, "bid1Size": f.BID_AMOUNT, "ask1Price": f.ASK_PRICE, "ask1Size": f.ASK_AMOUNT}
_TICKERS_URL = "/api/v3/market/tickers?category=$category"

_STATE = {
    "markPrice": f.MARK_PRICE,
    "indexPrice": f.INDEX_PRICE,
    "fundingRate": f.FUNDING_RATE,
    "nextFundingTime": f.FUNDING_TIME_MS.quoted,
    "openInterest": f.OPEN_INTEREST,
    **unread("highPrice24h lowPrice24h openPrice24h lastPrice turnover24h volume24h price24hPcnt"),
    **unread("bid1Price ask1Price bid1Size ask1Size deliveryTime deliveryStartTime deliveryStatus"),
}
# The side is that of the position, and the amount is in the quote asset.
_LIQUIDATION = {
    "symbol": "$symbol",
    "side": f.IS_BUY.words("sell", "buy"),
    "price": f.PRICE,
    "amount": f.AMOUNT,
    "ts": _TIME,
}
_ALL_MARKETS = {"instType": "$symbol", "topic": "$channel"}
_LIQUIDATIONS = DeclaredChannel(
    "liquidation",
    {**_push(f.IS_SNAPSHOT.words("snapshot", "update"), _LIQUIDATION), "arg": {**_ALL_MARKETS, "instType": "$type"}},
    request={"op": "$action", "args": [_ALL_MARKETS]},
    acknowledgement={"event": "$action", "arg": _ALL_MARKETS},
    shared_as=lambda listing: f"{listing.ticker.settle_asset}-futures".lower(),
    adjust=_value_to_size,
)


def _past_trades(*, is_spot: bool) -> PastTradesCall:
    market = "spot/market/fills-history?" if is_spot else "mix/market/fills-history?productType=$category&"
    return PastTradesCall(
        f"/api/v2/{market}symbol=$symbol&limit=1000&startTime=$since_ms&endTime=$until_ms",
        {"data": [_PAST_TRADE]},
        # This call allows half as many requests as the others.
        weight=2,
        rows_max=1_000,
        cursor="idLessThan=$before_id",
        kept_days=90,
        advice="load Bitget's downloads with `relay import`",
    )


def segment(category: str) -> DeclaredSegment:
    """Return the feeds of "SPOT", "USDT-FUTURES" or "USDC-FUTURES"."""
    is_spot = category == "SPOT"
    feeds: list[DeclaredFeed] = [
        DeclaredTrades(_SOCKET, _TRADES, recent=_RECENT, past=_past_trades(is_spot=is_spot)),
        DeclaredBooks(_SOCKET, _BOOKS, depth=_DEPTH_MAX, may_exceed_depth=True),
        DeclaredQuotes(_SOCKET, DeclaredChannel("books1", _push("snapshot", _LEVELS)), ordering=Rising),
    ]
    if not is_spot:
        feeds.append(DeclaredDerivatives(_SOCKET, DeclaredChannel("ticker", _push(Unread("snapshot"), _STATE))))
        feeds.append(DeclaredLiquidations(_SOCKET, _LIQUIDATIONS, is_sample=True))
    return DeclaredSegment(
        feeds,
        variables={"category": category, "type": category.lower(), "v1_type": "sp" if is_spot else "mc"},
        best_prices=RestCall(
            _TICKERS_URL, {"data": [{"symbol": "$symbol", **_BEST}]}, url_for_one=f"{_TICKERS_URL}&symbol=$symbol"
        ),
        captured=older_feeds(_SOCKET, is_spot=is_spot),
    )
