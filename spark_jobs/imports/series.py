"""Stages the imported messages of one ticker and kind on disk, compares them with the table, and stores them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RetryableError, SettingsError
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK
from relay.protocol.ranges import Range, describe
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN, format_ns
from relay.tables.bulk import BulkWriter, DataFile, SeriesView

__all__ = ["StagedSeries", "without_overlaps"]

_WAITING_MAX, _WAITING_BYTES_MAX = 4_096, 2**20
_FILE_BYTES = 128 * 2**20
_EDGE_NS = 5 * 10**9
"""Files are cut by the time of receipt, so the exchange's times of two that follow one another may overlap a little."""
_MIX = np.uint64(0x9E3779B97F4A7C15)


class StagedSeries:
    """Rows in the order of their numbers.

    Attributes:
        span: from the first row's time to after the last.
    """

    def __init__(self, ticker: str, kind: Kind, folder: Path) -> None:
        self.ticker, self.kind, self._folder = ticker, kind, folder
        self._waiting: list[bytes] = []
        self._parts: list[Path] = []
        self._waiting_bytes = self.rows = 0
        self.span = Range(TIME_NS_MAX, 0)
        self._numbers = self._received = Range(2**63, 0)
        folder.mkdir()

    def add(self, body: bytes) -> None:
        """Take a serialized message."""
        self._waiting.append(body)
        self._waiting_bytes += len(body)
        if len(self._waiting) == _WAITING_MAX or self._waiting_bytes > _WAITING_BYTES_MAX:
            self.flush()

    def flush(self) -> None:
        """Write what waits."""
        messages, self._waiting, self._waiting_bytes = list(map(self.kind.message.FromString, self._waiting)), [], 0
        if not messages:
            return
        rows = self.kind.storage.series_table(messages, *[[-1] * len(messages)] * 2)
        times = pc.min_max(rows["time_ns"]).as_py()
        if not TIME_NS_MIN <= times["min"] <= times["max"] < TIME_NS_MAX:
            raise ValueError(f"expected times from 1985 to 2100, got {times['min']} to {times['max']} ns")
        self.rows += len(rows)
        self._widen(*(_range_of(rows[name]) for name in ("time_ns", "number", "received_ns")))
        self._parts.append(self._folder / str(len(self._parts)))
        options = pa.ipc.IpcWriteOptions(compression="lz4")
        with pa.ipc.new_stream(str(self._parts[-1]), rows.schema, options=options) as writer:
            writer.write_table(rows)

    def overlaps(self, later: StagedSeries) -> bool:
        """Return whether a series that starts later shares more with this one than their edges."""
        is_next = later._received.start_ns >= self._received.end_ns
        edge_ns = _EDGE_NS if is_next and later.span.end_ns >= self.span.end_ns else 0
        is_same = (self.ticker, self.kind) == (later.ticker, later.kind)
        return is_same and later.span.start_ns < self.span.end_ns - edge_ns

    def absorb(self, other: StagedSeries) -> None:
        """Take over the rows of another file.

        Raises:
            SettingsError: both were recorded at the same time. Only books can be told apart then, by their runs.
        """
        own, others = self._received, other._received
        both = Range(max(own.start_ns, others.start_ns), min(own.end_ns, others.end_ns))
        if both and self.kind is not BOOK:
            raise SettingsError(
                f"expected files that follow one another, found {self.kind.storage.table} of {self.ticker} in two of "
                f"them in {describe([both])}, which would be doubled; import one of them. Nothing was stored"
            )
        self._parts += other._parts
        self.rows += other.rows
        self._widen(other.span, other._numbers, others)

    def outcome(self, view: SeriesView, *, replace: bool) -> str:
        """Return what storing it does: "new", "equal" or "replaced".

        Raises:
            SettingsError: other rows are in its time and ``replace`` is off, or rows that stay have its numbers.
        """
        count, digest = _digest(rows.filter(~self._is_adjacent(rows)) for rows in self._stored(view))
        if count and (count, digest) == _digest(self._staged()):
            return "equal"
        if count and not replace:
            raise SettingsError(
                f"expected no other {self.kind.storage.table} of {self.ticker} in {describe([self.span])}, found "
                f"{count} stored rows; pass --replace to overwrite them. Nothing was stored"
            )
        # The rest of a run that is cut would seem to continue the new rows, and give books that never existed.
        times = view.times_of(self._numbers.start_ns, self._numbers.end_ns)
        if len(times := times.filter(pc.greater_equal(times, self.span.end_ns))):
            raise SettingsError(
                f"the stored {self.kind.storage.table} of {self.ticker} go on after the file's end, and would be "
                f"mistaken for its continuation; first run `relay data delete {self.ticker} --kind {self.kind.name} "
                f"--start {format_ns(self.span.start_ns)} --end {format_ns(_range_of(times).end_ns)}`. "
                "Nothing was stored"
            )
        return "replaced" if count else "new"

    def store(self, writer: BulkWriter, *, replace: bool) -> str:
        """Store it in one commit; return the :meth:`outcome`."""
        view = writer.view(self.kind.storage.table, self.ticker)
        if (outcome := self.outcome(view, replace=replace)) == "equal":
            return outcome
        files: list[DataFile] = []
        # A replacement removes all rows of its time, so those of the adjacent files are written again.
        stored = self._stored(view) if outcome == "replaced" else ()
        tables = [kept for rows in stored if len(kept := rows.filter(self._is_adjacent(rows)))]
        for rows in self._staged():
            tables.append(rows)
            if sum(one.nbytes for one in tables) > _FILE_BYTES:
                files, tables = files + view.write(pa.concat_tables(tables)), []
        files += view.write(pa.concat_tables(tables)) if tables else []
        if not writer.commit(view, files, read=[self.span], replaced=[self.span] * (outcome == "replaced")):
            view.discard(files)
            raise RetryableError(f"the platform is writing {self.ticker} in the files' range; try again later")
        return outcome

    def _is_adjacent(self, rows: pa.Table) -> Any:
        """Return which stored rows in its time belong to the file before or after it."""
        times, received = rows["time_ns"].to_numpy(), rows["received_ns"].to_numpy()
        is_before = (received < self._received.start_ns) & (times < self.span.start_ns + _EDGE_NS)
        return is_before | ((received >= self._received.end_ns) & (times >= self.span.end_ns - _EDGE_NS))

    def _widen(self, *ranges: Range) -> None:
        self.span, self._numbers, self._received = (
            Range(min(own.start_ns, other.start_ns), max(own.end_ns, other.end_ns))
            for own, other in zip((self.span, self._numbers, self._received), ranges, strict=True)
        )

    def _staged(self) -> Iterator[pa.Table]:
        for part in self._parts:
            with pa.OSFile(str(part)) as file:
                yield pa.ipc.open_stream(file).read_all()

    def _stored(self, view: SeriesView) -> Iterator[pa.Table]:
        snapshot, left = view.snapshot(), self.span
        while left:
            rows, end_ns = snapshot.page(self.ticker, left, 16_384)
            left = Range(end_ns, left.end_ns)
            yield rows


def without_overlaps(staged: Iterable[StagedSeries]) -> list[StagedSeries]:
    """Join the series of files that overlap. The others stay apart, so that rows stored between them are left alone."""
    kept: list[StagedSeries] = []
    for one in sorted(staged, key=lambda one: (one.ticker, one.kind.name, one.span.start_ns)):
        if kept and kept[-1].overlaps(one):
            kept[-1].absorb(one)
        else:
            kept.append(one)
    return kept


def _range_of(column: pa.ChunkedArray) -> Range:
    found = pc.min_max(column).as_py()
    return Range(found["min"], found["max"] + 1)


def _digest(tables: Iterable[pa.Table]) -> tuple[int, int]:
    """Return the count of rows and a checksum of their numbers, whatever their order and their division into tables."""
    count = total = 0
    for rows in filter(len, tables):
        count, keys = count + len(rows), rows["number"].to_numpy().astype(np.uint64) * _MIX
        # Release 0.3.0 stored no depth, and its import of a file is still that file's.
        compared = rows.select([name for name in rows.column_names if name != "depth"])
        for salt, column in enumerate(column.combine_chunks() for column in compared.columns):
            if pa.types.is_list(column.type):
                values, own = column.flatten().to_numpy(), keys[pc.list_parent_indices(column).to_numpy()]
            elif pa.types.is_decimal(column.type):
                words = np.frombuffer(column.fill_null(0).buffers()[1], np.uint64)
                values, own = words[2 * column.offset : 2 * (column.offset + len(column))], np.repeat(keys, 2)
            elif pa.types.is_integer(column.type):
                values, own = column.fill_null(-1).to_numpy(), keys
            else:
                continue
            mixed = (values.astype(np.uint64) + own + np.uint64(salt)) * _MIX
            total += int(((mixed ^ (mixed >> np.uint64(29))) * _MIX).sum())
    return count, total % 2**64
