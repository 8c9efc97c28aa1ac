"""``keep_days``: moves each kind's cut-off, by whole UTC days, and deletes what lies before it.

One wrong clock must not destroy the tables. So the cut-off counts back from the newest stored row if that is older than
the clock, and it moves only a few days at once unless the operator confirms (decision 0075).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import structlog

from relay.model.periods import DAY_NS, DAY_SECONDS, align_down_ns
from relay.model.times import format_ns
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter

__all__ = ["CutoffChange", "due_cutoff_changes", "expire_rows"]

_LOG = structlog.get_logger(__name__)
_RETENTION = "retention-"
_STEP_DAYS_MAX = 3


class CutoffChange(NamedTuple):
    """A change of one data kind's retention cut-off, with the deletion that applies it.

    Attributes:
        name: the id of the deletion's record.
        held_days: the length of a move that needs the operator's confirmation; otherwise 0.
    """

    name: str
    deletion: Deletion
    held_days: int = 0


def expire_rows(tables: TableDeleter, keep_days: Mapping[str, int], *, now_ns: int) -> list[str]:
    """Advance the cut-offs and delete expired rows; return a warning for each move that needs confirmation."""
    for name, one in tables.records().items():
        if one.is_retention and one.kind not in keep_days:
            tables.forget(name)
    warnings = []
    for name, deletion, held_days in due_cutoff_changes(tables, keep_days, now_ns=now_ns):
        before = format_ns(deletion.end_ns)
        if held_days:
            _LOG.warning("retention_held", kind=deletion.kind, before=before, days=held_days)
            warnings.append(
                f"keep_days would delete {held_days} days of {deletion.kind} at once, all before {before}, and waits; "
                "check the clock, then run `relay data expire`"
            )
        else:
            tables.delete(name, deletion)
            _LOG.info("rows_expired", kind=deletion.kind, before=before)
    return warnings


def due_cutoff_changes(tables: TableDeleter, keep_days: Mapping[str, int], *, now_ns: int) -> list[CutoffChange]:
    """Return the changes of retention cut-offs that are due."""
    records = tables.records()
    cuts = (
        _due_cutoff_change(tables, kind, days, records.get(_RETENTION + kind), now_ns)
        for kind, days in keep_days.items()
    )
    return [cut for cut in cuts if cut is not None]


def _due_cutoff_change(
    tables: TableDeleter, kind: str, days: int, known: Deletion | None, now_ns: int
) -> CutoffChange | None:
    name = _RETENTION + kind
    # Move the cut-off back only if keep_days has changed. Following a slow clock back would cause a jump later.
    reached_ns = -1
    if known is not None and known.keep_days == days:
        if not known.is_done:
            return CutoffChange(name, known)
        reached_ns = known.end_ns
    if _cut_off_ns(now_ns, days) <= reached_ns:
        return None
    stored = tables.stored_times(kind)
    if stored is None and known is None:
        return None
    end_ns = _cut_off_ns(now_ns if stored is None else min(now_ns, stored.end_ns), days)
    if stored is None and known is not None:
        end_ns = min(end_ns, known.end_ns)
    if end_ns <= reached_ns:
        return None
    wanted = Deletion("", kind, 0, 0, end_ns, now_ns, keep_days=days)
    if known is None or stored is None or end_ns <= max(known.end_ns, stored.start_ns):
        return CutoffChange(name, wanted)
    # Lowering the setting counts as confirmation for the days between the old and the new value.
    days_before = known.keep_days or (known.at_ns - known.end_ns) // DAY_NS
    step_days = (end_ns - known.end_ns) // DAY_NS
    is_ordinary = step_days <= max(0, days_before - days) + _STEP_DAYS_MAX
    return CutoffChange(name, wanted, 0 if is_ordinary else step_days)


def _cut_off_ns(newest_ns: int, days: int) -> int:
    return max(0, align_down_ns(newest_ns - days * DAY_NS, DAY_SECONDS))
