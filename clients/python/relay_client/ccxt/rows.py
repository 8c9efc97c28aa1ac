"""The SDK's values as the plain lists and dictionaries from which ccxt's results are made."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from relay.model.kinds.candles.value import PriceCandle
from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.quote.value import Quote
from relay.model.periods import MILLISECOND_NS
from relay.model.scaled import plain_text
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.statistics import TickerStatistics
from relay_client.values.symbols import Symbol
from relay_client.values.tick import Tick

__all__ = [
    "book_row",
    "candle_row",
    "derivative_row",
    "market_row",
    "price_candle_row",
    "quote_row",
    "statistics_row",
    "trade_row",
]


def candle_row(bar: Bar) -> list[Any]:
    """Return start, open, high, low, close and volume."""
    numbers = (bar.open, bar.high, bar.low, bar.close, bar.volume)
    return [round(bar.start.timestamp() * 1_000), *(None if one is None else float(one) for one in numbers)]


def trade_row(tick: Tick) -> list[Any]:
    """Return time, id, side, price and amount. The numbers stay text, from which ccxt computes an exact cost."""
    side = {True: "buy", False: "sell", None: None}[tick.taker_buy]
    return [tick.time_ns // MILLISECOND_NS, tick.trade_id, side, tick.price_text, tick.amount_text]


def book_row(book: Book) -> dict[str, Any]:
    """Return an order book without its symbol."""
    sides = {name: [[float(one.price), float(one.amount)] for one in getattr(book, name)] for name in ("bids", "asks")}
    return sides | {"timestamp": book.time_ns // MILLISECOND_NS, "nonce": book.sequence}


def market_row(market: Symbol) -> dict[str, Any]:
    """Return the fields of ccxt's market structure that the relay knows."""

    def number(text: str) -> float | None:
        return float(text) if text else None

    symbol = market.ticker.rpartition(".")[0]
    is_contract = market.settle is not None
    kind = "spot" if not is_contract else "future" if "-" in symbol.partition(":")[2] else "swap"
    minima = {"amount": market.min_amount, "cost": market.min_notional, "price": "", "leverage": ""}
    return {
        "id": market.native_symbol,
        "lowercaseId": market.native_symbol.lower(),
        "symbol": symbol,
        **{name + end: getattr(market, name) for name in ("base", "quote", "settle") for end in ("", "Id")},
        "type": kind,
        **{name: name == kind for name in ("spot", "margin", "swap", "future", "option")},
        "active": market.status == "ACTIVE",
        "contract": is_contract,
        "linear": market.settle == market.quote if is_contract else None,
        "inverse": market.settle == market.base if is_contract else None,
        "contractSize": number(market.contract_size or ""),
        "expiry": market.expires_at_ns and market.expires_at_ns // 10**6,
        "precision": {"amount": number(market.amount_increment), "price": number(market.price_increment)},
        "limits": {name: {"min": number(text), "max": None} for name, text in minima.items()},
        "info": {},
    }


def price_candle_row(candle: PriceCandle) -> list[Any]:
    """Return start, open, high, low and close."""
    return [candle.time_ns // MILLISECOND_NS, *map(float, (candle.open, candle.high, candle.low, candle.close))]


def quote_row(quote: Quote) -> dict[str, Any]:
    """Return the best prices as the fields of a ticker, with numbers as text."""
    numbers = {
        "bid": quote.bid_price,
        "bidVolume": quote.bid_amount,
        "ask": quote.ask_price,
        "askVolume": quote.ask_amount,
    }
    return _numbers_to_text(numbers) | {"timestamp": quote.time_ns // MILLISECOND_NS}


def statistics_row(day: TickerStatistics) -> dict[str, Any]:
    """Return the fields of a ticker, with numbers as text."""
    numbers = {name: getattr(day, name) for name in ("open", "high", "low", "last", "bid", "ask")}
    numbers |= {"close": day.last, "percentage": day.change_percent}
    numbers |= {"baseVolume": day.volume, "quoteVolume": day.quote_volume}
    return _numbers_to_text(numbers) | {"timestamp": round(day.time.timestamp() * 1_000)}


def derivative_row(state: DerivativeTicker) -> dict[str, Any]:
    """Return a contract's state, with numbers as text."""
    numbers = {name: getattr(state, name) for name in ("mark_price", "index_price", "funding_rate", "open_interest")}
    return _numbers_to_text(numbers) | {
        "timestamp": state.time_ns // MILLISECOND_NS,
        "funding_time": state.funding_time_ns and state.funding_time_ns // MILLISECOND_NS,
        "interval": state.funding_interval_seconds,
    }


def _numbers_to_text(numbers: dict[str, Decimal | None]) -> dict[str, Any]:
    return {name: None if number is None else plain_text(number) for name, number in numbers.items()}
