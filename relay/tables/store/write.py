"""The one function through which the sink, fetches, imports and fills store rows (decision 0020).

It needs no catalog, so it runs in the driver or in a Spark task. The driver then commits its result.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum

import pyarrow as pa

from relay.tables.store.batches import (
    CopyBatch,
    FeedBatch,
    FetchBatch,
    FileBatch,
    FileRunBatch,
    LateStateBatch,
    RowBatch,
    StaleBatch,
)
from relay.tables.store.pending import MatchedRows, PendingWrite
from relay.tables.store.rules.copy import select_copied_rows
from relay.tables.store.rules.feed import append_feed, append_late_states, rematch_stale_batch
from relay.tables.store.rules.fetch import append_fetched, fill_fetched
from relay.tables.store.rules.file import match_file
from relay.tables.store.rules.file_runs import match_runs
from relay.tables.store.table_version import TableVersion

__all__ = ["Policy", "SharedFiles", "store"]


class Policy(StrEnum):
    """How new rows are combined with stored ones."""

    APPEND = "append"
    """Add the rows that the table lacks, under their own numbers. Stored rows never change."""
    FILL = "fill"
    """Add rows only in missing time, and give new numbers to those without an exchange id. Stored rows never change."""
    REPLACE = "replace"
    """Like ``APPEND``, but overwrite the stored rows that differ from the new ones."""


class SharedFiles:
    """Collects the rows of small fetches for one table, so that they are written to the same files."""

    def __init__(self, table: TableVersion) -> None:
        self._table = table
        self._rows: dict[str, pa.Table] = {}
        self._pending = PendingWrite()

    def offer(self, selection: MatchedRows) -> bool:
        """Take a fetch's rows, unless their ticker has some already: a commit knows one fetch time for each ticker."""
        [ticker] = selection.pending.fetched_ns
        if ticker in self._rows or selection.order is None:
            return False
        self._rows[ticker] = selection.rows.take(selection.order)
        self._pending.add(selection.pending)
        return True

    def write(self) -> PendingWrite:
        """Write the collected rows; return their files and spans."""
        if self._rows:
            rows = pa.concat_tables(self._rows[ticker] for ticker in sorted(self._rows))
            self._pending.files = self._table.write(rows.combine_chunks(), may_share=True)
        return self._pending


def store(
    batch: RowBatch, policy: Policy, *, is_dry_run: bool = False, shared: SharedFiles | None = None
) -> PendingWrite:
    """Match a batch with the stored rows, and write the selected rows to data files.

    Args:
        shared: takes the selected rows of a fetch and their spans, which are then not part of the result.

    Returns:
        The files, and the spans that they prove. Readers see neither before the commit.

    Raises:
        IncompatibleRowsError: fetched or copied rows cannot be combined with the stored ones.
        SettingsError: a file's rows contradict the stored ones.
        RetryableError: the warehouse is unavailable.
    """
    table = None if is_dry_run else batch.table
    pending = PendingWrite()
    try:
        for selection in _select_rows_to_write(batch, policy):
            if shared is not None and shared.offer(selection):
                continue
            pending.add(selection.pending)
            if table is not None and len(selection.rows):
                pending.files += table.write(selection.rows, order=selection.order, may_share=selection.may_share)
    except BaseException:
        if table is not None:
            table.discard(pending.files)
        raise
    return pending


def _select_rows_to_write(batch: RowBatch, policy: Policy) -> Iterator[MatchedRows]:
    """Yield the rows to write, in parts that fit in memory."""
    match policy, batch:
        case Policy.APPEND, FeedBatch() as feed:
            yield append_feed(feed)
        case Policy.APPEND, LateStateBatch() as late:
            yield append_late_states(late)
        case Policy.APPEND, StaleBatch() as stale:
            yield from rematch_stale_batch(stale)
        case Policy.APPEND, FetchBatch() as fetched:
            yield append_fetched(fetched)
        case Policy.FILL, FetchBatch() as fetched:
            yield fill_fetched(fetched)
        case Policy.FILL, CopyBatch() as copied:
            yield from select_copied_rows(copied)
        case Policy.APPEND | Policy.REPLACE, FileBatch() as chunk:
            yield match_file(chunk, replace=policy is Policy.REPLACE)
        case Policy.APPEND | Policy.REPLACE, FileRunBatch() as runs:
            yield match_runs(runs, replace=policy is Policy.REPLACE)
        case _:
            raise ValueError(f"expected a policy that applies to a {type(batch).__name__}, got {policy}")
