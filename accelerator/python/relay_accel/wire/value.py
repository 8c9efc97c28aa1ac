"""The base class of all frames."""

from __future__ import annotations

from dataclasses import fields
from typing import TYPE_CHECKING, Any, ClassVar, Self

from relay_accel import _wire

if TYPE_CHECKING:
    from collections.abc import Buffer

__all__ = ["WireValue", "refusal"]


class WireValue:
    """A frozen value whose bytes are laid out by a specification. Fields are checked when it is decoded or encoded."""

    __slots__ = ()
    _kind: ClassVar[str]

    @classmethod
    def decode(cls, buffer: Buffer, offset: int = 0) -> Self:
        """Decode a copy of the value at ``offset`` in a contiguous buffer.

        Raises:
            WireError: TRUNCATED (the buffer is too short), INVALID (a field has an impossible value) or CHECKSUM.
            ValueError: the offset is outside the buffer.
        """
        return cls._from_values(_wire.decode(cls._kind, buffer, offset))

    def encode(self, buffer: Buffer, offset: int = 0) -> int:
        """Write the value at ``offset`` and return its length. On failure the buffer is unchanged.

        Raises:
            WireError: INVALID (a field has an impossible value) or TRUNCATED (the buffer is too short).
            ValueError: the offset is outside the buffer.
        """
        data = self.to_bytes()
        with memoryview(buffer) as given, given.cast("B") as view:
            if not 0 <= offset <= len(view):
                raise ValueError(f"expected an offset within the buffer of {len(view)} bytes, got {offset}")
            if len(data) > len(view) - offset:
                left = len(view) - offset
                raise refusal("TRUNCATED", "buffer", offset, f"{len(data)} bytes", f"{left} bytes")
            view[offset : offset + len(data)] = data
        return len(data)

    def to_bytes(self) -> bytes:
        """Return the bytes of the value.

        Raises:
            WireError: INVALID; a field has an impossible value.
            OverflowError: a number is too large for its field.
        """
        return _wire.encode(self._kind, self._values())

    @classmethod
    def _from_values(cls, values: tuple[Any, ...]) -> Self:
        return cls(*values)

    def _values(self) -> tuple[Any, ...]:
        return tuple(getattr(self, field.name) for field in fields(self))  # type: ignore[arg-type]


def refusal(code: str, field: str, offset: int, expected: str, got: str) -> _wire.WireError:
    """Return an error like those of the compiled module."""
    error = _wire.WireError(f"{field} at byte {offset}: expected {expected}, got {got}")
    error.code, error.field, error.offset, error.expected, error.got = code, field, offset, expected, got
    return error
