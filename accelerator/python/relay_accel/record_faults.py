"""Finds the field that caused a record's encoding or decoding to fail."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Any

from relay_accel._native import AccelError
from relay_accel._sbe import DecodeError, EncodeError
from relay_accel.record_types import Field

__all__ = ["FAULTS", "cut_off", "unreadable", "unwritable"]

FAULTS = (ValueError, TypeError, KeyError, AttributeError, OverflowError, struct.error, AccelError)
"""The exceptions that conversions and classes raise for invalid values."""


def cut_off(available: int, offset: int, length: int) -> str:
    """Describe a truncated record."""
    return f"byte {offset}: expected {length} bytes, {max(available - offset, 0)} are left"


def unwritable(record: str, fields: Iterable[Field], values: Iterable[Any]) -> EncodeError:
    """Return the error for the first value that does not fit its field; ``record`` is the class's name."""
    for field, value in zip(fields, values, strict=True):
        try:
            struct.pack(f"<{field.code}", value if field.write is None else field.write(value))
        except FAULTS as error:
            shown, why = repr(value), "" if field.write is None else _reason_suffix(error)
            return EncodeError(f"{record}.{field.name}: expected {field.expected}, got {shown:.80}{why}")
    return EncodeError(f"{record}: its values changed while it was written")


def unreadable(
    record: str, fields: Iterable[Field], values: Iterable[Any], offset: int, refusal: Exception
) -> DecodeError:
    """Return the error for the first invalid raw value, or else the one that the class raised."""
    raw = tuple(values)
    for field, value in zip(fields, raw, strict=True):
        try:
            if field.read is not None:
                field.read(value)
        except FAULTS as error:
            place, shown = f"byte {offset + field.offset}: {record}.{field.name}", repr(value)
            return DecodeError(f"{place} is {shown:.80}, expected {field.expected}{_reason_suffix(error)}")
    return DecodeError(f"byte {offset}: {record} refuses {raw!r:.200}: {refusal}")


def _reason_suffix(error: Exception) -> str:
    """Return the error's text as a suffix for a message; empty for a KeyError, whose text adds nothing."""
    return "" if isinstance(error, KeyError) else f": {error}"
