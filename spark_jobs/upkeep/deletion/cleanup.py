"""Maintenance of deletions: finishes interrupted ones and drops records that are no longer needed."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import structlog

from relay.model.periods import DAY_NS, SECOND_NS
from relay.protocol.v1.recording_pb2 import Recording
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.upkeep.deletion.refetches import would_be_refetched

__all__ = ["clean_up_deletions"]

_LOG = structlog.get_logger(__name__)
_ABANDONED_NS = 600 * SECOND_NS
"""The age at which an unfinished deletion is resumed. A younger one is probably still running, and would conflict."""
_KEPT_NS = 2 * DAY_NS
"""How long a deletion's record is kept at least, to block rows that are still in transit.

Such rows may be in a spill, in the log, or in the refetches of a job, which take a day.
"""


def clean_up_deletions(
    tables: TableDeleter, recordings: Callable[[], Sequence[Recording] | None], *, now_ns: int
) -> None:
    """Finish abandoned deletions, and drop old records that no recording needs.

    Args:
        recordings: returns the current recordings, or None if they are unknown, which keeps the records they may need.
    """
    for one in tables.finish(lambda one: now_ns > one.at_ns + _ABANDONED_NS):
        _LOG.info("deletion_finished", ticker=one.ticker, kind=one.kind)
    old = {
        name: one
        for name, one in tables.records().items()
        if one.is_done and not one.is_retention and now_ns > one.at_ns + _KEPT_NS
    }
    standing = recordings() if any(not one.deleted_source for one in old.values()) else None
    for name, one in old.items():
        if one.deleted_source or (standing is not None and not would_be_refetched(one, standing)):
            tables.forget(name)
            _LOG.info("deletion_record_dropped", id=name, ticker=one.ticker, kind=one.kind)
