"""Fixed records: packed structs of one length, from an annotated class or a NumPy dtype.

Example::

    class Quote(NamedTuple):
        at_ns: u64
        price: Annotated[Decimal, Decimal64()]
        symbol: Annotated[str, Characters(6)]

    QUOTES = RecordCodec(Quote, length=24)
    data = QUOTES.encode(Quote(1, Decimal("67000.25"), "BTC"))
    QUOTES.decode(data).price, QUOTES.to_numpy(data * 1000)["at_ns"]

Single records are converted by the ``struct`` module, which is faster for this than :mod:`relay_accel.sbe`. Batches are
NumPy views of the bytes. Errors: :class:`~relay_accel.sbe.DecodeError`, :class:`~relay_accel.sbe.EncodeError`. Layout:
proto/spec/0015.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal

from relay_accel._sbe import DecodeError, EncodeError
from relay_accel.record_faults import FAULTS, cut_off, unreadable, unwritable
from relay_accel.record_layout import fields_of, gaps
from relay_accel.record_types import LENGTH_MAX, Field

if TYPE_CHECKING:
    from collections.abc import Buffer

    import numpy as np
    import numpy.typing as npt

__all__ = ["RecordCodec"]

_WORD = 8
# The exceptions that the struct module raises for an offset past the end of the buffer.
_OUT_OF_BOUNDS_ERRORS = (struct.error, IndexError, OverflowError)


class RecordCodec[T]:
    """Encodes and decodes records of one class. It is immutable, so create it once.

    Args:
        value: a ``NamedTuple`` (fastest) or a ``dataclass(frozen=True)``, annotated with the types of
            :mod:`relay_accel.records`. Fields are packed, unless :class:`At` sets an offset.
        length: the record's size in bytes, including trailing padding; a multiple of 8.

    Raises:
        TypeError: a field does not have a fixed size.
        ValueError: fields overlap, or the length is too short or not a multiple of 8.
    """

    def __init__(
        self, value: type[T], *, length: int | None = None, byte_order: Literal["little", "big"] = "little"
    ) -> None:
        if byte_order not in ("little", "big"):
            raise ValueError(f"expected byte order 'little' or 'big', got {byte_order!r}")
        self._value: Any = value
        self._fields = fields_of(value)
        self._length = _checked_record_length(value.__name__, self._fields, length)
        self._order = "<" if byte_order == "little" else ">"
        self._struct = struct.Struct(self._order + _struct_format(self._fields, self._length))
        self._bytes = struct.Struct(f"{self._length}s")
        self._reads = tuple((i, f.read) for i, f in enumerate(self._fields) if f.read is not None)
        self._writes = tuple((i, f.write) for i, f in enumerate(self._fields) if f.write is not None)
        make: Any = getattr(value, "_make", None)
        self._make = make or (lambda raw: self._value(*raw))
        names = [field.name for field in self._fields]
        self._row: Any = iter if make else lambda record: [getattr(record, name) for name in names]

    @classmethod
    def of_dtype(cls, dtype: npt.DTypeLike, *, name: str = "Record") -> RecordCodec[Any]:
        """Return the codec of a structured dtype: its offsets, padding and byte order; values are named tuples.

        Fields may be any number type except float16, ``S`` (zero-padded bytes) and ``V`` (bytes), in the order of
        their offsets, all numbers in one byte order.

        Raises:
            TypeError: a field has an unsupported type.
            ValueError: fields overlap, or the length is not a multiple of 8.
            ImportError: NumPy is not installed (extra ``numpy``).
        """
        from relay_accel.record_arrays import declared_by

        value, length, byte_order = declared_by(dtype, name)
        return RecordCodec(value, length=length, byte_order=byte_order)

    @property
    def value(self) -> type[T]:
        """Class of the records."""
        found: type[T] = self._value
        return found

    @property
    def fields(self) -> tuple[Field, ...]:
        """The layout, by offset."""
        return self._fields

    @property
    def length(self) -> int:
        """Length of a record in bytes, including padding."""
        return self._length

    @property
    def byte_order(self) -> Literal["little", "big"]:
        """Byte order of all numbers."""
        return "little" if self._order == "<" else "big"

    @property
    def padding(self) -> tuple[tuple[int, int], ...]:
        """The (start, end) ranges of padding, which is written as zero and ignored when read."""
        return gaps(self._fields, self._length)

    @cached_property
    def dtype(self) -> np.dtype[Any]:
        """The same layout in NumPy: enums are their numbers, Decimal64 fields their mantissas."""
        from relay_accel.record_arrays import dtype_of

        return dtype_of(self._fields, self._length, self._order)

    def encode(self, record: T) -> bytes:
        """Return a record's bytes.

        Raises:
            EncodeError: a value does not fit its field, or is not exact in it.
            TypeError: not a record of this codec's class.
        """
        if not isinstance(record, self._value):
            raise TypeError(f"expected a {self._value.__name__}, got {type(record).__name__}")
        raw = [*self._row(record)]
        try:
            for index, write in self._writes:
                raw[index] = write(raw[index])
            return self._struct.pack(*raw)
        except FAULTS as error:
            raise unwritable(self._value.__name__, self._fields, self._row(record)) from error

    def encode_into(self, buffer: Buffer, record: T, offset: int = 0) -> int:
        """Write a record into a caller's buffer; return where it ends.

        Args:
            buffer: writable and contiguous: bytearray, memoryview, an array. For space claimed in a ring, use
                ``put(encode(record))``.
            offset: of the record, in bytes.

        Raises:
            EncodeError: as in :meth:`encode`, or the buffer is too short. Nothing is written.
        """
        data = self.encode(record)
        if offset < 0:
            raise EncodeError(f"expected an offset of 0 or more, got {offset}")
        try:
            self._bytes.pack_into(buffer, offset, data)
        except _OUT_OF_BOUNDS_ERRORS as error:
            raise EncodeError(cut_off(memoryview(buffer).nbytes, offset, self._length)) from error
        return offset + self._length

    def encode_all(self, records: Iterable[T]) -> bytes:
        """Return records back to back, as :meth:`FixedProducer.push` takes them.

        Raises:
            EncodeError, TypeError: as in :meth:`encode`; the message begins with the record's index.
        """
        done: list[bytes] = []
        try:
            done.extend(map(self.encode, records))
        except (EncodeError, TypeError) as error:
            raise type(error)(f"record {len(done)}: {error}") from error
        return b"".join(done)

    def decode(self, buffer: Buffer, offset: int = 0) -> T:
        """Return the record at ``offset``; padding is ignored.

        Raises:
            DecodeError: the record is truncated, or an enum or text is invalid.
        """
        if offset < 0:
            raise DecodeError(f"expected an offset of 0 or more, got {offset}")
        try:
            raw: Any = self._struct.unpack_from(buffer, offset)
        except _OUT_OF_BOUNDS_ERRORS as error:
            raise DecodeError(cut_off(memoryview(buffer).nbytes, offset, self._length)) from error
        return self._to_record(raw, offset)

    def decode_all(self, buffer: Buffer, offset: int = 0, count: int | None = None) -> list[T]:
        """Return consecutive records; see :meth:`to_numpy` for many.

        Args:
            buffer: a ``Batch`` of a fixed-item ring, or any bytes.
            offset: where the first one begins, in bytes.
            count: how many; all that follow by default.

        Raises:
            DecodeError: as in :meth:`decode`, or the last record is truncated.
        """
        span = self._checked_byte_count(buffer, offset, count)
        rows = self._struct.iter_unpack(_as_byte_view(buffer)[offset : offset + span])
        return [
            self._to_record(raw, at) for at, raw in zip(range(offset, offset + span, self._length), rows, strict=True)
        ]

    def to_numpy(self, buffer: Buffer, offset: int = 0, count: int | None = None) -> npt.NDArray[Any]:
        """Return consecutive records as a read-only structured array over the buffer, without a copy.

        Args:
            buffer, offset, count: as in :meth:`decode_all`; the array keeps the buffer.

        Returns:
            Shape ``(count,)``, of :attr:`dtype`. Enum values are validated.

        Raises:
            DecodeError: as in :meth:`decode_all`.
            ImportError: NumPy is not installed (extra ``numpy``).
        """
        from relay_accel.record_arrays import array_over

        span = self._checked_byte_count(buffer, offset, count)
        return array_over(self, _as_byte_view(buffer)[offset : offset + span], offset)

    def from_numpy(self, records: npt.NDArray[Any]) -> memoryview:
        """Return the records' bytes, without a copy if the array is contiguous and its padding is zero.

        Args:
            records: one-dimensional, of :attr:`dtype`.

        Raises:
            EncodeError: an enum value is unknown.
            ValueError: the dtype or shape is wrong.
        """
        from relay_accel.record_arrays import bytes_of

        return bytes_of(self, records)

    def __repr__(self) -> str:
        return f"RecordCodec({self._value.__name__}, {self._length} bytes, {self.byte_order}-endian)"

    def _to_record(self, raw: Any, offset: int) -> T:
        try:
            values = [*raw] if self._reads else raw
            for index, read in self._reads:
                values[index] = read(values[index])
            made: T = self._make(values)
        except FAULTS as error:
            raise unreadable(self._value.__name__, self._fields, raw, offset, error) from error
        return made

    def _checked_byte_count(self, buffer: Buffer, offset: int, count: int | None) -> int:
        left = memoryview(buffer).nbytes - offset
        whole = left // self._length if count is None else count
        if offset < 0 or left < 0 or whole < 0 or (count is None and left % self._length):
            raise DecodeError(
                f"expected whole records of {self._length} bytes from byte {offset} on, {left} bytes are there"
            )
        if whole * self._length > left:
            raise DecodeError(f"expected {whole} records of {self._length} bytes, {left} bytes are there")
        return whole * self._length


def _as_byte_view(buffer: Buffer) -> memoryview:
    """Return the buffer as bytes. An empty one may have a shape that cannot be cast."""
    view = memoryview(buffer)
    return view.cast("B") if view.nbytes else memoryview(b"")


def _checked_record_length(name: str, fields: tuple[Field, ...], wanted: int | None) -> int:
    end = fields[-1].end if fields else 0
    length = end if wanted is None else wanted
    if length < end:
        raise ValueError(f"{name}: expected a length of at least {end} bytes, where the last field ends, got {length}")
    if not 0 < length <= LENGTH_MAX or length % _WORD:
        whole = max(-(-end // _WORD), 1) * _WORD
        raise ValueError(
            f"{name}: expected a length that is a multiple of {_WORD}, at most {LENGTH_MAX}, got {length}; "
            f"pad it with length={whole}"
        )
    return length


def _struct_format(fields: tuple[Field, ...], length: int) -> str:
    """Return the ``struct`` format, including padding."""
    parts, end = [], 0
    for field in fields:
        parts += [f"{field.offset - end}x", field.code]
        end = field.end
    return "".join([*parts, f"{length - end}x"])
