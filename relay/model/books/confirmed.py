"""Finds a stored run's last update. The rows after it only say that the connection worked, and nothing came."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.journal import CHECKPOINT_NS, QUIET_NS
from relay.model.books.withdrawals import ReadPage, read_nonempty_pages
from relay.model.evidence import Run
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range

__all__ = ["last_update_ns"]

_COLUMNS = pa.schema(map(BOOK.storage.columns.field, ("time_ns", "number", "kind", "received_ns", "log_partition")))
_GROWTH = 16


def last_update_ns(read: ReadPage, run: Run, within: Range) -> int:
    """Return the time of a run's last update, or any time beyond a range if the run has an update there.

    Rows without a change repeat the last update's time of receipt, so no levels need to be read. A run that was
    imported, or has no update, gives its first time.

    Args:
        run: its part in and next to the range. The stored run may go on.
    """
    end_ns = min(run.last_ns + 1, within.end_ns)
    start_ns = end_ns
    step_ns = 2 * QUIET_NS
    last = None
    while start_ns > max(run.first_ns, within.start_ns - CHECKPOINT_NS):
        window = Range(max(run.first_ns, start_ns - step_ns), start_ns)
        rows = _rows_of_run(read, window, run.first, run.last)
        start_ns = window.start_ns
        step_ns *= _GROWTH
        if not len(rows):
            continue
        if pc.min(rows["log_partition"]).as_py() < 0:
            break
        if last is None:
            last = rows.slice(len(rows) - 1).to_pylist()[0]
            if run.last_ns >= within.end_ns and _has_later_update(read, last):
                return within.end_ns
        earlier = np.flatnonzero(rows["received_ns"].fill_null(0).to_numpy() != last["received_ns"])
        if len(earlier):
            following_ns = rows["time_ns"][int(earlier[-1]) + 1 :][:1].to_pylist() or [last["time_ns"]]
            return int(following_ns[0])
        last["time_ns"] = rows["time_ns"][0].as_py()
    return run.first_ns


def _has_later_update(read: ReadPage, last: dict[str, int]) -> bool:
    """Return whether the run of a row goes on to an update. A run has a row at least every five minutes."""
    number = last["number"]
    start_ns = last["time_ns"]
    reached_ns = start_ns
    step_ns = 2 * QUIET_NS
    while start_ns <= reached_ns + CHECKPOINT_NS:
        window = Range(start_ns, start_ns + step_ns)
        rows = _rows_of_run(read, window, number + 1, 2**63 - 1)
        rows = rows.filter(rows["number"].to_numpy() == number + 1 + np.arange(len(rows)))
        if len(rows):
            if (rows["received_ns"].fill_null(0).to_numpy() != last["received_ns"]).any():
                return True
            number += len(rows)
            reached_ns = rows["time_ns"][-1].as_py()
        start_ns = window.end_ns
        step_ns = min(step_ns * _GROWTH, 12 * CHECKPOINT_NS)
    return False


def _rows_of_run(read: ReadPage, window: Range, first: int, last: int) -> pa.Table:
    """Return a window's rows with these numbers, ascending, without a row that ends the run."""
    is_own = (pc.field("number") >= first) & (pc.field("number") <= last) & (pc.field("kind") != "INVALID")
    pages = [page.select(_COLUMNS.names) for page in read_nonempty_pages(read, window, _COLUMNS)]
    return pa.concat_tables(pages).filter(is_own).sort_by("number") if pages else _COLUMNS.empty_table()
