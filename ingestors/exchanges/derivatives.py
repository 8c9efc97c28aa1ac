"""An exchange's mark price, funding, open interest and liquidations as messages."""

from __future__ import annotations

from relay.model.scaled import parse_number, plain_text, stored_number
from relay.model.times import TIME_NS_MAX
from relay.protocol.v1.contract_pb2 import DerivativeTicker, Liquidation

__all__ = ["make_derivative", "make_liquidation"]


def make_derivative(
    ticker: str,
    *,
    time_ns: int,
    received_ns: int,
    mark_price: str | None = None,
    index_price: str | None = None,
    funding_rate: str | None = None,
    funding_interval_seconds: int | None = None,
    funding_time_ns: int | None = None,
    open_interest: str | None = None,
) -> DerivativeTicker:
    """Build a partial update of a contract's state, which the feed merges into the whole state.

    An argument of None leaves its field unchanged, and "" or 0 removes the field.

    A price or an open interest of zero is an exchange's placeholder, and removes the field too.

    Args:
        time_ns: the exchange's timestamp, or 0 if it sends none.
        funding_time_ns: the time of the next settlement.
        open_interest: one side's open positions, in the market's unit of amount.

    Raises:
        ValueError: a number is invalid.
    """
    if not 0 <= (funding_time_ns or 0) <= TIME_NS_MAX:
        raise ValueError(f"expected a funding time before 2100, got {funding_time_ns} ns")
    return DerivativeTicker(
        ticker=ticker,
        timestamp=time_ns or received_ns,
        received_at=received_ns,
        mark_price=mark_price and _nonzero_number_text(mark_price),
        index_price=index_price and _nonzero_number_text(index_price),
        funding_rate=funding_rate and _normalize_number_text(funding_rate, is_signed=True),
        funding_interval_seconds=funding_interval_seconds,
        funding_time=funding_time_ns,
        open_interest=open_interest and _nonzero_number_text(open_interest),
    )


def make_liquidation(
    ticker: str, *, time_ns: int, received_ns: int, price: str, amount: str, is_long: bool, is_sample: bool
) -> Liquidation:
    """Return a liquidation. ``is_long`` is the side of the position, which a sell order closes.

    Raises:
        ValueError: a number is invalid.
    """
    return Liquidation(
        ticker=ticker,
        timestamp=time_ns or received_ns,
        received_at=received_ns,
        price=_normalize_number_text(price),
        amount=_normalize_number_text(amount),
        is_long=is_long,
        is_sample=is_sample,
    )


def _nonzero_number_text(text: str) -> str:
    checked = _normalize_number_text(text)
    return "" if checked == "0" else checked


def _normalize_number_text(text: str, *, is_signed: bool = False) -> str:
    if stored_number(text) < 0 and not is_signed:
        raise ValueError(f"expected a number of zero or more, got {text}")
    return plain_text(parse_number(text))
