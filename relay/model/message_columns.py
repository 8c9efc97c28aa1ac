"""Many messages of one type, read as a column for each field.

The accelerator reads them from their bytes, without a Python object for each. It declines what ingestors do not write,
such as an unknown field or a negative number. Protobuf decodes those messages for :class:`DecodedMessageColumns`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import numpy as np
import pyarrow as pa
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from numpy.typing import NDArray

from relay.model.scaled import INT64_MAX

if TYPE_CHECKING:
    from relay_accel import Batch

__all__ = ["DecodedMessageColumns", "MessageColumns", "columns_of_records", "columns_of_runs"]

Numbers = NDArray[np.int64]
_LIMITS = {
    FieldDescriptor.TYPE_BOOL: 1,
    FieldDescriptor.TYPE_ENUM: 2**31 - 1,
    FieldDescriptor.TYPE_UINT32: 2**32 - 1,
    FieldDescriptor.TYPE_INT64: INT64_MAX,
    FieldDescriptor.TYPE_UINT64: INT64_MAX,
}
_EPOCHS = ("stamp.publisher_epoch", "epoch")
"""The fields that use all 64 bits, so their int64 columns wrap around."""


class MessageColumns(Protocol):
    """Many messages as one column per field. A nested field is named like ``stamp.published_at``.

    Each method raises ``ValueError`` or ``OverflowError`` if a value does not fit.
    """

    def numbers(self, name: str) -> Numbers:
        """Return a field's numbers; 0 where it is absent."""

    def has(self, name: str) -> NDArray[np.bool_]:
        """Return where an optional field is present."""

    def texts(self, name: str) -> pa.Array:
        """Return a field's strings; null where it is empty."""

    def lists(self, name: str) -> tuple[Numbers, Numbers]:
        """Return a repeated field as each message's offset and one flat array of values.

        A signed field is delta-encoded, so its running sums within each message are returned.
        """


class DecodedMessageColumns:
    """The columns of decoded messages."""

    def __init__(self, messages: Sequence[Any]) -> None:
        self._messages = messages

    def numbers(self, name: str) -> Numbers:
        return np.array(list(map(attrgetter(name), self._messages)), np.int64)

    def has(self, name: str) -> NDArray[np.bool_]:
        return np.array([one.HasField(name) for one in self._messages], np.bool_)

    def texts(self, name: str) -> pa.Array:
        return pa.array([getattr(one, name) or None for one in self._messages], pa.string())

    def lists(self, name: str) -> tuple[Numbers, Numbers]:
        lengths = np.fromiter(map(len, map(attrgetter(name), self._messages)), np.int64, len(self._messages))
        offsets = np.append(0, np.cumsum(lengths))
        values = np.asarray(getattr(self._merged_message, name))
        if len(values) and values.max() > INT64_MAX:
            raise ValueError(f"expected {name} of at most {INT64_MAX} units")
        values = values.astype(np.int64)
        if self._merged_message.DESCRIPTOR.fields_by_name[name].type == FieldDescriptor.TYPE_SINT64:
            # Undo the delta encoding. The running sum over all messages may overflow, but subtracting its value at each
            # message's start still gives exact results.
            sums = np.append(0, np.cumsum(values))
            values = sums[1:] - np.repeat(sums[offsets[:-1]], lengths)
        return offsets, values

    @cached_property
    def _merged_message(self) -> Any:
        """All messages merged into one, which concatenates repeated fields without a Python object per item."""
        merged = type(self._messages[0])()
        for one in self._messages:
            merged.MergeFrom(one)
        return merged


class _Field(NamedTuple):
    """A field as the accelerator takes it; ``parent`` is the index of the message field that it is a member of."""

    parent: int | None
    number: int
    kind: str
    limit: int


class _BufferColumns:
    def __init__(self, names: Sequence[str], buffers: Sequence[Sequence[bytes]]) -> None:
        self._buffers = dict(zip(names, buffers, strict=True))

    def numbers(self, name: str) -> Numbers:
        return np.frombuffer(self._buffers[name][2], np.int64)

    def has(self, name: str) -> NDArray[np.bool_]:
        return np.frombuffer(self._buffers[name][0], np.bool_)

    def texts(self, name: str) -> pa.Array:
        offsets = self._offsets(name)
        is_there = pa.array(np.diff(offsets) > 0)
        buffers = [is_there.buffers()[1], pa.py_buffer(offsets), pa.py_buffer(self._buffers[name][3])]
        return pa.Array.from_buffers(pa.large_string(), len(is_there), buffers).cast(pa.string())

    def lists(self, name: str) -> tuple[Numbers, Numbers]:
        return self._offsets(name), self.numbers(name)

    def _offsets(self, name: str) -> Numbers:
        return np.append(0, np.frombuffer(self._buffers[name][1], np.int64))


def columns_of_records(
    message: type[Message], type_id: int, keys: Sequence[bytes], values: Sequence[bytes]
) -> tuple[Numbers, MessageColumns]:
    """Return the number of messages decoded from each log record, and all their columns except ``ticker``.

    A record is decoded only if it is a record batch and every message's ticker equals the record's key. Any other
    record has the count 0.

    Raises:
        ImportError: the accelerator is not installed.
    """
    from relay_accel._ticks import record_fields

    fields = _accelerator_fields(message.DESCRIPTOR, "key")
    counts, buffers = record_fields(list(fields.values()), type_id, keys, values)
    return np.array(counts, np.int64), _BufferColumns(list(fields), buffers)


def columns_of_runs(message: type[Message], runs: Sequence[Batch]) -> MessageColumns:
    """Return the columns of serialized messages."""
    from relay_accel._ticks import run_fields

    fields = _accelerator_fields(message.DESCRIPTOR, "text")
    if (buffers := run_fields(list(fields.values()), runs)) is not None:
        return _BufferColumns(list(fields), buffers)
    return DecodedMessageColumns([message.FromString(body) for run in runs for body in run.payloads()])


@cache
def _accelerator_fields(descriptor: Any, ticker_kind: str) -> dict[str, _Field]:
    fields: dict[str, _Field] = {}
    for name, field in _walk_fields(descriptor):
        owner = name.rpartition(".")[0]
        parent = list(fields).index(owner) if owner else None
        kind = ticker_kind if name == "ticker" else _field_kind(field)
        limit = 2**64 - 1 if name in _EPOCHS else _LIMITS.get(field.type, 0)
        fields[name] = _Field(parent, field.number, kind, limit)
    return fields


def _walk_fields(descriptor: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for field in descriptor.fields:
        yield prefix + field.name, field
        if field.message_type is not None:
            yield from _walk_fields(field.message_type, f"{prefix}{field.name}.")


def _field_kind(field: Any) -> str:
    if field.is_repeated:
        return "steps" if field.type == FieldDescriptor.TYPE_SINT64 else "list"
    if field.message_type is not None:
        return "message"
    return "text" if field.type == FieldDescriptor.TYPE_STRING else "number"
