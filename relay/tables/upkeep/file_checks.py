"""Computes the uncertain ranges of book files that lack them: from an older release, another engine or a move."""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Sequence
from itertools import product

from pyiceberg.table import FileScanTask, Table

from relay.errors import RelayError
from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.stored import incomplete_book_ranges
from relay.model.books.uncertain_ranges import OUTSIDE
from relay.model.evidence import Run
from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, intersect
from relay.tables.commits.manifests import file_name
from relay.tables.errors import DamagedFileError
from relay.tables.read.missing import Evidence, missing
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.read.summary_reads import read_summaries
from relay.tables.rows.summaries import FileUncertainRanges

__all__ = ["compute_uncertain_ranges"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())


def compute_uncertain_ranges(
    table: Table, kind: Kind, tasks: Sequence[FileScanTask], stopping: threading.Event
) -> dict[str, FileUncertainRanges]:
    """Rebuild the books around some files, and return by file name the ranges in which they are unknown.

    The result omits files that cannot be read. It is empty if ``stopping`` is set.
    """
    found: dict[str, FileUncertainRanges] = {}
    held = defaultdict[str, list[tuple[str, Range]]](list)
    for task in tasks:
        name = file_name(task.file)
        try:
            [summary] = read_summaries(table, [task])
        except (DamagedFileError, FileNotFoundError) as error:
            _LOG.error("file_not_checked file=%s error=%s", task.file.file_path, str(error)[:500])
            continue
        found[name] = {OUTSIDE: []}
        for row in summary.select(["ticker", "min_ns", "max_ns"]).to_pylist():
            # Widen the range by an instant on each side, because the time between two files can be missing too.
            held[row["ticker"]].append((name, Range(max(0, row["min_ns"] - 1), row["max_ns"] + 2)))
    snapshot = SeriesSnapshot(table, kind.storage)
    for ticker, parts in held.items():
        if stopping.is_set():
            return {}
        try:
            notes = _find_unknown_ranges(snapshot, kind, ticker, [span for _, span in parts])
        except RelayError as error:
            _LOG.error("file_not_checked ticker=%s error=%s", ticker, str(error)[:500])
            for name, _ in parts:
                found.pop(name, None)
            continue
        for (name, span), (key, ranges) in product(parts, notes.items()):
            # A best level stays outside the known price range until the next row, which may be in another file.
            reach = span if key == ticker else Range(span.start_ns, span.end_ns + CHECKPOINT_NS)
            if name in found and (own := intersect(reach, ranges)):
                found[name].setdefault(key, []).extend(own)
    return found


def _find_unknown_ranges(
    snapshot: SeriesSnapshot, kind: Kind, ticker: str, spans: Sequence[Range]
) -> FileUncertainRanges:
    """Rebuild a ticker's book in some ranges; return its holes, and when a best level is outside the known range."""
    hull = Range(min(one.start_ns for one in spans), max(one.end_ns for one in spans))
    run = Run(0, 0, hull.start_ns, hull.end_ns - 1)
    read = snapshot.pages_of(ticker)
    outside = incomplete_book_ranges(read, Range(hull.start_ns, hull.end_ns + CHECKPOINT_NS))
    return {ticker: missing(kind, Evidence([run], (), read, spans), hull), ticker + OUTSIDE: outside}
