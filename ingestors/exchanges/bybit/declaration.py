"""Bybit's API v5, from its pages "Connect", "Trade", "Orderbook", "Ticker" and "All Liquidation"."""

from __future__ import annotations

from dataclasses import replace
from functools import cache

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
    RestCall,
    SocketApi,
)
from ingestors.exchanges.declared.templates import Unread, unread
from ingestors.feeds.engine.ordering import Rising
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import SECOND_NS

__all__ = ["STANDARD_DEPTH", "books", "segment"]

STANDARD_DEPTH = 200
_TOPIC = "$channel.$symbol"
_NAMED_TOPIC = r"(?:topic:|\[)[\w.]*\.([\w-]+)"
_SOCKET = SocketApi(
    name="Bybit",
    path="/$category",
    limits=LiveLimits(
        tickers_max=200,
        books_max=100,
        messages_per_second_max=10,
        connects_max=500,
        connects_window_ns=300 * SECOND_NS,
        silence_ns=45 * SECOND_NS,
    ),
    request={"req_id": f.REQUEST_ID, "op": "$action", "args": [_TOPIC]},
    symbols_max=10,
    acknowledgement={"success": True, "ret_msg": Unread(""), "req_id": f.REQUEST_ID, "op": "$action"},
    errors=[
        ErrorReply(
            {"success": False, "ret_msg": f.ERROR_TEXT, "req_id": f.REQUEST_ID.optional, "op": "$action"},
            unknown_market=_NAMED_TOPIC,
            already_subscribed=f"already subscribed.*?{_NAMED_TOPIC}",
            example=("", f"error:handler not found,topic:{_TOPIC}"),
        )
    ],
    ping={"op": "ping"},
    pong={"success": True, "ret_msg": "pong", "op": "ping"},
)

_SIDE = f.IS_BUY.words("Buy", "Sell")
_FILL = {"T": f.TIME_MS, "s": Unread("$symbol"), "S": _SIDE, "v": f.AMOUNT, "p": f.PRICE}
_TRADE = {**_FILL, "i": f.TRADE_ID, "BT": f.IS_BLOCK.optional, "seq": f.SEQUENCE.optional, **unread("L RPI")}
# Every message of trades or liquidations has the type "snapshot", but none repeats a row.
_EVENTS = {"topic": _TOPIC, "type": Unread("snapshot"), "ts": Unread(f.SENT_MS)}
_TRADES = DeclaredChannel("publicTrade", {**_EVENTS, "data": [_TRADE]})
_RECENT_TRADE = {
    "execId": f.TRADE_ID,
    "price": f.PRICE,
    "size": f.AMOUNT,
    "side": _SIDE,
    "time": f.TIME_MS.quoted,
    "isBlockTrade": f.IS_BLOCK.optional,
    "seq": f.SEQUENCE.quoted.optional,
}
_BEST = {"bid1Price": f.BID_PRICE, "bid1Size": f.BID_AMOUNT, "ask1Price": f.ASK_PRICE, "ask1Size": f.ASK_AMOUNT}

_STATE = {
    "markPrice": f.MARK_PRICE,
    "indexPrice": f.INDEX_PRICE,
    "fundingRate": f.FUNDING_RATE,
    "fundingIntervalHour": f.FUNDING_HOURS.quoted.optional,
    "nextFundingTime": f.FUNDING_TIME_MS.quoted,
    # "openInterest" is the sum of both sides.
    "singleOpenInterest": f.OPEN_INTEREST,
}
_STATISTICS = {
    "symbol": Unread("$symbol"),
    **unread("tickDirection price24hPcnt lastPrice prevPrice24h highPrice24h lowPrice24h prevPrice1h turnover24h"),
    **unread("volume24h openInterest openInterestValue singleOpenInterestValue fundingCap"),
    **unread("bid1Price bid1Size ask1Price ask1Size preOpenPrice preQty curPreListingPhase"),
}
_CHANGES = {key: field.optional for key, field in _STATE.items()}
_TICKERS = DeclaredChannel(
    "tickers",
    {"topic": _TOPIC, "type": "delta", "ts": f.TIME_MS, "data": _STATISTICS | _CHANGES, "cs": Unread()},
    snapshot={"topic": _TOPIC, "type": "snapshot", "ts": f.TIME_MS, "data": _STATISTICS | _STATE, "cs": Unread()},
)
# The price is the bankruptcy price, and "S" is the side of the position.
_LIQUIDATIONS = DeclaredChannel("allLiquidation", {**_EVENTS, "data": [{**_FILL, "S": f.IS_BUY.words("Sell", "Buy")}]})


def _levels_message(message_type: object, number: f.MessageField) -> dict[str, object]:
    data = {"s": Unread("$symbol"), "b": f.BIDS, "a": f.ASKS, "u": number, "seq": Unread(f.SEQUENCE)}
    return {"topic": _TOPIC, "type": message_type, "ts": f.SENT_MS, "data": data, "cts": f.TIME_MS.optional}


def _answer(row: object) -> dict[str, object]:
    return {"retCode": Unread(0), "result": {"list": [row]}}


@cache
def books(depth: int) -> DeclaredBooks:
    """Return the books of a depth. A snapshot may arrive at any time."""
    message = _levels_message(f.IS_SNAPSHOT.words("snapshot", "delta"), f.COUNTER)
    channel = DeclaredChannel(f"orderbook.{depth}", message)
    return DeclaredBooks(_SOCKET, channel, depth=depth)


def segment(category: str) -> DeclaredSegment:
    """Return the feeds of "spot", "linear" or "inverse" markets."""
    limit = 60 if category == "spot" else 1_000
    recent_url = f"/v5/market/recent-trade?category=$category&symbol=$symbol&limit={limit}"
    recent = RestCall(recent_url, _answer(_RECENT_TRADE), rows_max=limit)
    # An unchanged quote is repeated after 3 s, with the same number.
    quotes = DeclaredChannel("orderbook.1", _levels_message("snapshot", f.SEQUENCE))
    feeds: list[DeclaredFeed] = [
        DeclaredTrades(_SOCKET, _TRADES, recent=recent),
        replace(books(STANDARD_DEPTH), is_chosen=lambda settings: settings.book_channel == "standard"),
        books(50),
        DeclaredQuotes(_SOCKET, quotes, ordering=Rising),
    ]
    if category != "spot":
        feeds.append(DeclaredDerivatives(_SOCKET, _TICKERS))
        feeds.append(DeclaredLiquidations(_SOCKET, _LIQUIDATIONS, is_sample=False))
    tickers_url = "/v5/market/tickers?category=$category"
    best = RestCall(tickers_url, _answer({"symbol": "$symbol", **_BEST}), url_for_one=f"{tickers_url}&symbol=$symbol")
    return DeclaredSegment(
        feeds, variables={"category": category}, best_prices=best, captured_urls=f"/{category}([?#]|$)"
    )
