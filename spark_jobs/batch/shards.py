"""Jobs that read a series shard by shard on executors, and the folder that gets a Parquet file for each shard."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import quote

import pyarrow as pa
import pyarrow.parquet as pq

from relay.tables.iceberg.files import file_system

__all__ = ["Counts", "OutputFolder", "SeriesJob", "sum_counts_by_ticker"]

Counts = tuple[str, dict[str, int]]
"""A task's ticker, and what it has counted."""


class SeriesJob(Protocol):
    """Computes the rows of a shard, which has a ``ticker`` and a ``span``. It can be sent to an executor."""

    @property
    def columns(self) -> pa.Schema:
        """The columns of the rows."""

    def rows(self, shard: Any) -> Iterator[pa.Table]:
        """Yield a shard's rows in the order of time."""

    def count(self, rows: pa.Table) -> dict[str, int]:
        """Return what a command reports of some rows."""


@dataclass(frozen=True, slots=True)
class OutputFolder:
    """A new folder for Parquet files, or None to write nothing, and the properties of its store."""

    folder: str | None
    properties: dict[str, str]

    def write_shard(self, job: SeriesJob, shard: Any) -> Counts:
        """Write a shard's file, and return its ticker and counts."""
        counts = Counter[str]()

        def counted() -> Iterator[pa.Table]:
            for rows in job.rows(shard):
                counts.update(job.count(rows))
                yield rows

        self.write(shard.ticker, shard.span.start_ns, counted())
        return shard.ticker, counts

    def write(self, ticker: str, start_ns: int, tables: Iterable[pa.Table]) -> None:
        """Write a task's rows as they come, or no file if there are none. A retry overwrites the same file."""
        with ExitStack() as opened:
            writer = None
            for rows in tables:
                if self.folder is None or not len(rows):
                    continue
                if writer is None:
                    files, folder = file_system(self.folder, self.properties)
                    files.create_dir(folder)
                    name = f"{folder}/{quote(ticker, safe='').replace('%', '_')}-{start_ns:019d}.parquet"
                    writer = pq.ParquetWriter(name, rows.schema, filesystem=files, compression="zstd")
                    opened.enter_context(writer)
                writer.write_table(rows)

    def finish(self) -> None:
        """Write the file ``_SUCCESS``, which marks a whole output."""
        if self.folder is not None:
            files, folder = file_system(self.folder, self.properties)
            files.create_dir(folder)
            files.open_output_stream(f"{folder}/_SUCCESS").close()


def sum_counts_by_ticker(results: Iterable[Counts]) -> list[dict[str, object]]:
    """Return the summed counts of each ticker that has any."""
    totals: dict[str, Counter[str]] = {}
    for ticker, counts in results:
        totals.setdefault(ticker, Counter()).update(counts)
    return [{"ticker": ticker, **counts} for ticker, counts in totals.items() if counts]
