"""OKX's API v5, from its WebSocket overview and the pages of its public channels."""

from __future__ import annotations

from dataclasses import replace

from ingestors.engine.values import Listing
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
    RestCall,
    SocketApi,
)
from ingestors.exchanges.declared.templates import Unread, unread
from ingestors.exchanges.okx.archive import trades_advice
from ingestors.exchanges.okx.checksum import checksum_of
from ingestors.exchanges.okx.fills import OkxFiller
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import SECOND_NS

__all__ = ["CONTRACTS", "SPOT"]

_BY_MARKET = {"channel": "$channel", "instId": "$symbol"}
_BY_TYPE = {"channel": "$channel", "instType": "$symbol"}
_TIME = f.TIME_MS.quoted
_SIDE = f.IS_BUY.words("buy", "sell")
_SOCKET = SocketApi(
    name="OKX",
    limits=LiveLimits(
        tickers_max=200,
        # OKX's page "Order book channel" recommends fewer than 30 books of this depth per connection.
        books_max=29,
        messages_per_second_max=3,
        connects_max=3,
        connects_window_ns=SECOND_NS,
        silence_ns=30 * SECOND_NS,
    ),
    request={"op": "$action", "args": [_BY_MARKET]},
    # OKX allows 480.
    hourly_requests_max=450,
    acknowledgement={"event": "$action", "arg": _BY_MARKET, "connId": Unread("a4d3ae55")},
    errors=[
        ErrorReply(
            {"event": "error", "code": f.ERROR_CODE.optional, "msg": f.ERROR_TEXT.optional},
            unknown_market=r"^60018 .*?instId:([\w-]+)",
            example=("60018", "Wrong URL or channel:$channel,instId:$symbol doesn't exist."),
        )
    ],
    notice={"event": "notice", "code": Unread("64008"), "msg": f.ERROR_TEXT.optional},
    ping=b"ping",
    pong=b"pong",
    ping_seconds=10,
)


def _channel(name: str, row: object, **head: object) -> DeclaredChannel:
    return DeclaredChannel(name, {"arg": _BY_MARKET, **head, "data": [row]})


def _instrument_type(listing: Listing) -> str:
    if not listing.ticker.settle:
        return "SPOT"
    return "SWAP" if listing.socket_symbol.endswith("-SWAP") else "FUTURES"


def _index_symbol(listing: Listing) -> str:
    """Return a contract's index. Without a market list it is derived: ``BTC-USD_UM-SWAP`` gives ``BTC-USD``."""
    return listing.index_symbol or "-".join(listing.socket_symbol.split("-")[:2]).partition("_")[0]


def _has_funding(listing: Listing) -> bool:
    return _instrument_type(listing) == "SWAP" or listing.has_dated_funding


_TRADE = {
    "instId": Unread("$symbol"),
    "tradeId": f.TRADE_NUMBER.quoted,
    "px": f.PRICE,
    "sz": f.AMOUNT,
    "side": _SIDE,
    "ts": _TIME,
    "source": Unread(),
}
# The channel "trades" now aggregates, so it is only read from captures.
_TRADES = DeclaredTrades(
    replace(_SOCKET, url_setting="trades_socket_url"),
    _channel("trades-all", _TRADE),
    filler=lambda context, host: OkxFiller(host, clock=context.clock, advice=trades_advice(context)),
)

_LEVEL = '["%s","%s","0","1"]'
_LEVELS = {"asks": f.ASKS.levels(_LEVEL), "bids": f.BIDS.levels(_LEVEL), "ts": _TIME}
_ACTION = f.IS_SNAPSHOT.words("snapshot", "update")
# "checksum" is now always 0. "prevSeqId" links the updates, even if "seqId" decreases.
_BOOK = {**_LEVELS, "checksum": Unread(0), "prevSeqId": f.PREVIOUS, "seqId": f.SEQUENCE}
_BOOKS = DeclaredBooks(_SOCKET, _channel("books", _BOOK, action=_ACTION), depth=400)
_OLD_BOOKS = _channel("books", {**_LEVELS, "checksum": f.CHECKSUM}, action=_ACTION)
_QUOTES = DeclaredQuotes(_SOCKET, _channel("bbo-tbt", {**_LEVELS, "seqId": f.SEQUENCE.optional}))
_BEST = {"instId": "$symbol", "bidPx": f.BID_PRICE, "bidSz": f.BID_AMOUNT, "askPx": f.ASK_PRICE, "askSz": f.ASK_AMOUNT}

_STATE = {"ts": _TIME, **unread("instType instId")}
_FUNDING = {
    "fundingRate": f.FUNDING_RATE,
    "fundingTime": f.FUNDING_TIME_MS.quoted,
    "nextFundingTime": f.LATER_FUNDING_TIME_MS.quoted,
    **unread("method formulaType nextFundingRate minFundingRate maxFundingRate interestRate impactValue"),
    **unread("premium settFundingRate settState prevFundingTime"),
}
_INDEX = {"idxPx": f.INDEX_PRICE, **unread("open24h high24h low24h sodUtc0 sodUtc8")}
_DERIVATIVES = DeclaredDerivatives(
    _SOCKET,
    _channel("mark-price", {"markPx": f.MARK_PRICE, **_STATE}),
    more_channels=[
        _channel("open-interest", {"oi": f.OPEN_INTEREST, **_STATE, **unread("oiCcy oiUsd")}),
        replace(_channel("funding-rate", _FUNDING | _STATE), serves=_has_funding),
        replace(_channel("index-tickers", _INDEX | _STATE), shared_as=_index_symbol),
    ],
)

# The price is the bankruptcy price.
_ORDER = {"bkPx": f.PRICE, "sz": f.AMOUNT, "side": _SIDE, "ts": _TIME, **unread("posSide bkLoss ccy")}
_LIQUIDATIONS = DeclaredChannel(
    "liquidation-orders",
    {
        "arg": {"channel": "$channel", "instType": Unread("$shared")},
        "data": [{"instId": "$symbol", "details": [_ORDER], **unread("instFamily instType uly")}],
    },
    request={"op": "$action", "args": [_BY_TYPE]},
    acknowledgement={"event": "$action", "arg": _BY_TYPE},
    shared_as=_instrument_type,
)

SPOT = DeclaredSegment(
    [_TRADES, _BOOKS, _QUOTES],
    best_prices=RestCall("/api/v5/market/tickers?instType=$symbol", {"data": [_BEST]}, shared_as=_instrument_type),
    captured=[
        DeclaredTrades(_SOCKET, _channel("trades", _TRADE)),
        DeclaredBooks(_SOCKET, _OLD_BOOKS, depth=400, checksum=checksum_of),
    ],
)
CONTRACTS = replace(
    SPOT, feeds=[*SPOT.feeds, _DERIVATIVES, DeclaredLiquidations(_SOCKET, _LIQUIDATIONS, is_sample=True)]
)
