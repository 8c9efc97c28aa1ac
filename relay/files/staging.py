"""An external sort: checked rows go to sorted runs on disk, which are read back in chunks of time."""

from __future__ import annotations

import contextlib
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from itertools import pairwise

import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow.fs import FileSystem

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, union

__all__ = ["CHUNK_BYTES", "CHUNK_ROWS", "Chunk", "SortedFile", "Staging"]

CHUNK_ROWS = 200_000
"""The rows in a sorted run, and approximately in a chunk. This bounds the memory of an import."""
CHUNK_BYTES = 64 * 2**20
"""The size limit of a sorted run or chunk, which matters for wide rows such as those of books."""
_SAMPLES_PER_CHUNK = 50


@dataclass(frozen=True, slots=True)
class SortedFile:
    """A staged file, sorted by time, with rows of the input file at position ``source``."""

    path: str
    source: int
    span: Range


@dataclass(frozen=True, slots=True)
class Chunk:
    """All staged rows in a range of time. Can be sent to an executor."""

    files: FileSystem
    runs: tuple[SortedFile, ...]
    span: Range
    key: str = "time"

    def read(self) -> dict[int, pa.Table]:
        """Return the rows by input file."""
        within = [(self.key, ">=", self.span.start_ns), (self.key, "<", self.span.end_ns)]
        parts: dict[int, list[pa.Table]] = {}
        for run in self.runs:
            rows = pq.read_table(run.path, filesystem=self.files, filters=within, partitioning=None)
            parts.setdefault(run.source, []).append(rows)
        return {source: pa.concat_tables(tables) for source, tables in parts.items()}


class Staging:
    """Stages rows in a folder that the executors can read too. ``key`` is the time column.

    Attributes:
        spans: each input file's time range, widened to whole seconds, since stored ticks may have more precise times.
    """

    def __init__(self, files: FileSystem, folder: str, key: str = "time", *, chunk_bytes: int = CHUNK_BYTES) -> None:
        self._chunk_bytes = chunk_bytes
        self._files = files
        self._folder = folder
        self._key = key
        self._runs: list[SortedFile] = []
        self._samples: list[int] = []
        self._pending: list[pa.Table] = []
        self._pending_rows = 0
        self.pending_bytes = 0
        self.spans: list[Range] = []
        self.rows = 0
        files.create_dir(folder)

    def append(self, rows: pa.Table) -> None:
        """Stage rows of the current input file."""
        self._pending.append(rows)
        self._pending_rows += len(rows)
        self.pending_bytes += rows.nbytes
        if self._pending_rows >= CHUNK_ROWS or self.pending_bytes >= self._chunk_bytes:
            self.flush()

    def flush(self) -> None:
        """Write the rows that wait in memory."""
        if self._pending_rows:
            self._write_sorted_file(pa.concat_tables(self._pending))
        self._pending = []
        self._pending_rows = 0
        self.pending_bytes = 0

    def end_file(self) -> None:
        """End the current input file, which must have had a row."""
        self.flush()
        spans = union(run.span for run in self._runs if run.source == len(self.spans))
        self.spans.append(
            Range(_floor_to_second(spans[0].start_ns), _floor_to_second(spans[-1].end_ns - 1) + SECOND_NS)
        )

    def chunks(self) -> list[Chunk]:
        """Return disjoint chunks, ascending, that span the input files and not the time between them."""
        cuts = sorted(
            {_floor_to_second(time) for time in sorted(self._samples)[_SAMPLES_PER_CHUNK::_SAMPLES_PER_CHUNK]}
        )
        chunks = []
        for span in union(self.spans):
            inside = cuts[bisect_right(cuts, span.start_ns) : bisect_left(cuts, span.end_ns)]
            for start, end in pairwise([span.start_ns, *inside, span.end_ns]):
                runs = tuple(run for run in self._runs if run.span.start_ns < end and start < run.span.end_ns)
                chunks.append(Chunk(self._files, runs, Range(start, end), self._key))
        return chunks

    def close(self) -> None:
        """Delete the folder."""
        with contextlib.suppress(OSError):
            self._files.delete_dir(self._folder)

    def _write_sorted_file(self, rows: pa.Table) -> None:
        rows = rows.sort_by(self._key)
        path = f"{self._folder}/{len(self._runs)}.parquet"
        chunk_rows = min(CHUNK_ROWS, self._chunk_bytes * len(rows) // rows.nbytes)
        step = max(1, chunk_rows // _SAMPLES_PER_CHUNK)
        times = rows[self._key].to_numpy()
        pq.write_table(rows, path, 4 * step, filesystem=self._files, use_dictionary=False, write_statistics=[self._key])
        self._runs.append(SortedFile(path, len(self.spans), Range(int(times[0]), int(times[-1]) + 1)))
        self._samples += times[::step].tolist()
        self.rows += len(rows)


def _floor_to_second(time_ns: int) -> int:
    return time_ns - time_ns % SECOND_NS
