"""The history job's step: decodes fetched batches, bars made from ticks and markets into table rows."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

import pyarrow as pa

from spark_jobs.fetch.bars.decode import HistoryRows, decode_records
from spark_jobs.runtime.records import sort_in_log_order

__all__ = ["HistoryParameters", "history_step"]


class HistoryParameters(NamedTuple):
    """The time for checks and quarantine rows, and whether the driver writes the bars or Spark's MERGE does."""

    seen_at_us: int
    returns_bars: bool


def history_step(state: bytes, parameters: HistoryParameters, records: pa.Table) -> tuple[bytes, HistoryRows]:
    """Decode a shard's records."""
    rows = decode_records(sort_in_log_order(records), seen_at_us=parameters.seen_at_us)
    return state, rows if parameters.returns_bars else replace(rows, bars=rows.bars.schema.empty_table())
