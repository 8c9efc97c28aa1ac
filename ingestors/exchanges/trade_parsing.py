"""Text to scaled integers and nanoseconds on the hot path: no binary float, no Decimal, one pass."""

from __future__ import annotations

import re
from collections.abc import Iterable
from decimal import Decimal
from functools import lru_cache
from typing import Annotated

import msgspec

from ingestors.engine.values import Listing
from ingestors.feeds.engine.values import BadMessage, LiveTrade
from relay.errors import RelayError
from relay.model.scaled import INT64_MAX, STORED_DECIMALS, decimals_needed
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN, parse_iso_ns

__all__ = [
    "BAD",
    "TEXT_LENGTH_MAX",
    "UNREADABLE",
    "IsoTimes",
    "Scale",
    "SequenceNumber",
    "decoded_each",
    "excerpt",
    "head_text",
    "is_rate_error",
    "make_trade",
    "make_unnumbered",
    "rescaled",
    "scaled",
    "ticks_ns",
]

BAD = (ValueError, RelayError)
"""The exceptions that reading a trade's fields can raise."""
UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""The exceptions that decoding arbitrary bytes can raise."""
TEXT_LENGTH_MAX = 64
_DECIMALS_SENT_MAX = 2 * STORED_DECIMALS
"""The most decimals that a 64-bit scaled number can have and still be stored exactly.

Decimals beyond the stored eighteen must be trailing zeros, and 64 bits hold at most eighteen of those.
"""
_EXPONENT = re.compile(r"([0-9]+)(?:\.([0-9]+))?[eE]([+-]?[0-9]{1,2})", re.ASCII)
_POWERS: tuple[int, ...] = tuple(10**n for n in range(64))
_EXCERPT_LENGTH = 120

SequenceNumber = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]


class Scale(msgspec.Struct, frozen=True, gc=False):
    """A market's ticker and the fewest decimals that its numbers are written with."""

    ticker: str
    price_decimals: int
    amount_decimals: int

    @classmethod
    def of(cls, listing: Listing) -> Scale:
        """Return the scale that the listing's price and amount increments require."""
        return cls(str(listing.ticker), _decimals(listing.price_increment), _decimals(listing.amount_increment))


class IsoTimes:
    """Parses ISO 8601 times, caching the part up to the second."""

    __slots__ = ("_head", "_head_ns")

    def __init__(self) -> None:
        self._head = ""
        self._head_ns = 0

    def ns(self, text: str) -> int:
        """Return nanoseconds since the epoch.

        Raises:
            PeerError: the text is no time, or one outside of 1985 to 2100.
        """
        head = text[:19]
        rest = text[19:]
        if head != self._head:
            self._head_ns = parse_iso_ns(f"{head}Z")
            self._head = head
        fraction = rest[1:-1]
        if rest[:1] != "." or rest[-1:] != "Z" or len(fraction) > 9 or not (fraction.isascii() and fraction.isdigit()):
            return self._head_ns if rest == "Z" else parse_iso_ns(text)
        return self._head_ns + int(fraction) * _POWERS[9 - len(fraction)]


def ticks_ns(value: int) -> int:
    """Return nanoseconds of a time in milliseconds or microseconds, recognised by its magnitude.

    Raises:
        ValueError: the time is outside 1985 to 2100 in both units.
    """
    if TIME_NS_MIN <= (time_ns := value * 1_000_000) <= TIME_NS_MAX:
        return time_ns
    if TIME_NS_MIN <= (time_ns := value * 1_000) <= TIME_NS_MAX:
        return time_ns
    raise ValueError(f"time {value} is out of range in ms and in us")


def scaled(text: str, decimals_min: int) -> tuple[int, int]:
    """Parse a positive number exactly into a scaled integer; return its units and its number of decimals.

    Args:
        text: plain (``0.10``) or with an exponent (``1e-7``).
        decimals_min: the fewest decimals of the result. Trailing zeros beyond them are removed.

    Raises:
        ValueError: the text is not a positive number, has more than 18 decimals, or does not fit an int64.
    """
    whole, dot, fraction = text.partition(".")
    digits = whole + fraction
    decimals = len(fraction)
    if not (digits.isascii() and digits.isdigit()) or len(text) > TEXT_LENGTH_MAX:
        digits, decimals = _parse_exponent_notation(text)
    elif not whole or (dot and not fraction):
        raise ValueError(f"expected a number, got {text!r}")
    if decimals > decimals_min:
        kept = digits.rstrip("0")
        cut = min(len(digits) - len(kept), decimals - decimals_min)
        if cut:
            digits = digits[:-cut]
            decimals = decimals - cut
    units = int(digits) if digits else 0
    if decimals < decimals_min:
        units *= _POWERS[decimals_min - decimals]
        decimals = decimals_min
    if not 0 < units <= INT64_MAX or decimals > STORED_DECIMALS:
        raise ValueError(f"expected a number above zero in 64 bits and 18 decimals, got {text[:TEXT_LENGTH_MAX]!r}")
    return units, decimals


def rescaled(units: int, decimals: int, decimals_min: int) -> tuple[int, int]:
    """Normalize ``units x 10^-decimals`` to the units and decimals that :func:`scaled` would return for its text.

    Args:
        units: above zero, 64 bits.
        decimals: the scale of ``units``; negative for multiples of ten.
        decimals_min: the fewest decimals of the result.

    Raises:
        ValueError: the number is not positive, has more than 18 decimals, or does not fit an int64.
    """
    if units > 0 and decimals_min <= decimals <= _DECIMALS_SENT_MAX:
        found, rest = divmod(units, _POWERS[decimals - decimals_min])
        if not rest and found <= INT64_MAX:
            # The common case.
            return found, decimals_min
    found, shown = _strip_trailing_zeros(units, decimals) if units > 0 else (0, 0)
    if shown < decimals_min:
        found = found * _POWERS[min(decimals_min - shown, STORED_DECIMALS + 1)]
        shown = decimals_min
    if not 0 < found <= INT64_MAX or shown > STORED_DECIMALS:
        raise ValueError(
            f"expected a number above zero in 64 bits and 18 decimals, got {units} with {decimals} decimals"
        )
    return found, shown


def make_trade(
    scale: Scale,
    number: int,
    time_ns: int,
    *,
    price: str,
    amount: str,
    taker_buy: bool,
    received_ns: int,
    sequence: int | None = None,
    is_block: bool | None = None,
) -> LiveTrade:
    """Build a trade from the price and amount strings that an exchange sent.

    Raises:
        ValueError: price, amount or id are invalid.
    """
    if not 0 <= number <= INT64_MAX:
        raise ValueError(f"expected a trade id in 64 bits, got {number}")
    if sequence is not None and not 0 <= sequence <= INT64_MAX:
        raise ValueError(f"expected a sequence number in 64 bits, got {sequence}")
    price_units, price_decimals = scaled(price, scale.price_decimals)
    amount_units, amount_decimals = scaled(amount, scale.amount_decimals)
    return LiveTrade(
        number,
        time_ns,
        price_units,
        amount_units,
        price_decimals,
        amount_decimals,
        taker_buy,
        received_ns,
        sequence,
        is_block=is_block,
    )


def make_unnumbered(
    scale: Scale,
    native_id: str,
    time_ns: int,
    *,
    price: str,
    amount: str,
    taker_buy: bool,
    received_ns: int,
    sequence: int | None = None,
    exchange_id: str | None = None,
    is_block: bool | None = None,
) -> LiveTrade:
    """Build a trade for an exchange whose trade ids are not consecutive.

    Args:
        exchange_id: the id to store, if that is not ``native_id``; empty for none.

    Raises:
        ValueError: price, amount or id are invalid.
    """
    if not 0 < len(native_id) <= 2 * TEXT_LENGTH_MAX:
        raise ValueError(f"expected a trade id, got {native_id[:TEXT_LENGTH_MAX]!r}")
    price_units, price_decimals = scaled(price, scale.price_decimals)
    amount_units, amount_decimals = scaled(amount, scale.amount_decimals)
    numbers = price_units, amount_units, price_decimals, amount_decimals
    ids = native_id, native_id if exchange_id is None else exchange_id
    return LiveTrade(time_ns // 1_000, time_ns, *numbers, taker_buy, received_ns, sequence, *ids, is_block)


def decoded_each[T](
    raws: Iterable[msgspec.Raw], decoder: msgspec.json.Decoder[T], *, ticker: str, bad: list[BadMessage]
) -> list[T]:
    """Decode the rows of a message that failed as a whole one by one, and append the failures to ``bad``."""
    rows: list[T] = []
    for raw in raws:
        try:
            rows.append(decoder.decode(raw))
        except UNREADABLE as error:
            bad.append(BadMessage(ticker, f"unreadable trade: {error}; {excerpt(raw)}"))
    return rows


def excerpt(data: bytes | msgspec.Raw) -> str:
    """Return the beginning of a message for a log."""
    return bytes(memoryview(data)[:_EXCERPT_LENGTH]).decode("utf-8", "replace")


def head_text(data: bytes, key: bytes) -> str:
    """Find a key's first value near the start of a message without parsing the JSON; empty if there is none."""
    match = re.search(rb'"%b"\s*:\s*(?:"([^"]*)"|([0-9]{1,18}),)' % key, data[:1_024])
    return (match[1] or match[2] or b"").decode(errors="replace") if match else ""


def _parse_exponent_notation(text: str) -> tuple[str, int]:
    match = _EXPONENT.fullmatch(text) if len(text) <= TEXT_LENGTH_MAX else None
    if match is None:
        raise ValueError(f"expected a number, got {text[:TEXT_LENGTH_MAX]!r}")
    fraction = match[2] or ""
    decimals = len(fraction) - int(match[3])
    digits = match[1] + fraction
    return (digits, decimals) if decimals >= 0 else (digits + "0" * -decimals, 0)


def _strip_trailing_zeros(units: int, decimals: int) -> tuple[int, int]:
    """Remove the trailing zeros of positive units."""
    while units % 10 == 0:
        units = units // 10
        decimals = decimals - 1
    return units, decimals


@lru_cache(maxsize=256)
def _decimals(increment: Decimal | None) -> int:
    return 0 if increment is None else min(decimals_needed((increment,)), STORED_DECIMALS)


def is_rate_error(text: str) -> bool:
    """Return whether a socket's error text is about the rate of messages."""
    return re.search(r"rate.?limit|msg rate|too many", text, re.IGNORECASE) is not None
