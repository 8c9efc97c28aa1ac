"""Commits one micro-batch: bars, then coverage, then the rest. Each table skips the records before its offsets.

::

    records ─► trim by tick_bars'     ─► append       first: a revision that anybody can see in ohlc is known
            ─► trim by ohlc's offsets ─► merge bars ─┐ covered implies visible:
            ─► trim by coverage's     ─► append ─────┘ coverage is committed after the bars
            ─► trim by changes'       ─► append       first: every current row has its change recorded
            ─► trim by symbols'       ─► merge markets
            ─► trim by quarantine's   ─► append
    after all commits are visible: notifications to the manager
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc

from relay.eventlog import EventLog, LogIdentity
from relay.observability import Counters
from relay.tables.offsets import HISTORY_JOB, SourceOffsets
from relay.tables.rows.listings import merge_listings
from relay.tables.schema import (
    COVERAGE_TABLE,
    OHLC_TABLE,
    QUARANTINE_TABLE,
    SYMBOL_CHANGES_TABLE,
    SYMBOL_TABLE,
    TICK_BARS_TABLE,
)
from relay.tables.writer import TableWriter
from spark_jobs.fetch.bars.batch import MicroBatch
from spark_jobs.fetch.bars.writers import BarsWriter
from spark_jobs.runtime.stream_job import BatchEnd
from spark_jobs.runtime.table_sink import TableSink

__all__ = ["CommitResult", "HistoryCommitter"]

_LOG = logging.getLogger(__name__)
_REREAD_MAX = 10
"""The most records that changed no row, such as a repeated list of markets, that a killed job must read again."""


@dataclass(frozen=True, slots=True)
class CommitResult:
    """What a micro-batch changed.

    Attributes:
        jobs: (job_id, attempt) that got coverage rows.
        exchanges: exchanges whose markets changed.
        markets_changed: count of markets whose facts changed.
        symbol_snapshot_id: snapshot of ``market.symbol_metadata``, 0 when it did not change.
    """

    jobs: frozenset[tuple[str, int]] = frozenset()
    exchanges: frozenset[str] = frozenset()
    markets_changed: int = 0
    symbol_snapshot_id: int = 0


class HistoryCommitter:
    """Commits micro-batches in order.

    Args:
        topics: the history topic and the symbol topic, in this order.
    """

    def __init__(self, tables: TableWriter, topics: Mapping[str, LogIdentity], counters: Counters) -> None:
        self._tables = tables
        self._counters = counters
        self._history, self._symbols = (TableSink(tables, HISTORY_JOB, *topic, counters) for topic in topics.items())
        self._covered: SourceOffsets | None = None

    def rewind(self, log: EventLog) -> None:
        """Move the tables' offsets back where the log has lost its tail."""
        self._history.rewind(log, (QUARANTINE_TABLE, COVERAGE_TABLE, OHLC_TABLE, TICK_BARS_TABLE))
        self._symbols.rewind(log, (QUARANTINE_TABLE, SYMBOL_TABLE, SYMBOL_CHANGES_TABLE))

    def start_offsets(self) -> dict[str, Mapping[int, int]]:
        """Return the offsets at which to resume each topic.

        Tables that are committed earlier in a micro-batch have reached at least these offsets too.
        """
        history = self._history
        symbols = self._symbols
        return {
            history.topic: history.min_offsets(history.complete(OHLC_TABLE), self._complete_coverage_offsets()),
            symbols.topic: symbols.min_offsets(symbols.stored(SYMBOL_TABLE)),
        }

    def commit(self, batch: MicroBatch, bars: BarsWriter) -> CommitResult:
        """Commit a micro-batch; each table skips what it already holds."""
        (rows, end) = batch
        history = self._history
        started = time.monotonic_ns()
        self._append_tick_bars(batch)
        if bars.merge(batch, history.topic, history.stored(OHLC_TABLE), history.reached(OHLC_TABLE, end)):
            history.committed(OHLC_TABLE, end)
            if end.frame is not None:
                self._tables.sync(OHLC_TABLE)
        if not len(rows.quarantine):
            history.mark_finished((OHLC_TABLE,), end)
        self._counters.add("history.coverage.rows", history.append(COVERAGE_TABLE, rows.coverage, end))
        markets = self._symbols.fresh(SYMBOL_TABLE, rows.markets)
        changed, snapshot_id = self._merge_markets(batch, markets) if len(markets) else (0, 0)
        for sink in (history, self._symbols):
            bad = rows.quarantine.filter(pc.equal(rows.quarantine["topic"], sink.topic))
            self._counters.add("history.records.quarantined", sink.append(QUARANTINE_TABLE, bad, end))
        self.advance_idle_offsets(end, behind_max=_REREAD_MAX)
        self._counters.add("history.batches.committed")
        self._counters.set("history.commit.last_ms", (time.monotonic_ns() - started) // 1_000_000)
        # Notify the manager of replayed batches too, because the job may have died before it sent the notifications.
        jobs = zip(rows.coverage["job_id"].to_pylist(), rows.coverage["attempt"].to_pylist(), strict=True)
        exchanges = frozenset(markets["exchange"].to_pylist()) if snapshot_id else frozenset()
        return CommitResult(frozenset(jobs), exchanges, changed, snapshot_id)

    def advance_idle_offsets(self, end: BatchEnd, *, behind_max: int) -> None:
        """Advance the tables' stored offsets past records that have changed no bar and no market."""
        self._history.advance_idle_offsets((OHLC_TABLE,), end, behind_max=behind_max)
        self._symbols.advance_idle_offsets((SYMBOL_TABLE,), end, behind_max=behind_max)

    def _complete_coverage_offsets(self) -> SourceOffsets:
        """Return the offsets before which coverage is complete. Its table's offsets stall if only tick bars arrive."""
        own = self._history.stored(COVERAGE_TABLE)
        if self._covered is None:
            self._covered = self._tables.covered(
                TICK_BARS_TABLE, job=own.job, cluster_id=own.cluster_id, topic_id=own.topic_id
            )
        return own.advanced(self._covered.end_offsets)

    def _merge_markets(self, batch: MicroBatch, markets: pa.Table) -> tuple[int, int]:
        """Append the changes, then replace the current rows; return how many markets changed, and the snapshot id.

        After a crash between the two commits, the changes are found again, and the table of changes skips them.
        """
        sink = self._symbols
        end = batch.end
        found = merge_listings(self._tables.market_rows(markets["exchange"].to_pylist()), markets)
        for listing_id in found.implausible:
            self._counters.add("history.listings.implausible")
            _LOG.error("listing_doubted listing_id=%s: it lacks most markets, so none is delisted", listing_id)
        self._counters.add("history.markets.changed", sink.append(SYMBOL_CHANGES_TABLE, found.changes, end))
        known = sink.stored(SYMBOL_TABLE)
        reached = sink.reached(SYMBOL_TABLE, end)
        snapshot_id = self._tables.merge_markets(markets, reached=reached, batch_id=end.batch_id, known=known)
        if snapshot_id is not None:
            sink.committed(SYMBOL_TABLE, end)
        return len(set(found.changes["ticker"].to_pylist())), snapshot_id or 0

    def _append_tick_bars(self, batch: MicroBatch) -> None:
        """Append the bars made from ticks, with the offsets up to which coverage is complete.

        The offsets include this micro-batch unless it has coverage rows or bad records, which a restart must not skip.
        """
        (rows, end) = batch
        covered = self._complete_coverage_offsets()
        if len(rows.coverage) == len(rows.quarantine) == 0:
            covered = covered.advanced(end.cursors[self._history.topic].offsets)
        self._counters.add(
            "history.tick_bars.rows", self._history.append(TICK_BARS_TABLE, rows.tick_bars, end, covered=covered)
        )
        self._covered = covered
