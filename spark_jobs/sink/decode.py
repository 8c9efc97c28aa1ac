"""The log records of live feeds → rows of their kinds' tables and of ``market.spans``. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import pyarrow as pa
from google.protobuf.message import Message

from relay.errors import PeerError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError
from relay.protocol.v1 import market_pb2
from relay.tables.rows.spans import latest_spans, spans_table
from relay.tables.schema import QUARANTINE_COLUMNS
from spark_jobs.runtime.records import RECORD_COLUMNS, RawRecord, iter_raw_records, quarantine_row
from spark_jobs.sink.heartbeats import correction_mark_rows, heartbeat_span_row, loss_mark_row, take_heartbeats
from spark_jobs.sink.record_batches import take_record_batches
from spark_jobs.ticks.batch_columns import slice_records
from spark_jobs.ticks.checks import AHEAD_NS_MAX, TICK_TIME_NS_MIN, check_ticker, messages_of, trade_number
from spark_jobs.ticks.decode import TickRows, ticks_of_columns

__all__ = ["SinkRows", "decode_records"]

_CONVERTED_AT_ONCE = 2_000
_InvalidRecords = dict[tuple[int, int, bytes], tuple[RawRecord, Exception]]
"""Records with an invalid message, by log position and key. The members of a bundle share a position."""


class SinkRows(NamedTuple):
    """The decoded rows of one micro-batch. ``rows`` is by table; tables of late states appear only if any arrived."""

    rows: Mapping[str, pa.Table]
    spans: pa.Table
    quarantine: pa.Table


def decode_records(records: pa.Table, kinds: Sequence[Kind], *, seen_at_us: int) -> SinkRows:
    """Decode the records of a log topic that carries ``kinds``. Invalid ones go to quarantine, with the reason."""
    batch = _BatchDecoder(kinds)
    tables = batch.decode(records)
    if batch.late:
        late = _BatchDecoder([kind.late for kind in kinds if kind.late is not None])
        columns = records.select(RECORD_COLUMNS).schema
        tables |= late.decode(pa.Table.from_pylist([record._asdict() for record in batch.late], columns))
        batch.invalid.update(late.invalid)
    quarantine = [
        quarantine_row(record, str(_reject_reason(error)), error, seen_at_us=seen_at_us)
        for _, (record, error) in sorted(batch.invalid.items())
    ]
    return SinkRows(
        tables,
        latest_spans(batch.spans()),
        pa.Table.from_pylist(quarantine, schema=QUARANTINE_COLUMNS),
    )


def _place_of(record: RawRecord) -> tuple[int, int, bytes]:
    return record.partition, record.offset, record.key or b""


def _reject_reason(error: Exception) -> RejectReason:
    return error.reason if isinstance(error, EnvelopeError) else RejectReason.INVALID_FIELD


class _KindRows:
    def __init__(self, kind: Kind) -> None:
        self._storage = kind.storage
        self._type = pa.struct(kind.storage.columns)
        self._rows: list[dict[str, Any]] = []

    def add(self, message: Any, record: RawRecord) -> None:
        storage = self._storage
        check_ticker(message.ticker, record.key or b"")
        row = storage.to_row(message) | {"log_partition": record.partition, "log_offset": record.offset}
        try:
            # Converted one by one, so that a value that fits no column fails its record and not the micro-batch.
            pa.scalar(row, self._type)
        except (pa.ArrowException, OverflowError) as error:
            raise ValueError(f"expected values that fit the columns of market.{storage.table}: {error}") from error
        self._rows.append(row)

    def table(self) -> pa.Table:
        return pa.Table.from_pylist(self._rows, schema=self._storage.columns)


class _SeriesRows:
    """Converts many messages at once. If that fails, it halves them until it has found the invalid ones."""

    def __init__(self, kind: Kind, invalid: _InvalidRecords) -> None:
        self._storage = kind.storage
        self._invalid = invalid
        self._waiting: list[tuple[Any, RawRecord]] = []
        self._tables = [kind.storage.columns.empty_table()]
        self._checked: tuple[str, bytes | None] | None = None

    def add(self, message: Any, record: RawRecord) -> None:
        if (names := (message.ticker, record.key)) != self._checked:
            check_ticker(message.ticker, record.key or b"")
            self._checked = names
        latest_ns = min(TIME_NS_MAX, (message.stamp.published_at or TIME_NS_MAX) + AHEAD_NS_MAX)
        if not TICK_TIME_NS_MIN <= message.timestamp <= latest_ns:
            raise ValueError(f"expected a time from 1985 until it was published, got {message.timestamp} ns")
        self._waiting.append((message, record))
        if len(self._waiting) == _CONVERTED_AT_ONCE:
            self._flush()

    def table(self) -> pa.Table:
        self._flush()
        return pa.concat_tables(self._tables)

    def _flush(self) -> None:
        waiting = self._waiting
        self._waiting = []
        self._convert(waiting)

    def _convert(self, rows: Sequence[tuple[Any, RawRecord]]) -> None:
        positions = [record.partition for _, record in rows], [record.offset for _, record in rows]
        try:
            self._tables.append(self._storage.series_table([message for message, _ in rows], *positions))
        except (ValueError, PeerError) as error:
            if len(rows) == 1:
                self._invalid.setdefault(_place_of(rows[0][1]), (rows[0][1], error))
            else:
                self._convert(rows[: len(rows) // 2])
                self._convert(rows[len(rows) // 2 :])


class _BatchDecoder:
    def __init__(self, kinds: Sequence[Kind]) -> None:
        self._by_columns = {
            kind: ticks_of_columns if kind is TICK else kind.storage.columns_table
            for kind in kinds
            if kind is TICK or kind.storage.to_columns is not None
        }
        self._tables: dict[Kind, list[pa.Table]] = {kind: [] for kind in kinds}
        self.ticks = TickRows() if TICK in kinds else None
        self.invalid: _InvalidRecords = {}
        self.rows: dict[type[Message], Any] = {
            kind.message: _SeriesRows(kind, self.invalid) if kind.storage.number else _KindRows(kind) for kind in kinds
        }
        if self.ticks is not None:
            self.rows[TICK.message] = self.ticks
        self._span_rows: list[dict[str, Any]] = []
        self._span_tables: list[pa.Table] = []
        self.late: list[RawRecord] = []
        """The record batches, carried inside heartbeats, of states that arrived late without an exchange time."""

    def decode(self, records: pa.Table) -> dict[str, pa.Table]:
        """Return the rows of each kind's table."""
        for part in slice_records(records):
            for record in iter_raw_records(self.take_batches(part)):
                if (error := self.add(record)) is not None:
                    self.invalid[_place_of(record)] = record, error
            self._span_tables.append(spans_table(self._span_rows))
            self._span_rows = []
        return {kind.storage.table: self.table(kind) for kind in self._tables}

    def take_batches(self, records: pa.Table) -> pa.Table:
        """Decode the records that can be decoded by column, and return the others."""
        if self.ticks is not None:
            records = self.ticks.take_batches(records)
        for kind, to_table in self._by_columns.items():
            tables, records = take_record_batches(records, kind, to_table)
            self._tables[kind] += tables
        spans, records = take_heartbeats(records)
        self._span_tables += spans
        return records

    def spans(self) -> pa.Table:
        """Return the spans of the heartbeats."""
        return pa.concat_tables(self._span_tables)

    def table(self, kind: Kind) -> pa.Table:
        """Return a kind's rows."""
        return pa.concat_tables([self.rows[kind.message].table(), *self._tables[kind]])

    def add(self, record: RawRecord) -> Exception | None:
        """Add a record's messages; return the first error, or None. A batch's valid ticks are added regardless."""
        found: Exception | None = None
        try:
            for message in messages_of(record):
                try:
                    self._add(message, record)
                except (ValueError, PeerError) as error:
                    found = found or error
        except (ValueError, PeerError) as error:
            return error
        return found

    def _add(self, message: Message, record: RawRecord) -> None:
        if (rows := self.rows.get(type(message))) is not None:
            rows.add(message, record)
        elif not isinstance(message, market_pb2.Heartbeat):
            expected = " or ".join(kind.__name__ for kind in self.rows)
            raise EnvelopeError(RejectReason.WRONG_TOPIC, f"expected {expected}, got {type(message).__name__}")
        elif message.late_batch:
            self.late.append(record._replace(value=message.late_batch))
        elif message.lost_by:
            self._span_rows.append(loss_mark_row(message, record))
        elif message.corrections:
            self._span_rows += correction_mark_rows(message, record)
        elif message.quiet_until and (number := trade_number(message.last_trade_id)) >= 0:
            self._span_rows.append(heartbeat_span_row(message, record, number))
