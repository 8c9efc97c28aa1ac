"""Log records → table rows, over Arrow batches. Pure: no Spark, no I/O, so that driver and executors share it.

A record that is invalid (bytes, version, type, numbers) becomes a quarantine row with its place and reason; the
others are processed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.ranges import from_wire, union
from relay.model.sources import is_fetched_source
from relay.model.venues import may_have_local_numbers
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError, decode_record
from relay.protocol.recordings import CHECK_PERIOD_SECONDS
from relay.protocol.v1 import market_pb2
from relay.tables.rows.markets import row_of_market
from relay.tables.rows.provisional_candles import candles_text
from relay.tables.schema import (
    COVERAGE_COLUMNS,
    OHLC_COLUMNS,
    QUARANTINE_COLUMNS,
    STORED_TIME,
    SYMBOL_COLUMNS,
)
from spark_jobs.fetch.bars.bar_columns import bars_table, source_names
from spark_jobs.fetch.bars.checks import check_batch, check_market, check_tick_bar, checked_starts_ns
from spark_jobs.fetch.bars.tick_bars import INVALID_VALUE_ERRORS, decode_tick_bars, tick_bars_table
from spark_jobs.runtime.records import RawRecord, iter_raw_records, quarantine_row

__all__ = ["HistoryRows", "decode_records"]


@dataclass(frozen=True, slots=True)
class HistoryRows:
    """Rows of one micro-batch for each table (columns in ``relay.tables.schema``).

    Attributes:
        bars: the rows for ``market.ohlc``, both fetched bars and bars made from ticks.
        tick_bars: the bars made from ticks, in the columns of ``market.tick_bars``.
    """

    bars: pa.Table
    tick_bars: pa.Table
    coverage: pa.Table
    markets: pa.Table
    quarantine: pa.Table


def decode_records(records: pa.Table, *, seen_at_us: int) -> HistoryRows:
    """Decode log records.

    Args:
        records: columns :data:`~spark_jobs.runtime.records.RECORD_COLUMNS`.
        seen_at_us: time for quarantine rows, microseconds since the epoch.

    Cost: about 6 µs a bar of a batch, a third of it for the checks; measured by ``python -m benchmarks decode_merge``.
    """
    bars: list[pa.Table] = []
    made: list[tuple[market_pb2.OHLC, RawRecord]] = []
    coverage: list[pa.Table] = []
    markets: list[pa.Table] = []
    quarantine: list[dict[str, Any]] = []
    for record in iter_raw_records(records):
        try:
            _, message = decode_record(record.value or b"")
            # Every check runs here, where a failure affects only this record.
            if isinstance(message, market_pb2.OHLCBatch):
                check_batch(message, record.key, seen_at_us=seen_at_us)
                rows = _batch_to_bars(message, record)
                row = _to_coverage_row(message, record) | {"provisional_candles": _candles_for_checks(message, rows)}
                coverage.append(pa.Table.from_pylist([row], schema=COVERAGE_COLUMNS))
                if rows is not None:
                    bars.append(rows)
            elif isinstance(message, market_pb2.OHLC):
                check_tick_bar(message, record.key, seen_at_us=seen_at_us)
                made.append((message, record))
            elif isinstance(message, market_pb2.Market):
                check_market(message, seen_at_us=seen_at_us)
                markets.append(pa.Table.from_pylist([_to_market_row(message, record)], schema=SYMBOL_COLUMNS))
            else:
                raise EnvelopeError(
                    RejectReason.WRONG_TOPIC, f"expected OHLCBatch, OHLC or Market, got {type(message).__name__}"
                )
        except INVALID_VALUE_ERRORS as error:
            quarantine.append(_to_quarantine_row(record, error, seen_at_us))
    from_ticks, wrong = decode_tick_bars(made)
    quarantine += [_to_quarantine_row(record, error, seen_at_us) for record, error in wrong]
    return HistoryRows(
        bars=pa.concat_tables([OHLC_COLUMNS.empty_table(), *bars, from_ticks]),
        tick_bars=tick_bars_table(from_ticks),
        coverage=pa.concat_tables(coverage) if coverage else COVERAGE_COLUMNS.empty_table(),
        markets=pa.concat_tables(markets) if markets else SYMBOL_COLUMNS.empty_table(),
        quarantine=pa.Table.from_pylist(quarantine, schema=QUARANTINE_COLUMNS),
    )


def _to_quarantine_row(record: RawRecord, error: Exception, seen_at_us: int) -> dict[str, Any]:
    reason = error.reason if isinstance(error, EnvelopeError) else RejectReason.INVALID_FIELD
    return quarantine_row(record, str(reason), error, seen_at_us=seen_at_us)


def _batch_to_bars(batch: market_pb2.OHLCBatch, record: RawRecord) -> pa.Table | None:
    rows = list(batch.rows)
    if not rows:
        return None
    count = len(rows)
    starts_ns = checked_starts_ns(batch, rows)
    return bars_table(
        rows,
        ticker=pa.repeat(pa.scalar(batch.ticker), count),
        period_seconds=pa.repeat(pa.scalar(batch.period_seconds, pa.int32()), count),
        start=pa.array(starts_ns // 1000).cast(STORED_TIME),
        fetched_at_ns=pa.repeat(pa.scalar(batch.fetched_at, pa.int64()), count),
        log_partition=pa.repeat(pa.scalar(record.partition, pa.int32()), count),
        log_offset=pa.repeat(pa.scalar(record.offset, pa.int64()), count),
        is_fetched=pa.repeat(pa.scalar(True), count),
        is_provisional=pa.repeat(pa.scalar(bool(batch.provisional)), count),
        fetched_from=_fetched_from_column(batch, starts_ns),
    )


def _fetched_from_column(batch: market_pb2.OHLCBatch, starts_ns: Any) -> pa.Array:
    if not all(is_fetched_source(name) for name in (batch.source, batch.archive) if name):
        raise ValueError(f"expected the source api or archive:NAME, got {batch.source!r:.80} and {batch.archive!r:.80}")
    is_archived = np.zeros(len(starts_ns), np.int8)
    for span in batch.archived:
        is_archived[(starts_ns >= span.start) & (starts_ns < span.end)] = 1
    return pa.array([batch.source or None, batch.archive or None], pa.string()).take(is_archived)


def _candles_for_checks(batch: market_pb2.OHLCBatch, bars: pa.Table | None) -> str | None:
    is_needed = batch.provisional and batch.period_seconds == CHECK_PERIOD_SECONDS
    return candles_text(bars) if is_needed and may_have_local_numbers(batch.ticker) else None


def _to_coverage_row(batch: market_pb2.OHLCBatch, record: RawRecord) -> dict[str, Any]:
    covered = from_wire(batch.covered)
    provisional = from_wire(batch.provisional)
    unknown = from_wire(batch.unknown)
    fetched = union([*covered, *provisional, *unknown])
    return {
        "job_id": batch.job_id,
        "attempt": batch.attempt,
        "batch_index": batch.batch_index,
        "is_last": batch.is_last,
        "status": market_pb2.OHLCBatch.Status.Name(batch.status),
        "ticker": batch.ticker,
        "period_seconds": batch.period_seconds,
        "covered": [{"start_ns": r.start_ns, "end_ns": r.end_ns} for r in covered],
        "covered_from": fetched[0].start_ns // 1000 if fetched else None,
        "covered_to": -(-fetched[-1].end_ns // 1000) if fetched else None,
        "provisional": [{"start_ns": r.start_ns, "end_ns": r.end_ns} for r in provisional],
        "unknown": [{"start_ns": r.start_ns, "end_ns": r.end_ns} for r in unknown],
        "is_bracketed": batch.is_bracketed,
        "settling_seconds": batch.settling_seconds if batch.HasField("settling_seconds") else None,
        "rows": len(batch.rows),
        "total_rows": batch.total_rows,
        "source": _batch_source_name(batch),
        "fetched_at_ns": batch.fetched_at,
        "error_code": batch.error_code or None,
        "error_message": batch.error_message or None,
        "log_partition": record.partition,
        "log_offset": record.offset,
    }


def _batch_source_name(batch: market_pb2.OHLCBatch) -> str:
    exchange = batch.ticker.rpartition(".")[2]
    kinds = sorted(set(source_names([row.source for row in batch.rows])))
    return ":".join([exchange, *kinds])


def _to_market_row(market: market_pb2.Market, record: RawRecord) -> dict[str, Any]:
    return {**row_of_market(market), "log_partition": record.partition, "log_offset": record.offset}
