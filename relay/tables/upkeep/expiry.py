"""Expires old snapshots, each of which makes commits and table loads slower."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from pyiceberg.catalog import Catalog
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.table.update.snapshot import ExpireSnapshots

from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.transaction import LeanTransaction, commit
from relay.tables.offsets import snapshots_with_offsets

__all__ = ["expirable_snapshots", "expire_snapshots"]


def expirable_snapshots(table: Table, *, older_than: datetime, count_max: int) -> list[int]:
    """Return the ids of the snapshots that may be expired.

    The head stays, so does what a branch or tag names, and the last snapshot of each job: it keeps the offsets from
    which the job begins.

    Args:
        table: at its head.
        older_than: snapshots from before this time are expired.
        count_max: how many of the newest snapshots are kept at most.
    """
    newest_first = sorted(table.metadata.snapshots, key=lambda s: s.sequence_number or 0, reverse=True)
    kept = {ref.snapshot_id for ref in table.metadata.refs.values()} | snapshots_with_offsets(table)
    oldest_ms = older_than.timestamp() * 1000
    return [
        snapshot.snapshot_id
        for place, snapshot in enumerate(newest_first)
        if snapshot.snapshot_id not in kept and (place >= count_max or snapshot.timestamp_ms < oldest_ms)
    ]


def expire_snapshots(
    catalog: Catalog,
    name: str,
    *,
    older_than: datetime,
    count_max: int,
    at_least: int = 1,
    on_expired: Callable[[Table, list[Snapshot]], None] | None = None,
) -> int:
    """Expire old snapshots; return how many. Their files are not removed.

    Args:
        older_than, count_max: see :func:`expirable_snapshots`.
        at_least: nothing is expired unless this many snapshots are due, because fewer are not worth a commit.
        on_expired: is given the table after the commit, and the snapshots that it has lost.

    Raises:
        RetryableError: the table is unavailable.
    """
    with storage_errors(f"expiring snapshots of market.{name}"):
        table = open_table(catalog, name)
        old = expirable_snapshots(table, older_than=older_than, count_max=count_max) if table is not None else []
        if table is None or not old or len(old) < at_least:
            return 0
        before = list(table.metadata.snapshots)

        def attempt(head: Table) -> Table:
            still_old = set(old).intersection(expirable_snapshots(head, older_than=older_than, count_max=count_max))
            with LeanTransaction(head) as change:
                ExpireSnapshots(change).by_ids(sorted(still_old)).commit()
            return head

        table = commit(catalog, name, attempt)
        if on_expired is not None:
            left = {snapshot.snapshot_id for snapshot in table.metadata.snapshots}
            on_expired(table, [snapshot for snapshot in before if snapshot.snapshot_id not in left])
    return len(old)
