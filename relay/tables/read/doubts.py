"""Where a series whose rows build on each other must be rebuilt to tell what it lacks (decision 0084).

The writer of a file notes its doubts, and they are kept beside its summary. A file without that note is unchecked.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table import Table

from relay.protocol.evidence import REACH_NS
from relay.protocol.ranges import Range, union
from relay.protocol.scaled import INT64_MAX
from relay.tables.commits.manifests import doubts_in, name_of_path
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.read.series_index import IndexedFile, files_of, may_touch
from relay.tables.storage.parallel import in_parallel

__all__ = ["Doubts", "doubts_near", "unchecked_files"]


@dataclass(frozen=True, slots=True)
class Doubts:
    """What the files around a range say.

    Attributes:
        around: the time whose doubts can reach the range. A loss withdraws time long before it.
    """

    within: Range
    around: Range
    noted: Mapping[str, Sequence[Range]] = field(default_factory=dict)
    unchecked: Sequence[IndexedFile] = ()

    def of(self, ticker: str) -> list[Range]:
        """Return the parts of the range in which a ticker is in doubt, or unchecked."""
        return self.beside(ticker, self.unchecked_time(ticker))

    def unchecked_time(self, ticker: str, lasting_ns: int = 0) -> list[Range]:
        """Return the time of the unchecked files that may hold a ticker, and so long after each."""
        files = [file for file in self.unchecked if file.may_hold(ticker, self.around)]
        return [Range(file.first_ns - 1, min(file.last_ns + 2 + lasting_ns, INT64_MAX)) for file in files]

    def beside(self, ticker: str, others: Iterable[Range]) -> list[Range]:
        """Return a ticker's noted doubts and others. One outside the range becomes the range's nearest moment."""
        found = []
        for doubt in (*self.noted.get(ticker, ()), *others):
            if doubt.end_ns > self.around.start_ns and doubt.start_ns < self.around.end_ns:
                start_ns = min(max(doubt.start_ns, self.within.start_ns), self.within.end_ns - 1)
                found.append(Range(start_ns, min(max(doubt.end_ns, start_ns + 1), self.within.end_ns)))
        return union(found)


def doubts_near(table: Table | None, within: Range, lasting_ns: int) -> Doubts:
    """Return the doubts that concern a range. No data file is opened."""
    around = Range(max(0, within.start_ns - lasting_ns), min(within.end_ns + REACH_NS, INT64_MAX))
    if table is None or not within:
        return Doubts(within, around)
    head = head_manifests(table)
    manifests = [one for one in head if one.content == ManifestContent.DATA and may_touch(table, one, around)]
    notes = in_parallel(lambda one: doubts_in(one, table.io), manifests, location=table.location())
    noted = defaultdict[str, list[Range]](list)
    for note in filter(None, notes):
        for of_file in filter(None, note.values()):
            for ticker, doubts in of_file.items():
                noted[ticker] += doubts
    # Another engine's delete files change what a data file holds.
    listed = unchecked_files if all(one.content == ManifestContent.DATA for one in head) else files_of
    unchecked = in_parallel(partial(listed, table), manifests, location=table.location())
    return Doubts(within, around, noted, [file for files in unchecked for file in files if file.may_hold(None, around)])


def unchecked_files(table: Table, manifest: ManifestFile) -> list[IndexedFile]:
    """Return the files of a manifest that have no note of their doubts."""
    note = doubts_in(manifest, table.io)
    if note is None:
        return files_of(table, manifest)
    names = {name for name, doubts in note.items() if doubts is None}
    return [file for file in files_of(table, manifest) if name_of_path(file.path) in names] if names else []
