"""An exchange's best bid and ask as a message."""

from __future__ import annotations

from ingestors.exchanges.trade_parsing import Scale
from relay.protocol.books.levels import PriceLevels
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["make_quote"]


def make_quote(
    scale: Scale,
    bid: tuple[bytes, bytes] | None,
    ask: tuple[bytes, bytes] | None,
    *,
    time_ns: int,
    received_ns: int,
    sequence: int | None = None,
) -> Quote:
    """Return the quote of each side's price and amount, which are JSON strings or numbers. The amount 0 is no side.

    Raises:
        ValueError: a number is invalid.
    """
    levels = PriceLevels(scale.price_decimals, scale.amount_decimals)
    levels.apply_json(b"[[%b,%b]]" % bid if bid else b"", b"[[%b,%b]]" % ask if ask else b"", 0)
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
