"""An exchange's best bid and ask as a message."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import lru_cache
from typing import Any

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.trade_parsing import BAD, Scale
from ingestors.feeds.engine.witness import BestLevels
from relay.model.books.levels import PriceLevels
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["best_of", "level_json", "make_quote", "polled_quotes", "quote_of_levels"]

_CACHED_MARKETS = 16_384


def make_quote(
    scale: Scale,
    bid: tuple[bytes, bytes] | None,
    ask: tuple[bytes, bytes] | None,
    *,
    time_ns: int,
    received_ns: int,
    sequence: int | None = None,
) -> Quote:
    """Build a quote from each side's price and amount, as JSON strings or numbers. An amount of 0 is an empty side.

    Raises:
        ValueError: a number is invalid.
    """
    bids = b"[[%b,%b]]" % bid if bid else b""
    asks = b"[[%b,%b]]" % ask if ask else b""
    return quote_of_levels(scale, bids, asks, time_ns=time_ns, received_ns=received_ns, sequence=sequence)


def quote_of_levels(
    scale: Scale, bids: bytes, asks: bytes, *, time_ns: int, received_ns: int, sequence: int | None = None
) -> Quote:
    """Build a quote from the best of some levels, which are JSON as for ``PriceLevels.apply_json``.

    Raises:
        ValueError: a number is invalid.
    """
    levels = PriceLevels(scale.price_decimals, scale.amount_decimals)
    levels.apply_json(bids, asks, 0)
    (bid_price, bid_amount, ask_price, ask_amount) = levels.best()
    (price_decimals, amount_decimals) = levels.decimals
    return Quote(
        ticker=scale.ticker,
        timestamp=time_ns or received_ns,
        received_at=received_ns,
        sequence=sequence,
        price_decimals=price_decimals,
        amount_decimals=amount_decimals,
        bid_price=bid_price,
        bid_amount=bid_amount,
        ask_price=ask_price,
        ask_amount=ask_amount,
    )


def polled_quotes(
    rows: Iterable[tuple[Listing, Mapping[str, Any] | None]],
    levels: Callable[[Mapping[str, Any]], Iterable[Hashable]],
    *,
    received_ns: int,
    time_ns: Callable[[Mapping[str, Any]], int] = lambda _: 0,
) -> list[Quote]:
    """Return the quotes in a REST answer. A market whose row is absent or unreadable is left out.

    Args:
        levels: returns a row's bid price, bid amount, ask price and ask amount. Those of an empty side are empty.
    """
    quotes = []
    for listing, row in rows:
        if row is None:
            continue
        try:
            quote = Quote.FromString(_polled_levels(Scale.of(listing), *levels(row)))
            quote.timestamp = time_ns(row) or received_ns
        except (*BAD, LookupError, TypeError):
            continue
        quote.received_at = received_ns
        quotes.append(quote)
    return quotes


@lru_cache(_CACHED_MARKETS, typed=True)
def _polled_levels(scale: Scale, bid_price: object, bid_amount: object, ask_price: object, ask_amount: object) -> bytes:
    """Return a serialized quote without times. Only silent markets are polled, so their levels seldom change."""
    sides = level_json(bid_price, bid_amount), level_json(ask_price, ask_amount)
    return quote_of_levels(scale, *sides, time_ns=0, received_ns=0).SerializeToString()


def best_of(quote: Quote) -> BestLevels:
    """Return a quote's levels in the form in which they are compared."""
    levels = quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount
    return BestLevels.of(levels, (quote.price_decimals, quote.amount_decimals))


def level_json(price: object, amount: object) -> bytes:
    """Return a side that has one level. It is empty without an amount, or if the price is empty or zero."""
    is_empty = not (price and amount) or not str(price).strip("0.")
    return b"" if is_empty else msgspec.json.encode(((price, amount),))
