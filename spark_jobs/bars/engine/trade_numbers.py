"""The trade numbers of a ticker that have been seen, and their form in a snapshot."""

from __future__ import annotations

from typing import Any

import msgspec

from relay.model.intervals import IntervalSet

__all__ = ["TradeNumbers", "decode_numbers", "encode_numbers"]


class TradeNumbers(IntervalSet):
    """A bounded interval set. Numbers arrive nearly in order, so there are few spans.

    Attributes:
        forgotten: how many gaps between spans were closed to keep the bound.
    """

    forgotten = 0

    def extend(self, first: int, last: int) -> bool:
        """Add a range of numbers if it directly follows the highest number. Return whether it was added."""
        follows = bool(self._lasts) and self._lasts[-1] + 1 == first
        if follows:
            self._lasts[-1] = last
        return follows

    def add_bounded(self, number: int, *, spans_max: int) -> bool:
        """Add a number; return whether it is new."""
        is_new = self.add(number)
        if len(self._firsts) > spans_max:
            # To bound memory, treat the oldest gap as filled. A trade from it would be days late.
            self.add_span(self._lasts[0], self._firsts[1])
            self.forgotten += 1
        return is_new


class _StoredNumbers(msgspec.Struct):
    firsts: tuple[int, ...] = ()
    lasts: tuple[int, ...] = ()
    forgotten: int = 0


def encode_numbers(numbers: TradeNumbers) -> object:
    """msgspec's ``enc_hook``."""
    spans = numbers.spans
    return _StoredNumbers(tuple(first for first, _ in spans), tuple(last for _, last in spans), numbers.forgotten)


def decode_numbers(_: type, fields: Any) -> TradeNumbers:
    """msgspec's ``dec_hook``."""
    stored = msgspec.convert(fields, _StoredNumbers)
    numbers = TradeNumbers(zip(stored.firsts, stored.lasts, strict=True))
    numbers.forgotten = stored.forgotten
    return numbers
