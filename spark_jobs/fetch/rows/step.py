"""The step of the job for fetched rows: decodes records and writes data files, which the driver then commits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, matching_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.ranges import Range, subtract, union
from relay.model.scaled import INT64_MAX
from relay.protocol.codes import ErrorCode, RejectReason
from relay.protocol.envelope import EnvelopeError
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.read.matching import doubled_trades, match_rows, stored_near
from relay.tables.rows.deleted import deletions, is_being_deleted
from relay.tables.store.hole_fills import FreeNumbers
from relay.tables.store.series_files import SeriesFiles, SeriesFileWriter
from spark_jobs.fetch.rows.decode import Fetched, read_fetched, receipt_of, span_rows
from spark_jobs.fetch.rows.hole_fills import lacking_books, lacking_trades
from spark_jobs.fetch.rows.series import fit_to_stored
from spark_jobs.runtime.records import in_log_order, quarantine_row, records_of

__all__ = ["PastParameters", "PastResult", "past_step"]

_DAMAGED = (ErrorCode.STORAGE, "the table of this kind is damaged; `relay status` says how to restore it")
_OTHER_IDS = (
    ErrorCode.REQUEST_CONFLICT,
    "the table holds trades of this time with another kind of id, or without ids, and fetched ones would double them; "
    "remove them with `relay data delete` or `relay import --undo`, or ask for another range",
)
_BEING_DELETED = (
    ErrorCode.REQUEST_CONFLICT,
    "a deletion of rows of this time has not finished, and would take fetched ones too; ask again when "
    "`relay data deletions` shows it as done",
)
_EARLIER_IDS = (
    ErrorCode.REQUEST_CONFLICT,
    "the ids of these trades do not fit between those of the stored ones, so they are of another kind or of another "
    "listing; ask for another range. To replace the stored trades, export them first, since the exchange may no longer "
    "serve them; then remove them with `relay data delete` and fetch the oldest first",
)


class PastParameters(NamedTuple):
    """The writer of each kind whose table can be opened, and the time of quarantine rows."""

    writers: Mapping[str, SeriesFileWriter]
    seen_at_us: int


class PastResult(NamedTuple):
    """One shard's part of the commits; ``files`` is by table."""

    files: dict[str, list[SeriesFiles]]
    spans: list[dict[str, Any]]
    receipts: list[dict[str, Any]]
    quarantine: list[dict[str, Any]]


@dataclass(slots=True)
class _Written:
    """What the attempts of this micro-batch have written of one series. The table does not show it yet."""

    numbers: list[pa.Array] = field(default_factory=list)
    claimed: list[Range] = field(default_factory=list)
    free: FreeNumbers | None = None


def past_step(state: bytes, parameters: PastParameters, records: pa.Table) -> tuple[bytes, PastResult]:
    """Write the rows that the tables lack. A shard has all records of its tickers."""
    result = PastResult({}, [], [], [])
    attempts = defaultdict[tuple[str, str, str, int], list[Fetched]](list)
    for record in records_of(in_log_order(records)):
        try:
            fetched = read_fetched(record)
        except (ValueError, PeerError) as error:
            reason = error.reason if isinstance(error, EnvelopeError) else RejectReason.INVALID_FIELD
            result.quarantine.append(quarantine_row(record, str(reason), error, seen_at_us=parameters.seen_at_us))
        else:
            message = fetched.message
            attempts[message.kind, message.ticker, message.job_id, message.attempt].append(fetched)
    written = defaultdict[tuple[str, str], _Written](_Written)
    # One attempt at a time: they may be years apart, and the table is searched between the first row and the last.
    for (kind, ticker, _, _), own in attempts.items():
        writer = parameters.writers.get(kind)
        refusal = _DAMAGED if writer is None else _store(own, writer, written[kind, ticker], result)
        result.receipts.append(receipt_of(own, refusal=refusal))
    return state, result


def _store(
    records: Sequence[Fetched], writer: SeriesFileWriter, written: _Written, result: PastResult
) -> tuple[str, str] | None:
    """Add an attempt's files and spans to the result, or return why it is refused."""
    messages = [one.message for one in records]
    first = messages[0]
    rows = pa.concat_tables(one.rows for one in records)
    writer = replace(writer, highest={first.ticker: INT64_MAX}, fetched_ns=first.fetched_at)
    if is_being_deleted(writer.name, rows, writer.metadata.properties, fetched_ns=first.fetched_at):
        return _BEING_DELETED
    if first.kind == BOOK.name or any(one.is_unnumbered for one in messages):
        return _store_in_holes(messages, rows, writer, written, result)
    if first.kind == TICK.name:
        base = fit_to_stored(messages, writer.snapshot(TICK.storage))
        if base is None:
            return _EARLIER_IDS
        at = rows.schema.get_field_index(writer.number)
        rows = rows.set_column(at, rows.schema.field(at), pc.add(rows[writer.number], base))
        if len(rows) and _would_double(rows, writer):
            return _OTHER_IDS
    rows = _without_imported(rows, KINDS[first.kind], writer)
    if written.numbers:
        rows = rows.filter(pc.invert(pc.is_in(rows[writer.number], pa.concat_arrays(written.numbers))))
    written.numbers += rows[writer.number].chunks
    result.files.setdefault(writer.name, []).append(writer.write(rows))
    result.spans.extend(span_rows(messages, deleted=_deleted_since(first, writer)))
    return None


def _store_in_holes(
    messages: Sequence[PastRows], rows: pa.Table, writer: SeriesFileWriter, written: _Written, result: PastResult
) -> tuple[str, str] | None:
    """Like :func:`_store`, for rows that are numbered here and so cannot be matched with stored rows by number."""
    first = messages[0]
    stored = writer.snapshot(KINDS[first.kind].storage)
    written.free = written.free or FreeNumbers(stored, first.ticker, writer.number)
    deleted = _deleted_since(first, writer)
    claims = union(Range(span.start, span.end) for one in messages for span in one.spans)
    claimed = [part for within in claims for part in subtract(within, [*written.claimed, *deleted])]
    unproved: list[Range] = []
    if first.kind == BOOK.name:
        lacking, unproved = lacking_books(rows, claimed, stored, written.free)
    elif (lacking := lacking_trades(rows, claimed, stored, written.free)) is None:
        return _OTHER_IDS
    written.claimed += [part for within in claimed for part in subtract(within, unproved)]
    result.files.setdefault(writer.name, []).append(writer.write(lacking))
    result.spans.extend(span_rows(messages, deleted=[*deleted, *unproved]))
    return None


def _would_double(trades: pa.Table, writer: SeriesFileWriter) -> bool:
    stored = stored_near(writer.snapshot(TICK.storage), TICK, trades, TICK.storage.number_columns)
    return bool(doubled_trades(trades, stored, None, disorder_ns=DISORDER_NS).any())


def _without_imported(rows: pa.Table, kind: Kind, writer: SeriesFileWriter) -> pa.Table:
    """Drop the rows that a file has given with slightly other times. The writer drops those with stored numbers."""
    if not (kind.no_feed and matching_of(kind).near_ns and len(rows)):
        return rows
    imported = stored_near(writer.snapshot(kind.storage), kind, rows).filter(pc.field("imported_from").is_valid())
    return rows.filter(~match_rows(kind, rows, imported).is_stored)


def _deleted_since(record: PastRows, writer: SeriesFileWriter) -> list[Range]:
    later = (one for one in deletions(writer.metadata.properties).values() if record.fetched_at <= one.at_ns)
    return [one.range_of(0) for one in later if not one.of_source and one.concerns(record.ticker, record.kind)]
