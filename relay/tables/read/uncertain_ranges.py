"""Reads the uncertain ranges of stored books: where a book must be rebuilt to find its holes (decision 0084).

The writer of a file records these ranges in the manifest, beside its summary. A file without that record is unchecked.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
from cachetools import cached
from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table import Table

from relay.model.books.uncertain_ranges import MAYBE_OUTSIDE, OUTSIDE, WHOLE, WITHDRAWN, without_withdrawn_duplicates
from relay.model.evidence import REACH_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, union
from relay.model.scaled import INT64_MAX
from relay.tables.commits.manifests import name_of_path, uncertain_bounds_in, uncertain_ranges_in
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.file_cache import FileCache
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.read.series_index import IndexedFile, files_of, manifest_may_overlap

__all__ = ["UncertainRanges", "uncertain_ranges_near", "unchecked_files", "unsearched_files"]

_NOTES_BYTES_MAX = 32 << 20
_KEY_BYTES = 400


@dataclass(frozen=True, slots=True)
class UncertainRanges:
    """The ranges in which stored books may be unknown, as the manifests around ``within`` record them.

    Attributes:
        around: the time whose uncertain ranges can affect ``within``. Lost updates may be noticed much later.
        noted: each manifest's recorded ranges, by ticker and key suffix.
    """

    within: Range
    around: Range
    noted: Sequence[Mapping[str, Sequence[Range]]] = ()
    unchecked: Sequence[IndexedFile] = ()

    def of(self, ticker: str) -> list[Range]:
        """Return the parts of ``within`` in which a ticker's book is uncertain, or its files are unchecked."""
        unsettled = self.unsettled(ticker, self.unchecked_time(ticker))
        return union([*unsettled, *self.withdrawn(ticker).inside(self.within)])

    def withdrawn(self, ticker: str) -> RangeArray:
        """Return the time at the end of runs that lost updates have invalidated. Another run may still cover it."""
        after_updates = self._recorded_ranges(ticker + WITHDRAWN)
        # Lost updates may have had the timestamp of the last stored one.
        return RangeArray(after_updates.starts - 1, after_updates.ends)

    def affected_tickers(self) -> set[str]:
        """Return the tickers that have an uncertain or a withdrawn range."""
        keys = set[str]().union(*self.noted)
        return {key.removesuffix(WITHDRAWN) for key in keys if not key.endswith((WHOLE, OUTSIDE, MAYBE_OUTSIDE))}

    def outside(self, ticker: str) -> RangeArray:
        """Return the time in which a run's best level lies beyond its known range."""
        return self._recorded_ranges(ticker + OUTSIDE).united()

    def possibly_out_of_bounds(self, ticker: str) -> RangeArray:
        """Return the time in which only rebuilding the book shows whether a best level is outside the known range."""
        return self._recorded_ranges(ticker + MAYBE_OUTSIDE)

    def whole_book_row_numbers(self, ticker: str) -> npt.NDArray[np.int64]:
        """Return the recorded numbers of rows at which a whole book begins. Not every such row is recorded."""
        return self._recorded_ranges(ticker + WHOLE).starts

    def unchecked_time(self, ticker: str, lasting_ns: int = 0) -> list[Range]:
        """Return the time ranges of the unchecked files that may hold a ticker, each extended by ``lasting_ns``."""
        files = [file for file in self.unchecked if file.may_hold(ticker, self.around)]
        return [Range(file.first_ns - 1, min(file.last_ns + 2 + lasting_ns, INT64_MAX)) for file in files]

    def unsettled(self, ticker: str, others: Iterable[Range]) -> list[Range]:
        """Return a ticker's uncertain ranges and ``others``, clamped to ``within``.

        A nearby range that lies outside ``within`` is mapped to the first or last nanosecond of ``within``.
        """
        found = []
        for uncertain in (*self._recorded_ranges(ticker), *others):
            if uncertain.end_ns > self.around.start_ns and uncertain.start_ns < self.around.end_ns:
                start_ns = min(max(uncertain.start_ns, self.within.start_ns), self.within.end_ns - 1)
                found.append(Range(start_ns, min(max(uncertain.end_ns, start_ns + 1), self.within.end_ns)))
        return union(found)

    def _recorded_ranges(self, key: str) -> RangeArray:
        return RangeArray.of(*(notes[key] for notes in self.noted if key in notes))


def uncertain_ranges_near(table: Table | None, within: Range, lasting_ns: int) -> UncertainRanges:
    """Return the uncertain ranges that can affect a range. No data file is opened."""
    around = Range(max(0, within.start_ns - lasting_ns), min(within.end_ns + REACH_NS, INT64_MAX))
    if table is None or not within:
        return UncertainRanges(within, around)
    head = head_manifests(table)
    manifests = [
        one for one in head if one.content == ManifestContent.DATA and manifest_may_overlap(table, one, around)
    ]
    notes = map_in_parallel(partial(_read_manifest_ranges, table), manifests, location=table.location())
    noted = [one.ranges for one in notes if one.ranges]
    # Treat all files as unchecked if another engine has written delete files, which change their rows.
    listed = unchecked_files if all(one.content == ManifestContent.DATA for one in head) else files_of
    unchecked = map_in_parallel(partial(listed, table), manifests, location=table.location())
    return UncertainRanges(
        within, around, noted, [file for files in unchecked for file in files if file.may_hold(None, around)]
    )


def unchecked_files(table: Table, manifest: ManifestFile) -> list[IndexedFile]:
    """Return the files of a manifest whose uncertain ranges have not been recorded."""
    names = _read_manifest_ranges(table, manifest).unchecked
    if names is None:
        return files_of(table, manifest)
    return [file for file in files_of(table, manifest) if name_of_path(file.path) in names] if names else []


def unsearched_files(table: Table, manifest: ManifestFile) -> list[IndexedFile]:
    """Return a manifest's files that are unchecked, or were checked by a release that may not have noted the time
    without a best level.
    """
    note = uncertain_ranges_in(manifest, table.io) or {}
    return [file for file in files_of(table, manifest) if OUTSIDE not in (note.get(name_of_path(file.path)) or {})]


class _ManifestRanges(NamedTuple):
    """The recorded ranges of a manifest's files, and the names of its unchecked files (None if all are unchecked)."""

    ranges: Mapping[str, RangeArray]
    unchecked: set[str] | None

    def size_bytes(self) -> int:
        keys = 1 + len(self.ranges) + len(self.unchecked or ())
        return keys * _KEY_BYTES + sum(2 * one.starts.nbytes for one in self.ranges.values())


@cached(
    FileCache(_NOTES_BYTES_MAX, _ManifestRanges.size_bytes),
    key=lambda _, manifest: manifest.manifest_path,
    lock=threading.Lock(),
)
def _read_manifest_ranges(table: Table, manifest: ManifestFile) -> _ManifestRanges:
    note = uncertain_bounds_in(manifest, table.io)
    if note is None:
        return _ManifestRanges({}, None)
    found = defaultdict[str, list[int]](list)
    for of_file in filter(None, note.values()):
        for key, edges in without_withdrawn_duplicates(of_file):
            found[key] += edges
    unchecked = {name for name, of_file in note.items() if of_file is None}
    return _ManifestRanges(
        {key: RangeArray(edges[::2], edges[1::2]) for key, edges in found.items() if edges}, unchecked
    )
