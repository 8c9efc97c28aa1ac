"""Compares imported rows of a feed with stored ones. Their numbers form runs, so they cannot be merged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK
from relay.model.kinds.storage import LOG_POSITION, SOURCE_COLUMNS
from relay.model.ranges import Range, describe
from relay.model.times import format_ns
from relay.tables.read.matching import is_well_inside, match_rows, places_in
from spark_jobs.imports.contradictions import unexpected_error
from spark_jobs.imports.resolve import ADDED, REPLACED, UNCHANGED, Resolution

__all__ = ["EQUAL", "NEW", "REPLACING", "Extent", "check_continuation", "extent_of", "joined_extents", "resolve_runs"]

NEW = "new"
EQUAL = "equal"
REPLACING = "replaced"
_NOT_COMPARED = {"depth", "reason", *(column.name for column in (*LOG_POSITION, *SOURCE_COLUMNS))}
"""An older release's import of a file must still compare equal. 0.3.0 stored no depth, and reasons are reworded."""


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
        if not self.has_receipts and not self.is_of_books and later.is_cut_from(self):
            return False
        is_next = self.has_receipts and later.received.start_ns >= self.received.end_ns
        edge_ns = RECEIPT_LAG_NS if is_next and later.span.end_ns >= self.span.end_ns else 0
        return later.span.start_ns < self.span.end_ns - edge_ns

    def is_cut_from(self, earlier: Extent) -> bool:
        """Return whether this one begins in the moment in which another ends, and is numbered after it."""
        return self.span.start_ns == earlier.span.end_ns - 1 and self.numbers.start_ns >= earlier.numbers.end_ns

    def beyond_cuts(self, rows: pa.Table) -> Any:
        """Return a mask of the stored rows that end a run in this extent's first moment, or begin one in its last."""
        times = rows["time_ns"].to_numpy()
        numbers = rows["number"].to_numpy()
        is_inside = (times >= self.span.start_ns) & (times < self.span.end_ns)
        sides = (
            (numbers < self.numbers.start_ns, self.span.start_ns),
            (numbers >= self.numbers.end_ns, self.span.end_ns - 1),
        )
        found = np.zeros(len(rows), bool)
        for is_other, cut_ns in sides:
            if (times[is_inside & is_other] == cut_ns).all():
                found |= is_inside & is_other
        return found

    def holds(self, rows: pa.Table) -> Any:
        """Return a mask of the stored rows in this extent, excluding those of the previous or next file."""
        times = rows["time_ns"].to_numpy()
        is_inside = (times >= self.span.start_ns) & (times < self.span.end_ns)
        if not self.has_receipts:
            return is_inside & ~self._is_of_neighbor(rows) if self.is_of_books else is_inside
        received = rows["received_ns"].to_numpy()
        is_before = (received > 0) & (received < self.received.start_ns) & (times < self.span.start_ns + RECEIPT_LAG_NS)
        is_after = (received >= self.received.end_ns) & (times >= self.span.end_ns - RECEIPT_LAG_NS)
        return is_inside & ~is_before & ~is_after

    def _is_of_neighbor(self, rows: pa.Table) -> Any:
        """Tell a neighbor's rows without times of receipt: a run is numbered from the time at which it begins."""
        times = rows["time_ns"].to_numpy()
        numbers = rows["number"].to_numpy()
        # The edges of a short file would be all of it, so it shares only its first and last moment.
        edge_ns = RECEIPT_LAG_NS if self.span.end_ns - self.span.start_ns > 4 * RECEIPT_LAG_NS else 1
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
            raise _doubling_error(kind, ticker, both)
        kept[-1] = kept[-1].widened(one)
    return tuple(kept)


def _doubling_error(kind: Kind, ticker: str, both: Range) -> SettingsError:
    return SettingsError(
        f"expected files that follow one another, found {kind.storage.table} of {ticker} in two of them in "
        f"{describe([both])}, which would be doubled; import one of them. Nothing was stored"
    )


def resolve_runs(
    kind: Kind,
    parts: Mapping[int, pa.Table],
    extents: Sequence[Extent],
    stored: Callable[[], Iterable[tuple[Range, pa.Table]]],
    proved: Sequence[Range],
    *,
    replace: bool,
) -> tuple[Resolution, dict[Extent, str]]:
    """Return what to write for one chunk, and whether each extent is "new", "equal" or "replaced" in it.

    Args:
        parts: the chunk's rows by input file.
        extents: those that touch the chunk.
        stored: yields the chunk's time in parts, each with its stored rows, which may be far more than the files have.
        proved: by the tables.

    Raises:
        SettingsError: a file's time has other rows, or is proved to have none, and ``replace`` is off.
    """
    nothing = next(iter(parts.values()))[:0]
    found = [
        _Comparison(kind, extent, pa.concat_tables([nothing, *(parts[at] for at in extent.sources if at in parts)]))
        for extent in extents
    ]
    for earlier, later in pairwise(found):
        later.check_cut_from(earlier)
    for within, page in stored():
        for comparison in found:
            comparison.add(within, page, is_strict=replace)
    outcomes = {}
    counts = Counter[str]()
    taken = []
    for one in found:
        if one.is_equal:
            outcomes[one.extent] = EQUAL
            counts[UNCHANGED] += len(one.rows)
            continue
        if not replace:
            one.check_vacant(proved)
        outcomes[one.extent] = REPLACING if one.held else NEW
        counts += Counter({ADDED: len(one.rows), REPLACED: one.held})
        taken.append(one.rows)
    replaced = [one for one in found if outcomes[one.extent] == REPLACING]
    if replaced:
        # A replacement removes all rows of the chunk's time, so the others are written again.
        taken += [page.filter(~np.logical_or.reduce([one.holds(page) for one in replaced])) for _, page in stored()]
    return Resolution(pa.concat_tables([nothing, *taken]).sort_by("number"), bool(replaced), counts), outcomes


class _Comparison:
    """An extent's rows in one chunk, and what the stored pages have shown so far.

    Attributes:
        held: how many stored rows are in the extent.
    """

    def __init__(self, kind: Kind, extent: Extent, rows: pa.Table) -> None:
        self._kind = kind
        self._ticker = ""
        self._has_neighbors = False
        self.extent = extent
        self.rows = rows
        self.held = 0
        self.is_equal = True

    def holds(self, page: pa.Table) -> Any:
        """Return a mask of the stored rows that these stand for. A file may be cut amid the rows of one moment."""
        is_held = self.extent.holds(page)
        if self.extent.has_receipts or self.extent.is_of_books:
            return is_held
        is_beyond = self.extent.beyond_cuts(page)
        if is_beyond.any():
            is_beyond[is_beyond] = ~self._repeats(page.filter(is_beyond))
        return is_held & ~is_beyond

    def check_cut_from(self, earlier: _Comparison) -> None:
        """Raise if another file of this import has rows of the moment with which this one begins, too."""
        if self.extent.is_of_books or not self.extent.is_cut_from(earlier.extent):
            return
        shared = earlier.rows.filter(pc.equal(earlier.rows["time_ns"], self.extent.span.start_ns))
        if not earlier.extent.has_receipts and self._repeats(shared).any():
            moment = Range(self.extent.span.start_ns, self.extent.span.start_ns + 1)
            raise _doubling_error(self._kind, shared["ticker"][0].as_py(), moment)

    def _repeats(self, others: pa.Table) -> Any:
        """Return which of some other rows are among these."""
        near = self.rows.filter(pc.is_in(self.rows["time_ns"], pc.unique(others["time_ns"])))
        return match_rows(self._kind, near, others).is_offered

    def add(self, within: Range, page: pa.Table, *, is_strict: bool) -> None:
        """Compare a page. With ``is_strict``, equal rows also have the same numbers and times of receipt."""
        held = page.filter(self.holds(page))
        self.held += len(held)
        self._ticker = self._ticker or (held["ticker"][0].as_py() if len(held) else "")
        self._has_neighbors |= bool((places_in([self.extent.span], page["time_ns"]) == 0).any())
        if self.is_equal:
            self.is_equal = self._equals(places_in([within], self.rows["time_ns"]) == 0, held, is_strict=is_strict)

    def check_vacant(self, proved: Sequence[Range]) -> None:
        """Raise if the rows cannot be added to the stored ones."""
        table = self._kind.storage.table
        if self.held:
            raise SettingsError(
                f"expected no other {table} of {self._ticker} in {describe([self.extent.span])}, found {self.held} "
                "stored rows; check --timezone and --ticker. If the file is right, pass --replace to overwrite them, "
                "or --fill for only the missing time. Nothing was stored"
            )
        if self._has_neighbors:
            return
        # A state may begin with the one that was stored last.
        start_ns = self.extent.span.start_ns + 1 if self._kind.has_state else 0
        times_ns = self.rows["time_ns"].to_numpy()
        is_unexpected = is_well_inside(proved, times_ns) & (times_ns >= start_ns)
        if is_unexpected.any():
            raise unexpected_error(table.replace("_", " "), times_ns[is_unexpected], ())

    def _equals(self, is_in_page: Any, held: pa.Table, *, is_strict: bool) -> bool:
        if is_in_page.sum() != len(held):
            return False
        own = self.rows.filter(is_in_page)
        names = [name for name in own.column_names if name not in _NOT_COMPARED]
        pairs = zip(*(rows.select(names).sort_by("number").columns for rows in (own, held)), strict=True)
        if all(ours.equals(theirs) for ours, theirs in pairs):
            return True
        # Rows that build on each other mean the same only in the same runs.
        if is_strict or self._kind.rule.rebuilding is not None:
            return False
        matches = match_rows(self._kind, own, held)
        return bool(matches.is_stored.all() and not matches.differs.any())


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
