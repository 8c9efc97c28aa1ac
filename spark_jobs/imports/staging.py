"""An external sort: checked rows go to sorted runs on disk, which are read back in chunks of time."""

from __future__ import annotations

import contextlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow.fs import FileSystem

from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, union

__all__ = ["CHUNK_ROWS", "Chunk", "Run", "Staging"]

CHUNK_ROWS = 200_000
"""Rows in a run and, about, in a chunk. This bounds the memory of an import."""
_SAMPLES_PER_CHUNK = 50


@dataclass(frozen=True, slots=True)
class Run:
    """A staged file, sorted by time, with rows of the input file at position ``source``."""

    path: str
    source: int
    span: Range


@dataclass(frozen=True, slots=True)
class Chunk:
    """All staged rows in a range of time. Can be sent to an executor."""

    files: FileSystem
    runs: tuple[Run, ...]
    span: Range

    def read(self) -> dict[int, pa.Table]:
        """Return the rows by input file."""
        within = [("time", ">=", self.span.start_ns), ("time", "<", self.span.end_ns)]
        parts: dict[int, list[pa.Table]] = {}
        for run in self.runs:
            rows = pq.read_table(run.path, filesystem=self.files, filters=within, partitioning=None)
            parts.setdefault(run.source, []).append(rows)
        return {source: pa.concat_tables(tables) for source, tables in parts.items()}


class Staging:
    """A folder that the executors can read, too.

    Attributes:
        spans: of each input file, widened to whole seconds because a stored tick's time may be finer than the file's.
    """

    def __init__(self, files: FileSystem, folder: str) -> None:
        self._files, self._folder = files, folder
        self._runs: list[Run] = []
        self._samples: list[int] = []
        self.spans: list[Range] = []
        self.rows = 0
        files.create_dir(folder)

    def add(self, batches: Iterable[pa.Table]) -> None:
        """Stage the rows of the next input file."""
        first_run, pending = len(self._runs), []
        for batch in batches:
            pending.append(batch)
            if sum(map(len, pending)) >= CHUNK_ROWS:
                self._write(pa.concat_tables(pending))
                pending.clear()
        if pending:
            self._write(pa.concat_tables(pending))
        spans = union(run.span for run in self._runs[first_run:])
        self.spans.append(Range(_second(spans[0].start_ns), _second(spans[-1].end_ns - 1) + NANOSECONDS))

    def chunks(self) -> list[Chunk]:
        """Return disjoint chunks, ascending, that span the input files and not the time between them."""
        cuts = sorted({_second(time) for time in sorted(self._samples)[_SAMPLES_PER_CHUNK::_SAMPLES_PER_CHUNK]})
        chunks = []
        for span in union(self.spans):
            inside = cuts[bisect_right(cuts, span.start_ns) : bisect_left(cuts, span.end_ns)]
            for start, end in pairwise([span.start_ns, *inside, span.end_ns]):
                runs = tuple(run for run in self._runs if run.span.start_ns < end and start < run.span.end_ns)
                chunks.append(Chunk(self._files, runs, Range(start, end)))
        return chunks

    def close(self) -> None:
        """Delete the folder."""
        with contextlib.suppress(OSError):
            self._files.delete_dir(self._folder)

    def _write(self, rows: pa.Table) -> None:
        rows, path = rows.sort_by("time"), f"{self._folder}/{len(self._runs)}.parquet"
        step, times = max(1, CHUNK_ROWS // _SAMPLES_PER_CHUNK), rows["time"].to_numpy()
        pq.write_table(rows, path, 4 * step, filesystem=self._files, use_dictionary=False, write_statistics=["time"])
        self._runs.append(Run(path, len(self.spans), Range(int(times[0]), int(times[-1]) + 1)))
        self._samples += times[::step].tolist()
        self.rows += len(rows)


def _second(time_ns: int) -> int:
    return time_ns - time_ns % NANOSECONDS
