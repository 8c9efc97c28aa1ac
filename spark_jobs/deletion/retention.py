"""The part of maintenance that deletes: it finishes interrupted deletions, and removes what has expired."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import structlog

from relay.protocol.periods import align_down_ns
from relay.protocol.times import format_ns
from relay.tables.deleted import Deletion
from relay.tables.deletion import TableDeleter

__all__ = ["expire_rows"]

_LOG = structlog.get_logger(__name__)
_RETENTION = "retention-"
_DAY_SECONDS = 86_400
_ABANDONED_NS = 600 * 10**9
"""A younger deletion is probably still running. Two at once would only get in each other's way."""


def expire_rows(tables: TableDeleter, retention_days: Mapping[str, int], *, now_ns: int) -> None:
    """Delete whole UTC days, so the work is done once a day for each kind."""
    records = tables.records()
    for name, one in records.items():
        if name.startswith(_RETENTION) and one.kind not in retention_days:
            tables.forget(name)
        elif not (one.is_done or name.startswith(_RETENTION)) and now_ns > one.at_ns + _ABANDONED_NS:
            tables.delete(name, one)
            _LOG.info("deletion_finished", ticker=one.ticker, kind=one.kind)
    for kind, days in retention_days.items():
        end_ns = max(0, align_down_ns(now_ns - days * _DAY_SECONDS * 10**9, _DAY_SECONDS))
        wanted, known = Deletion("", kind, 0, 0, end_ns, now_ns), records.get(_RETENTION + kind)
        if known is None or replace(known, at_ns=now_ns) != replace(wanted, is_done=True):
            tables.delete(_RETENTION + kind, wanted)
            _LOG.info("rows_expired", kind=kind, before=format_ns(end_ns))
