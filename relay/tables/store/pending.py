"""The result of storing a batch, before it is committed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import pyarrow as pa
from pyiceberg.manifest import DataFile

from relay.model.ranges import Range
from relay.tables.store.extents import Extent

__all__ = [
    "ADDED",
    "DROPPED_COPIES_PREFIX",
    "KEPT",
    "REPLACED",
    "TAKEN_FROM_PREFIX",
    "UNCHANGED",
    "IncompatibleRowsError",
    "MatchedRows",
    "PendingWrite",
]

ADDED = "added"
UNCHANGED = "already stored"
REPLACED = "replaced"
KEPT = "differ from stored rows, which were kept"


class IncompatibleRowsError(Exception):
    """A batch cannot be combined with the stored rows, so nothing of it is stored. The message tells the user why."""


TAKEN_FROM_PREFIX = "market-relay.taken-from."
"""With a ticker, this names the table property for :attr:`PendingWrite.taken_from`."""
DROPPED_COPIES_PREFIX = "market-relay.dropped-copies."
"""With a ticker, this names the table property for :attr:`PendingWrite.dropped_copies`."""


@dataclass(slots=True)
class PendingWrite:
    """The uncommitted data files of one table, and what their commit must record. Can be pickled.

    Attributes:
        replaced: the ranges whose stored rows the commit deletes.
        spans: rows for ``market.spans``.
        covered: the ranges that a fill, or an import of bars, makes complete.
        unsettled: ranges that must not count as complete, such as those of provisional bars.
        counts: of an import or a fill, how many rows are ``ADDED``, ``UNCHANGED``, ``REPLACED`` and ``KEPT``.
        outcomes: of a ``FileRunBatch``, whether each extent is ``NEW``, ``EQUAL`` or ``REPLACING``.
        highest, contested: by ticker, the new highest number, and the time up to which older runs overlap the newest.
            They update the next ``TableVersion``.
        taken_from: by ticker, the first number of the next stored run that a feed's run may reach, or None if it has
            passed all. The table's properties keep it, because that run's rows may lie far back in time.
        dropped_copies: by ticker, the encoded copies that the next micro-batch must count, or None if there are none.
        fetched_ns: by ticker, when the rows were fetched; empty if they are not from a fetch.
    """

    files: list[DataFile] = field(default_factory=list)
    replaced: list[Range] = field(default_factory=list)
    spans: list[dict[str, Any]] = field(default_factory=list)
    covered: list[Range] = field(default_factory=list)
    unsettled: list[Range] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    outcomes: list[tuple[Extent, str]] = field(default_factory=list)
    highest: dict[str, int] = field(default_factory=dict)
    contested: dict[str, int] = field(default_factory=dict)
    taken_from: dict[str, int | None] = field(default_factory=dict)
    dropped_copies: dict[str, str | None] = field(default_factory=dict)
    fetched_ns: dict[str, int] = field(default_factory=dict)

    @classmethod
    def joined(cls, parts: Iterable[PendingWrite]) -> PendingWrite:
        """Combine the results for the chunks of an import, or for different tickers of a micro-batch."""
        whole = cls()
        for part in parts:
            whole.add(part)
        return whole

    def add(self, other: PendingWrite) -> None:
        """Include the result for another part of the same input."""
        self.files += other.files
        self.replaced += other.replaced
        self.spans += other.spans
        self.covered += other.covered
        self.unsettled += other.unsettled
        self.counts += other.counts
        self.outcomes += other.outcomes
        self.highest |= other.highest
        self.contested |= other.contested
        self.taken_from |= other.taken_from
        self.dropped_copies |= other.dropped_copies
        self.fetched_ns |= other.fetched_ns

    def table_properties(self) -> dict[str, str | None]:
        """Return the table properties that the commit sets, and with None those that it removes."""
        taken = {TAKEN_FROM_PREFIX + ticker: str(one) if one else None for ticker, one in self.taken_from.items()}
        return taken | {DROPPED_COPIES_PREFIX + ticker: text for ticker, text in self.dropped_copies.items()}


class MatchedRows(NamedTuple):
    """The rows that a rule has selected for writing.

    Attributes:
        pending: what their commit must record. It has no files yet.
        order: the indexes of the rows to write, if not all. Passing indexes saves a copy of the rows.
        may_share: several ticker buckets may share one file, which keeps frequent commits small.
    """

    rows: pa.Table
    pending: PendingWrite
    order: pa.ChunkedArray | None = None
    may_share: bool = False
