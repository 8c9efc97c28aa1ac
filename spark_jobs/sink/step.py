"""The sink's step: decodes records and writes data files, which the driver then commits."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.periods import MINUTE_NS
from relay.tables.catalog import ticker_bucket
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.spans import spans_table
from relay.tables.schema import TICKS_TABLE
from relay.tables.store.batches import FeedBatch, LateStateBatch
from relay.tables.store.pending import PendingWrite
from relay.tables.store.table_version import TableVersion
from relay.tables.store.write import Policy, store
from spark_jobs.runtime.records import filter_by_keys
from spark_jobs.sink.decode import decode_records
from spark_jobs.sink.lost_trades import IdRun, id_runs

__all__ = ["SinkParameters", "SinkResult", "sink_step"]

_WHOLE_BYTES_MAX = 24 << 20
"""A shard larger than this is decoded and written one ticker bucket at a time, which needs far less memory."""
_KEY = ("ticker", "number")
_LATE_NS = MINUTE_NS
"""Only feed rows older than this can already be stored from a file or a fetch.

Daily files appear later, a fill skips the last five minutes, and ``TradePages`` the last 65 s.
"""


class SinkParameters(NamedTuple):
    """The topic's kinds, the version and log offsets of each series' table, and the timestamp for quarantine rows."""

    kinds: Sequence[Kind]
    series: Mapping[str, tuple[TableVersion, SourceOffsets]]
    seen_at_us: int


class SinkResult(NamedTuple):
    """One shard's part of the commits, by table.

    Attributes:
        written: the files of each series, and how many rows were decoded for it, repeats included.
        rows: the rows for small tables such as ``market.gaps``, which the driver writes itself.
        runs: the runs of consecutive trade ids, from which the driver finds the trades that the log has lost.
    """

    written: Mapping[str, tuple[PendingWrite, int]]
    rows: Mapping[str, pa.Table]
    quarantine: pa.Table
    spans: pa.Table
    runs: list[IdRun]


def sink_step(state: bytes, parameters: SinkParameters, records: pa.Table) -> tuple[bytes, SinkResult]:
    """Write a shard's new rows. The files of a task that fails are orphans, which maintenance removes."""
    if records.nbytes <= _WHOLE_BYTES_MAX:
        return state, _decode_and_write(parameters, records)
    return state, _merge_results([_decode_and_write(parameters, part) for part in _split_by_ticker_bucket(records)])


def _split_by_ticker_bucket(records: pa.Table) -> Iterator[pa.Table]:
    """Yield the records of each ticker bucket, sorted by key, so that their rows need not be moved again."""
    keys: dict[int, list[bytes | None]] = {}
    for key in pc.unique(records["key"]).to_pylist():
        keys.setdefault(ticker_bucket((key or b"").decode(errors="replace")), []).append(key)
    for own in keys.values():
        yield filter_by_keys(records, own).sort_by("key")


def _merge_results(parts: Sequence[SinkResult]) -> SinkResult:
    """Join the results for different tickers."""
    written = {}
    for name in parts[0].written:
        pending = PendingWrite.joined(part.written[name][0] for part in parts)
        written[name] = pending, sum(part.written[name][1] for part in parts)
    return SinkResult(
        written,
        {name: pa.concat_tables([part.rows[name] for part in parts]) for name in parts[0].rows},
        pa.concat_tables([part.quarantine for part in parts]),
        pa.concat_tables([part.spans for part in parts]),
        [run for part in parts for run in part.runs],
    )


def _decode_and_write(parameters: SinkParameters, records: pa.Table) -> SinkResult:
    decoded = decode_records(records, parameters.kinds, seen_at_us=parameters.seen_at_us)
    late_before_ns = parameters.seen_at_us * 1_000 - _LATE_NS
    written = {}
    for kind in parameters.kinds:
        name = kind.storage.table
        misplaced: list[pa.Table] = []
        if name in parameters.series:
            table, stored = parameters.series[name]
            rows = decoded.rows[name]
            batch = FeedBatch(table, stored.fresh(rows), late_before_ns, misplaced.append)
            written[name] = store(batch, Policy.APPEND), len(rows)
        if kind.late is not None and kind.late.storage.table in parameters.series:
            written[kind.late.storage.table] = _write_late_states(
                parameters, kind, kind.late.storage.table, decoded.rows, misplaced
            )
    runs = id_runs(decoded.rows[TICKS_TABLE]) if TICKS_TABLE in written else []
    small = {name: rows for name, rows in decoded.rows.items() if name not in written}
    spans = decoded.spans
    if marks := [mark for pending, _ in written.values() for mark in pending.spans]:
        spans = pa.concat_tables([spans, spans_table(marks).cast(spans.schema)])
    return SinkResult(written, small, decoded.quarantine, spans, runs)


def _write_late_states(
    parameters: SinkParameters, kind: Kind, name: str, rows: Mapping[str, pa.Table], misplaced: Sequence[pa.Table]
) -> tuple[PendingWrite, int]:
    """Write a kind's late states into their table, and the misplaced ones, which its own table has refused."""
    if name not in rows and not misplaced:
        return PendingWrite(), 0
    table, stored = parameters.series[name]
    timely_table, _ = parameters.series[kind.storage.table]
    timely = rows[kind.storage.table]
    marked = rows.get(name, timely.slice(0, 0))
    # Log offsets do not filter the misplaced states: a repeated micro-batch may be longer, and then refuse more.
    late = pa.concat_tables([stored.fresh(marked), *misplaced])
    if misplaced:
        timely = timely.join(late.select(_KEY), list(_KEY), join_type="left anti")
    batch = LateStateBatch(table, late, FeedBatch(timely_table, timely))
    return store(batch, Policy.APPEND), len(marked) + sum(map(len, misplaced))
