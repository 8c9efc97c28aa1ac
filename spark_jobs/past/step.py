"""The step of the job for past trades: decodes records and writes data files, which the driver then commits."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import Any, NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode, RejectReason
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.kinds.registry import TICK
from relay.protocol.registry import MessageType
from relay.protocol.scaled import INT64_MAX
from relay.protocol.v1.contract_pb2 import PastFunding
from relay.tables.deleted import is_being_deleted
from relay.tables.other_ids import has_other_ids
from relay.tables.schema import TICKS_TABLE
from relay.tables.series_files import SeriesFiles, SeriesFileWriter
from spark_jobs.past.decode import Fetched, coverage_of, read_fetched, rows_of, span_rows
from spark_jobs.past.funding import Settlements, read_funding
from spark_jobs.past.series import fit_to_stored
from spark_jobs.runtime.records import in_log_order, quarantine_row, records_of

__all__ = ["PastParameters", "PastResult", "past_step"]

_OTHER_IDS = (
    ErrorCode.REQUEST_CONFLICT,
    "the table holds trades of this time with another kind of id, or without ids, and fetched ones would double them; "
    "remove them with `relay data delete` or `relay import --undo`, or ask for another range",
)
_BEING_DELETED = (
    ErrorCode.REQUEST_CONFLICT,
    "a deletion of trades of this time has not finished, and would take fetched ones too; ask again when "
    "`relay data deletions` shows it as done",
)
_EARLIER_IDS = (
    ErrorCode.REQUEST_CONFLICT,
    "the ids of these trades do not fit between those of the stored ones, so they are of another kind or of another "
    "listing; ask for another range. To replace the stored trades, export them first, since the exchange may no longer "
    "serve them; then remove them with `relay data delete` and fetch the oldest first",
)


class PastParameters(NamedTuple):
    """The writer of ``market.ticks``, and the time of quarantine rows."""

    writer: SeriesFileWriter
    seen_at_us: int


class PastResult(NamedTuple):
    """One shard's part of the commits."""

    files: list[SeriesFiles]
    spans: list[dict[str, Any]]
    coverage: list[dict[str, Any]]
    quarantine: list[dict[str, Any]]
    funding: list[Settlements]


def past_step(state: bytes, parameters: PastParameters, records: pa.Table) -> tuple[bytes, PastResult]:
    """Write the trades that the table lacks. A shard has all records of its tickers."""
    result, attempts = PastResult([], [], [], [], []), defaultdict[tuple[str, str, int], list[Fetched]](list)
    for record in records_of(in_log_order(records)):
        try:
            if (value := record.value or b"")[1:2] == bytes([MessageType.PAST_FUNDING]):
                result.funding.append(read_funding(record, cast("PastFunding", decode_record(value)[1])))
                continue
            fetched = read_fetched(record)
        except (ValueError, PeerError) as error:
            reason = error.reason if isinstance(error, EnvelopeError) else RejectReason.INVALID_FIELD
            result.quarantine.append(quarantine_row(record, str(reason), error, seen_at_us=parameters.seen_at_us))
        else:
            attempts[fetched.message.ticker, fetched.message.job_id, fetched.message.attempt].append(fetched)
    written = defaultdict[str, list[pa.Array]](list)
    # One attempt at a time: they may be years apart, and the table is searched between the first row and the last.
    for (ticker, _, _), own in attempts.items():
        if not fit_to_stored([one.message for one in own], parameters.writer.snapshot(TICK.storage)):
            result.coverage.append(coverage_of(own, refusal=_EARLIER_IDS))
            continue
        if tables := [rows_of(one) for one in own if one.message.taker_buys]:
            rows = pa.concat_tables(tables)
            writer = replace(parameters.writer, highest={ticker: INT64_MAX}, fetched_ns=own[0].message.fetched_at)
            if is_being_deleted(TICKS_TABLE, rows, writer.metadata.properties, fetched_ns=writer.fetched_ns):
                result.coverage.append(coverage_of(own, refusal=_BEING_DELETED))
                continue
            if has_other_ids(writer, rows):
                result.coverage.append(coverage_of(own, refusal=_OTHER_IDS))
                continue
            if written[ticker]:
                rows = rows.filter(pc.invert(pc.is_in(rows[writer.number], pa.concat_arrays(written[ticker]))))
            written[ticker] += rows[writer.number].chunks
            result.files.append(writer.write(rows))
        result.spans.extend(row for one in own for row in span_rows(one.message))
        result.coverage.append(coverage_of(own))
    return state, result
