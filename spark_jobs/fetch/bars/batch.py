"""The decoded rows of a micro-batch, ready to be committed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from typing import NamedTuple

import pyarrow as pa

from spark_jobs.fetch.bars.decode import HistoryRows
from spark_jobs.runtime.stream_job import BatchEnd

__all__ = ["MicroBatch"]


class MicroBatch(NamedTuple):
    """Rows for every table. If executors decoded them, ``rows.bars`` is empty and ``end.frame`` has the records."""

    rows: HistoryRows
    end: BatchEnd

    @classmethod
    def of(cls, parts: Sequence[HistoryRows], end: BatchEnd) -> MicroBatch:
        """Join the rows of several shards or micro-batches."""
        names = [field.name for field in fields(HistoryRows)]
        return cls(HistoryRows(*(pa.concat_tables([getattr(part, name) for part in parts]) for name in names)), end)

    def after(self, *earlier: MicroBatch) -> MicroBatch:
        """Return this micro-batch with the rows of earlier ones; all must have been decoded in the driver."""
        return MicroBatch.of([batch.rows for batch in (*earlier, self)], self.end)
