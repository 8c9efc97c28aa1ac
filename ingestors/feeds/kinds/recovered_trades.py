"""Logs the trades that a feed has received but cannot number, for the job that stores past rows."""

from __future__ import annotations

from ingestors.engine.values import Listing
from ingestors.exchanges.past.port import with_unit
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.hole_before_run import RecoveredTrades
from ingestors.feeds.engine.page_records import page_record
from ingestors.feeds.spill import LogEntry
from relay.errors import PeerError
from relay.eventlog import PAST_TOPIC
from relay.model.kinds.registry import TICK
from relay.protocol.envelope import encode_record
from relay.protocol.past_rows import FEED_JOB_PREFIX

__all__ = ["RecoveredTradeLog"]


class RecoveredTradeLog:
    """Writes one record for each page. It waits in the spill while the event log is away."""

    def __init__(self, ticker: str, shared: FeedDependencies) -> None:
        self._ticker = ticker
        self._shared = shared
        self._pages = 0

    def append(self, recovered: RecoveredTrades, listing: Listing) -> None:
        """Log a page's trades and spans. If that fails, their time stays missing."""
        shared = self._shared
        try:
            record = with_unit(page_record(recovered.trades), listing)
        except PeerError as error:
            shared.warnings.warn("recovered_trades_dropped", ticker=self._ticker, reason=str(error))
            return
        self._pages += 1
        record.ticker = self._ticker
        record.kind = TICK.name
        record.fetched_at = shared.wall_ns()
        record.job_id = f"{FEED_JOB_PREFIX}{shared.stamper.epoch}/{record.fetched_at}/{self._pages}"
        record.is_last = True
        record.total_rows = len(recovered.trades)
        for span in recovered.spans:
            record.spans.add(start=span.start_ns, end=span.end_ns, first_number=span.first)
        entry = LogEntry(shared.topic_prefix + PAST_TOPIC, self._ticker.encode(), encode_record(record))
        if not shared.forwarder.append(entry):
            shared.counters.add("live.ticks.dropped", len(recovered.trades))
