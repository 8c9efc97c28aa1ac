"""A book is known where it can be rebuilt. Runs may overlap, because a read takes one at a time; spans add nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from relay.protocol.books.journal import CHECKPOINT_NS
from relay.protocol.books.stored import ReadPage, begins_whole, missing_of, withdrawn_of
from relay.protocol.evidence import Run, Span
from relay.protocol.kinds.rule import Rebuilding, Rule
from relay.protocol.ranges import Range, intersect, union

__all__ = ["RULE"]

_FRESH_MICROSECONDS = 500_000
"""A new run is numbered from the host's time in microseconds, and its numbers then fall behind the time at once."""


def _spanned(runs: Sequence[Run], _spans: Iterable[Span] = ()) -> list[Range]:
    return union(Range(run.first_ns, run.last_ns + 1) for run in runs)


def _missing_at_edges(read: ReadPage, within: Range, runs: Sequence[Run], losses_ns: Collection[int]) -> list[Range]:
    """Return the wait for a checkpoint where a run has lost its first rows, and the time that losses withdraw."""
    found = []
    for run in runs:
        head = intersect(within, [Range(run.first_ns, min(run.last_ns + 1, run.first_ns + CHECKPOINT_NS))])
        is_fresh = abs(run.first - run.first_ns // 1_000) <= _FRESH_MICROSECONDS
        if head and not is_fresh and not begins_whole(read, run.first, run.first_ns):
            found += missing_of(read, head[0])
        if run.last_ns in losses_ns:
            found += withdrawn_of(read, run, within.start_ns)
    return found


RULE = Rule(_spanned, rebuilding=Rebuilding(missing_of, _missing_at_edges))
