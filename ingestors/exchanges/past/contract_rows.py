"""An exchange's rows of open interest and of mark and index candles as numbered messages."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

from ingestors.exchanges.numbers import number, whole
from relay.errors import PeerError
from relay.model.kinds.candles.value import CANDLE_PRICES, FETCHED_SECONDS, candle_number, check_prices
from relay.model.kinds.kind import Kind, time_number
from relay.model.scaled import plain_text, stored_number
from relay.model.times import from_unit
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.contract_pb2 import OpenInterest

__all__ = ["open_interest", "price_candle", "read_page"]


def read_page[T](rows: Sequence[Any], read: Callable[[Any], T | None]) -> list[T]:
    """Return a page's valid rows. Invalid rows and placeholders are dropped, so their time remains a hole.

    Raises:
        PeerError: BAD_ANSWER if no row is valid, which means that the format has changed.
    """
    found = []
    for row in rows:
        with suppress(ValueError, LookupError, TypeError, PeerError):
            found.append(read(row))
    if rows and not found:
        raise PeerError(f"expected valid rows, got {rows[0]!r:.120}", code=ErrorCode.BAD_ANSWER)
    return [one for one in found if one is not None]


def price_candle(kind: Kind, row: Iterable[object]) -> Any:
    """Return the candle of a row that begins with its start in milliseconds, open, high, low and close."""
    start_ms, *values = row
    start_ns = from_unit(whole(start_ms), "ms")
    texts = {name: plain_text(number(value)) for name, value in zip(CANDLE_PRICES, values[:4], strict=True)}
    check_prices({name: stored_number(text) for name, text in texts.items()})
    fields = {
        "timestamp": start_ns,
        "number": candle_number(start_ns, FETCHED_SECONDS),
        "period_seconds": FETCHED_SECONDS,
    }
    return kind.message(**fields, **texts)


def open_interest(time_ms: object, amount: object, quote_amount: object = None) -> OpenInterest | None:
    """Return a sample, or None for the placeholder 0. ``amount`` is of one side, in the market's unit."""
    time_ns = from_unit(whole(time_ms), "ms")
    sample = OpenInterest(timestamp=time_ns, number=time_number(time_ns), amount=_checked_amount_text(amount))
    if not stored_number(sample.amount):
        return None
    if quote_amount is not None and number(quote_amount):
        sample.quote_amount = _checked_amount_text(quote_amount)
    return sample


def _checked_amount_text(value: object) -> str:
    text = plain_text(number(value))
    if stored_number(text) < 0:
        raise ValueError(f"expected an amount of at least 0, got {text}")
    return text
