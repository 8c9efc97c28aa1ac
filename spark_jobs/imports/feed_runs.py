"""Compares imported rows of a feed with stored ones. Their numbers form runs, so they cannot be merged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK
from relay.protocol.kinds.storage import LOG_POSITION, SOURCE_COLUMNS
from relay.protocol.ranges import Range, describe
from relay.protocol.times import format_ns
from spark_jobs.imports.resolve import ADDED, REPLACED, UNCHANGED, Resolution

__all__ = ["EQUAL", "NEW", "REPLACING", "Extent", "check_continuation", "extent_of", "joined_extents", "resolve_runs"]

NEW = "new"
EQUAL = "equal"
REPLACING = "replaced"
_EDGE_NS = 5 * 10**9
"""Files are split by time of receipt, so the exchange times of consecutive files may overlap by this much."""
_MIX = np.uint64(0x9E3779B97F4A7C15)
_NOT_COMPARED = {"depth", *(column.name for column in (*LOG_POSITION, *SOURCE_COLUMNS))}
"""Depth is ignored because release 0.3.0 stored none, and its import of a file must still compare equal."""


@dataclass(frozen=True, slots=True)
class Extent:
    """The times, numbers and times of receipt of a file's rows, or of several files that overlap.

    Attributes:
        sources: the positions of those files.
        is_of_books: an archive's file of books may end with the whole book with which the next one begins.
    """

    span: Range
    numbers: Range
    received: Range
    sources: tuple[int, ...] = ()
    is_of_books: bool = False

    @property
    def has_receipts(self) -> bool:
        """Whether every row has a time of receipt."""
        return self.received.start_ns > 0

    def widened(self, other: Extent) -> Extent:
        """Return the extent of both."""
        pairs = (self.span, other.span), (self.numbers, other.numbers), (self.received, other.received)
        span, numbers, received = (Range(min(a.start_ns, b.start_ns), max(a.end_ns, b.end_ns)) for a, b in pairs)
        return Extent(span, numbers, received, self.sources + other.sources, self.is_of_books)

    def overlaps(self, later: Extent) -> bool:
        """Return whether an extent that starts later overlaps this one by more than the tolerated edge."""
        is_next = self.has_receipts and later.received.start_ns >= self.received.end_ns
        edge_ns = _EDGE_NS if is_next and later.span.end_ns >= self.span.end_ns else 0
        return later.span.start_ns < self.span.end_ns - edge_ns

    def holds(self, rows: pa.Table) -> Any:
        """Return a mask of the stored rows in this extent, excluding those of the previous or next file."""
        times = rows["time_ns"].to_numpy()
        is_inside = (times >= self.span.start_ns) & (times < self.span.end_ns)
        if not self.has_receipts:
            return is_inside & ~self._is_of_neighbor(rows) if self.is_of_books else is_inside
        received = rows["received_ns"].to_numpy()
        is_before = (received > 0) & (received < self.received.start_ns) & (times < self.span.start_ns + _EDGE_NS)
        is_after = (received >= self.received.end_ns) & (times >= self.span.end_ns - _EDGE_NS)
        return is_inside & ~is_before & ~is_after

    def _is_of_neighbor(self, rows: pa.Table) -> Any:
        """Tell a neighbor's rows without times of receipt: a run is numbered from the time at which it begins."""
        times = rows["time_ns"].to_numpy()
        numbers = rows["number"].to_numpy()
        # The edges of a short file would be all of it, so it shares only its first and last moment.
        edge_ns = _EDGE_NS if self.span.end_ns - self.span.start_ns > 4 * _EDGE_NS else 1
        is_before = (numbers < self.numbers.start_ns) & (times < self.span.start_ns + edge_ns)
        is_after = (numbers >= self.numbers.end_ns) & (times >= self.span.end_ns - edge_ns)
        return is_before | is_after


def extent_of(rows: pa.Table) -> Extent:
    """Return the extent of table rows."""
    span, numbers, received = (_range_of(rows[name]) for name in ("time_ns", "number", "received_ns"))
    return Extent(span, numbers, received)


def joined_extents(extents: Iterable[Extent], ticker: str, kind: Kind) -> tuple[Extent, ...]:
    """Merge overlapping extents. The others stay separate, so that rows stored between them are left alone.

    Raises:
        SettingsError: two were recorded at the same time. Only books can be told apart then, by their runs.
    """
    kept: list[Extent] = []
    for one in sorted(extents, key=lambda one: one.span.start_ns):
        if not kept or not kept[-1].overlaps(one):
            kept.append(one)
            continue
        by_receipt = one.has_receipts and kept[-1].has_receipts
        first, second = (each.received if by_receipt else each.span for each in (kept[-1], one))
        both = Range(max(first.start_ns, second.start_ns), min(first.end_ns, second.end_ns))
        if both and kind is not BOOK:
            raise SettingsError(
                f"expected files that follow one another, found {kind.storage.table} of {ticker} in two of them in "
                f"{describe([both])}, which would be doubled; import one of them. Nothing was stored"
            )
        kept[-1] = kept[-1].widened(one)
    return tuple(kept)


def resolve_runs(
    parts: Mapping[int, pa.Table],
    extents: Sequence[Extent],
    stored: Callable[[], Iterable[pa.Table]],
    *,
    what: str,
    replace: bool,
) -> tuple[Resolution, dict[Extent, str]]:
    """Return what to write for one chunk, and whether each extent is "new", "equal" or "replaced" in it.

    Args:
        parts: the chunk's rows by input file.
        extents: those that touch the chunk.
        stored: yields the chunk's stored rows in pages, which may be far more than the files have.
        what: the table and the ticker, for a message.

    Raises:
        SettingsError: other rows are in a file's time, and ``replace`` is off.
    """
    found = {extent: _Digest() for extent in extents}
    for page in stored():
        for extent, digest in found.items():
            digest.add(page.filter(extent.holds(page)))
    outcomes = {}
    counts = Counter[str]()
    taken = []
    for extent, digest in found.items():
        own = [parts[source] for source in extent.sources if source in parts]
        wanted = _Digest()
        for rows in own:
            wanted.add(rows)
        if digest == wanted:
            outcomes[extent] = EQUAL
            counts[UNCHANGED] += wanted.count
            continue
        if digest.count and not replace:
            raise SettingsError(
                f"expected no other {what} in {describe([extent.span])}, found {digest.count} stored rows; "
                "pass --replace to overwrite them, or --fill for only the missing time. Nothing was stored"
            )
        outcomes[extent] = REPLACING if digest.count else NEW
        counts += Counter({ADDED: wanted.count, REPLACED: digest.count})
        taken += own
    replaced = [extent for extent, outcome in outcomes.items() if outcome == REPLACING]
    if replaced:
        # A replacement removes all rows of the chunk's time, so the others are written again.
        taken += [page.filter(~np.logical_or.reduce([one.holds(page) for one in replaced])) for page in stored()]
    rows = pa.concat_tables([next(iter(parts.values()))[:0], *taken])
    return Resolution(rows.sort_by("number"), bool(replaced), counts), outcomes


def check_continuation(extent: Extent, times: pa.ChunkedArray, ticker: str, kind: Kind) -> None:
    """Refuse to cut a stored run, whose rest would seem to continue the new rows and give books that never existed.

    Args:
        times: of the stored rows that have the extent's numbers, or the next.
    """
    later = times.filter(pc.greater_equal(times, extent.span.end_ns))
    if len(later):
        raise SettingsError(
            f"the stored {kind.storage.table} of {ticker} go on after the file's end, and would be mistaken for its "
            f"continuation; first run `relay data delete {ticker} --kind {kind.name} "
            f"--start {format_ns(extent.span.start_ns)} --end {format_ns(_range_of(later).end_ns)}`. Nothing was stored"
        )


def _range_of(column: pa.ChunkedArray) -> Range:
    found = pc.min_max(column).as_py()
    return Range(found["min"], found["max"] + 1)


@dataclass(slots=True)
class _Digest:
    """The count of rows and a checksum of their numbers, whatever their order and their division into tables."""

    count: int = 0
    total: int = 0

    def add(self, rows: pa.Table) -> None:
        if not len(rows):
            return
        self.count += len(rows)
        keys = rows["number"].to_numpy().astype(np.uint64) * _MIX
        for salt, name in enumerate(rows.column_names):
            if name not in _NOT_COMPARED and (cells := _cells(rows[name].combine_chunks(), keys)) is not None:
                values, own = cells
                mixed = (values.astype(np.uint64) + own + np.uint64(salt)) * _MIX
                self.total = (self.total + int(((mixed ^ (mixed >> np.uint64(29))) * _MIX).sum())) % 2**64


def _cells(column: pa.Array, keys: Any) -> tuple[Any, Any] | None:
    """Return a column's values as integers, and each value's row key; None for an unsupported type."""
    if pa.types.is_list(column.type):
        return column.flatten().to_numpy(), keys[pc.list_parent_indices(column).to_numpy()]
    if pa.types.is_decimal(column.type):
        filled = column.fill_null(0)
        words = np.frombuffer(filled.buffers()[1], np.uint64)
        return words[2 * filled.offset : 2 * (filled.offset + len(filled))], np.repeat(keys, 2)
    if pa.types.is_integer(column.type) or pa.types.is_boolean(column.type):
        return column.cast(pa.int64()).fill_null(-1).to_numpy(), keys
    return None
