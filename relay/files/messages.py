"""Serialized messages of one kind as rows of its table."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN

__all__ = ["MessageRows", "clear_receipt_times"]

_WAITING_MAX = 4_096
_WAITING_BYTES_MAX = 2**20


class MessageRows:
    """Collects messages, because converting many at once is faster."""

    def __init__(self, kind: Kind) -> None:
        self._kind = kind
        self._bodies: list[bytes] = []
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._bodies)

    @property
    def is_full(self) -> bool:
        """Whether enough messages are buffered that :meth:`take` should be called."""
        return len(self._bodies) >= _WAITING_MAX or self._bytes > _WAITING_BYTES_MAX

    def add(self, body: bytes) -> None:
        """Add a message."""
        self._bodies.append(body)
        self._bytes += len(body)

    def take(self) -> pa.Table:
        """Convert the buffered messages to rows and empty the buffer. There must be at least one message.

        Raises:
            ValueError: a message has a value that the table cannot store.
        """
        messages = list(map(self._kind.message.FromString, self._bodies))
        self._bodies = []
        self._bytes = 0
        nowhere = [-1] * len(messages)
        rows = self._kind.storage.series_table(messages, nowhere, nowhere)
        times = pc.min_max(rows["time_ns"]).as_py()
        if not TIME_NS_MIN <= times["min"] <= times["max"] < TIME_NS_MAX:
            raise ValueError(f"expected times from 1985 to 2100, got {times['min']} to {times['max']} ns")
        return rows


def clear_receipt_times(rows: pa.Table) -> pa.Table:
    """Zero the times of receipt. The journal may have been given exchange times, which must not be stored as such."""
    at = rows.schema.get_field_index("received_ns")
    return rows.set_column(at, rows.schema.field(at), pa.repeat(0, len(rows)))
