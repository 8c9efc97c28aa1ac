"""The archive's decoder, for the tick topic."""

from types import SimpleNamespace

import pyarrow as pa

from relay.model.kinds.registry import GAP, TICK
from spark_jobs.sink.decode import decode_records


def decode_ticks(records: pa.Table, *, seen_at_us: int) -> SimpleNamespace:
    decoded = decode_records(records, (TICK, GAP), seen_at_us=seen_at_us)
    return SimpleNamespace(**decoded.rows, spans=decoded.spans, quarantine=decoded.quarantine)
