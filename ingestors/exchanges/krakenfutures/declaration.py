"""The WebSocket API v1 of Kraken Futures: the feeds "trade", "book" and "ticker"."""

from __future__ import annotations

from dataclasses import replace

from ingestors.engine.values import Listing
from ingestors.exchanges.declared import fields as f
from ingestors.exchanges.declared.declaration import (
    DeclaredBooks,
    DeclaredChannel,
    DeclaredDerivatives,
    DeclaredLiquidations,
    DeclaredSegment,
    DeclaredTrades,
    ErrorReply,
    PastTradesCall,
    RestCall,
    SocketApi,
)
from ingestors.exchanges.declared.templates import Unread, unread
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import HOUR_SECONDS, MILLISECOND_NS, SECOND_NS
from relay.model.times import parse_iso_ns

__all__ = ["CONTRACTS", "HOURLY_FUNDING_FROM_NS"]

HOURLY_FUNDING_FROM_NS = parse_iso_ns("2022-10-01T00:00:00Z")
"""Until September 2022, a funding period lasted four hours."""


def _refusal_text(text: str) -> str:
    """Decline the alert for a repeated subscription, which goes on."""
    if text.startswith("Already subscribed"):
        raise ValueError("expected a refusal")
    return text


def _socket_time_ns(text: str) -> int:
    """Cut a time to milliseconds, so that a trade has the same time by REST as on the socket."""
    return parse_iso_ns(text) // MILLISECOND_NS * MILLISECOND_NS


def _keep_liquidation(row: f.MessageRow, _listing: Listing) -> None:
    row.is_wanted = row.text in ("liquidation", "partialLiquidation")


def _complete_funding(row: f.MessageRow, _listing: Listing) -> None:
    """Add the interval, and remove the last rate if none is sent. That means zero, but a renamed field would too."""
    if not row.funding_ns:
        row.funding_rate = ""
        return
    if row.funding_rate is None:
        row.funding_rate = ""
    if row.time_ns >= HOURLY_FUNDING_FROM_NS:
        row.funding_seconds = HOUR_SECONDS


_SOCKET = SocketApi(
    name="Kraken Futures",
    path="/ws/v1",
    limits=LiveLimits(
        tickers_max=200,
        books_max=50,
        messages_per_second_max=50,
        is_rate_shared=True,
        connects_max=100,
        connects_window_ns=60 * SECOND_NS,
        connections_max=100,
        silence_ns=45 * SECOND_NS,
        ping_within_ns=60 * SECOND_NS,
    ),
    request={"event": "$action", "feed": "$channel", "product_ids": ["$symbol"]},
    acknowledgement={"event": "${action}d", "feed": "$channel", "product_ids": ["$symbol"]},
    errors=[
        ErrorReply(
            {"event": event, "message": replace(f.ERROR_TEXT, read=_refusal_text)},
            unknown_market=r"invalid product `(\w+)`",
            example=("", "Couldn't subscribe to invalid product `$symbol`"),
        )
        for event in ("alert", "error")
    ],
)

_HEAD = {"feed": "$channel", "product_id": "$symbol"}
_SNAPSHOT_HEAD = {"feed": "${channel}_snapshot", "product_id": "$symbol"}
_ORDER = {"side": f.IS_BUY.words("buy", "sell"), "price": f.PRICE.unquoted}
_AMOUNT = f.AMOUNT.unquoted
_TYPE = f.MessageField(
    "is_block text",
    lambda word: (word == "block", word),
    lambda is_block, word: "block" if is_block else word or "fill",
    str,
).like(f.IS_BLOCK.words("block", "fill"))
_FILL = {**_ORDER, "qty": _AMOUNT, "type": _TYPE, "time": f.TIME_MS, "seq": f.COUNTER.optional}
_TRADE = {**_FILL, "uid": f.TRADE_ID}
_TRADES = DeclaredChannel(
    "trade",
    {**_HEAD, **_TRADE},
    snapshot={**_SNAPSHOT_HEAD, "trades": [{**_TRADE, **unread("feed product_id")}]},
    is_newest_first=True,
)
_LIQUIDATIONS = replace(_TRADES, message={**_HEAD, **_FILL, "uid": Unread()}, adjust=_keep_liquidation)
_RECENT_TRADE = {
    **_ORDER,
    "size": _AMOUNT,
    "type": _TYPE,
    "uid": f.TRADE_ID,
    "time": replace(f.TIME_ISO, read=_socket_time_ns),
}
_RECENT = RestCall("/derivatives/api/v3/history?symbol=$symbol", {"history": [_RECENT_TRADE]}, rows_max=100)
_PAST = PastTradesCall(
    f"{_RECENT.url}&lastTime=$until_iso",
    _RECENT.answer,
    rows_max=100,
    step_ns=MILLISECOND_NS,
    advice="it keeps seven days, and nothing from before a restart of its trading engine",
)

_STATE = {
    **_HEAD,
    "time": f.TIME_MS,
    "markPrice": f.MARK_PRICE.unquoted,
    "index": f.INDEX_PRICE.unquoted,
    "openInterest": f.OPEN_INTEREST.unquoted,
    **unread("bid ask bid_size ask_size volume volumeQuote open high low last change premium dtm leverage tag pair"),
    **unread("suspended post_only maturityTime funding_rate_prediction relative_funding_rate_prediction"),
}
# "funding_rate" is an amount for each contract. It is absent for a future, and while the rate is zero.
_FUNDING = {"relative_funding_rate": f.FUNDING_RATE.unquoted, "next_funding_rate_time": f.FUNDING_TIME_MS}
_TICKERS = DeclaredChannel(
    "ticker",
    {**_STATE, "funding_rate": Unread(1), **_FUNDING},
    variants=[{**_STATE, "funding_rate": None, **{key: field.optional for key, field in _FUNDING.items()}}],
    adjust=_complete_funding,
)
_BEST = {
    "symbol": "$symbol",
    "bid": f.BID_PRICE.optional,
    "bidSize": f.BID_AMOUNT.optional,
    "ask": f.ASK_PRICE.optional,
    "askSize": f.ASK_AMOUNT.optional,
}


def _books(time: f.MessageField) -> DeclaredBooks:
    level = '{"price":%s,"qty":%s}'
    sides = {"bids": f.BIDS.levels(level), "asks": f.ASKS.levels(level)}
    update = {**_HEAD, **_ORDER, "qty": _AMOUNT, "seq": f.COUNTER, "timestamp": time}
    snapshot = {**_SNAPSHOT_HEAD, "timestamp": time, "seq": f.SEQUENCE, "tickSize": Unread(), **sides}
    return DeclaredBooks(_SOCKET, DeclaredChannel("book", update, snapshot=snapshot))


CONTRACTS = DeclaredSegment(
    [
        DeclaredTrades(_SOCKET, _TRADES, recent=_RECENT, past=_PAST),
        _books(f.TIME_MS),
        DeclaredDerivatives(_SOCKET, _TICKERS),
        DeclaredLiquidations(_SOCKET, _LIQUIDATIONS, is_sample=False),
    ],
    best_prices=RestCall("/derivatives/api/v3/tickers", {"tickers": [_BEST]}),
    # Early in 2019, trades had no id, and book updates no time.
    captured=[DeclaredTrades(_SOCKET, DeclaredChannel("trade", {**_HEAD, **_FILL})), _books(f.TIME_MS.optional)],
)
