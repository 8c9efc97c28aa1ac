"""What a subscriber receives."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

from relay_accel._log import Records, xxh3
from relay_accel.log.headers import ID, TIME, HeaderValue, Kind, RawHeaders, decode, with_kinds

__all__ = ["Message", "MessageBatch"]

_HEADER_AFTER_CHECKSUM = struct.Struct("<16sqqqII8x")
_FIELD = struct.Struct("<BI")


class Message(NamedTuple):
    """One record of a partition."""

    topic: str
    partition: int
    offset: int
    timestamp_ns: int
    key: bytes | None
    value: bytes | None
    raw_headers: RawHeaders = ()

    @property
    def headers(self) -> dict[str, HeaderValue]:
        """The publisher's headers, with their types."""
        return decode(self.raw_headers)

    @property
    def id(self) -> int:
        """The publisher's 128-bit id, or else one derived from topic, partition and offset."""
        return self._integer_header(ID, 16) or xxh3(f"{self.topic}-{self.partition}".encode()) << 64 | self.offset

    @property
    def origin_timestamp_ns(self) -> int:
        """The time that the publisher gave, even if the topic stamps append times."""
        return self._integer_header(TIME, 8) % (1 << 63) or self.timestamp_ns

    def _integer_header(self, header: str, length: int) -> int:
        data = dict(self.raw_headers).get(header) or b""
        return int.from_bytes(data, "little") if len(data) == length else 0

    def to_bytes(self) -> bytes:
        """Return the message in Apache Iggy's layout: a 64-byte header with an XXH3 checksum, value, headers."""
        headers = b"".join(
            _FIELD.pack(field_kind, len(field)) + field
            for name, kind, data in with_kinds(self.raw_headers)
            for field_kind, field in ((Kind.STRING, name.encode()), (kind, data or b""))
        )
        value, times = self.value or b"", (self.timestamp_ns, self.origin_timestamp_ns)
        head = _HEADER_AFTER_CHECKSUM.pack(
            self.id.to_bytes(16, "little"), self.offset, *times, len(headers), len(value)
        )
        checked = head + value + headers
        return xxh3(checked).to_bytes(8, "little") + checked


class MessageBatch:
    """Consecutive messages of one partition. False if empty."""

    __slots__ = ("_records", "_rows", "partition", "topic")

    def __init__(self, topic: str, partition: int, records: Records, rows: range) -> None:
        self.topic, self.partition, self._records, self._rows = topic, partition, records, rows

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: int) -> Message:
        return Message(self.topic, self.partition, *self._records.row(self._rows[index]))

    def __iter__(self) -> Iterator[Message]:
        return (Message(self.topic, self.partition, *self._records.row(row)) for row in self._rows)

    def __repr__(self) -> str:
        return f"<MessageBatch of {len(self)} from {self.topic!r}, partition {self.partition}>"

    def values(self) -> list[bytes | None]:
        """Return only the values, which is faster than iterating."""
        return self._records.values(self._rows.start, self._rows.stop)

    def to_arrow(self) -> Any:
        """Return a ``pyarrow.RecordBatch`` of ``offset``, ``timestamp``, ``key`` and ``value``, without copying."""
        pa, schema, kinds, nulls = _load_arrow_and_schema()
        count, start = len(self._rows), self._rows.start

        def column(kind: Any, buffers: list[Any]) -> Any:
            if buffers[1].size:
                return pa.Array.from_buffers(kind, count, buffers, offset=start)
            return nulls.slice(0, count) if 0 < count <= len(nulls) else pa.nulls(count, kind)

        offsets, times, *binary = map(pa.py_buffer, self._records.buffers())
        columns = map(column, kinds, ([None, offsets], [None, times], binary[:3], binary[3:]), strict=False)
        return pa.RecordBatch.from_arrays(list(columns), schema=schema)


@cache
def _load_arrow_and_schema() -> tuple[Any, Any, list[Any], Any]:
    """Return pyarrow, the schema of a batch, its types, and a column of nulls for batches without keys to share."""
    try:
        import pyarrow as pa  # type: ignore[import-untyped, unused-ignore]
    except ImportError as error:
        raise ImportError("Arrow batches need pyarrow; install relay-accel[arrow]") from error
    binary = pa.large_binary()
    schema = pa.schema({"offset": pa.int64(), "timestamp": pa.timestamp("ns", "UTC"), "key": binary, "value": binary})
    return pa, schema, schema.types, pa.nulls(1 << 14, binary)
