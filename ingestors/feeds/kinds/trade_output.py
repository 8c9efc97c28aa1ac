"""The output of trades: their batches and gaps, and how far the log has them."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import structlog

from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import EmitGap, EmitTrades, GapPhase
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.tick_batcher import TickBatcher, TradeRecord
from ingestors.feeds.engine.values import TradeMark
from ingestors.feeds.kinds.output import Output
from ingestors.feeds.spill import LogEntry
from ingestors.slots.engine.log_watermark import LogWatermark
from relay.model.id_series import series_base
from relay.protocol.envelope import VERSION_FRAME

__all__ = ["TradeOutput"]

_LOG = structlog.get_logger(__name__)
_AFTER_CHANGE_NS = 2_000_000_000


class TradeOutput(Output):
    """Publishes and logs trades and gaps. The caller must not use it while it is closed.

    Attributes:
        watermark: begins where the engine resumed; without a number for a first attempt.
        dropped: the first and last trade that neither the log nor the spill could take. The caller resets it.
        on_dropped: called when trades are dropped.
        heartbeats_needed_until_ns: bars and triggers wait for the heartbeats until this monotonic time, after a change.
    """

    def __init__(self, records: FeedRecordEncoder, shared: FeedDependencies, watermark: LogWatermark) -> None:
        super().__init__(records, shared)
        # A tick batch implies that the quote amount is price x amount.
        self._batcher = TickBatcher(shared.stamper.epoch) if shared.is_batched and records.unit is None else None
        self.watermark = watermark
        self.dropped: tuple[TradeMark, TradeMark] | None = None
        self.on_dropped: Callable[[], None] = lambda: None
        self.heartbeats_needed_until_ns = 0

    def boost_heartbeat_rate(self) -> None:
        """Send every heartbeat for a while, because bars and triggers need them after a change."""
        self.heartbeats_needed_until_ns = self._shared.monotonic_ns() + _AFTER_CHANGE_NS

    def emit(self, command: EmitTrades, last_number: int | None) -> None:
        """Publish and log trades. ``last_number`` is the feed's highest."""
        if self.watermark.number is None:
            self.watermark.begin(command.trades[0].number - 1)
        self.boost_heartbeat_rate()
        shared = self._shared
        topic = self.topic
        is_backfill = command.is_backfill
        now_ns = shared.wall_ns()
        for trade in command.trades:
            stamped = shared.stamper.stamp(topic, self._records.tick(trade, is_backfill=is_backfill), now_ns=now_ns)
            shared.sink.publish(topic, stamped)
            mark = trade.number, trade.time_ns
            if not is_backfill or trade.number == last_number:
                self.watermark.record_trade_time(*mark)
            if self._batcher is None or trade.exchange_id or trade.is_block:
                # Log the trade singly, because batch rows have no field for an exchange id or a block flag.
                self.flush()
                self._log_trades(TradeRecord(VERSION_FRAME + stamped, mark, mark, trade.time_ns))
            elif full := self._batcher.add(trade, shared.stamper.sequence(topic), now_ns, is_backfill=is_backfill):
                self._log_trades(full)
        self.emitted += len(command.trades)
        self.newest_ns = max(self.newest_ns, *(trade.time_ns for trade in command.trades))
        shared.counters.add("live.ticks", len(command.trades))

    def emit_gap(self, gap: EmitGap) -> None:
        """Publish and log a gap."""
        self.flush()
        self.boost_heartbeat_rate()
        stamped = self.publish(self.gap_topic, self._records.gap(gap))
        is_given_up = gap.state is GapPhase.UNFILLABLE and gap.first is not None and gap.last is not None
        first, last = (gap.first or 0, gap.last or 0) if is_given_up else (0, -1)
        self.log(stamped, first, last, is_kept=True)
        if is_given_up and series_base(first - 1) != series_base(last + 1):
            _LOG.warning("trade_ids_restarted", ticker=self._records.ticker, last_number=first - 1)
        self._shared.counters.add(f"live.gaps.{gap.state.value.lower()}")

    def log_published(self, records: Sequence[TradeRecord]) -> None:
        """Log the consecutive trades that a lane has published."""
        # The batcher's trades were published before the lane opened.
        self.flush()
        for record in records:
            self.watermark.record_trade_time(record.last[0], record.newest_ns)
            self._log_trades(record)
            self.newest_ns = max(self.newest_ns, record.newest_ns)
        count = records[-1].last[0] - records[0].first[0] + 1
        self._shared.stamper.skip(self.topic, count)
        self._shared.counters.add("live.ticks", count)
        self._shared.counters.add("live.ticks.native", count)
        self.emitted += count

    def flush(self) -> bool:
        """Append the open batch; return whether there was one."""
        record = self._batcher.take() if self._batcher else None
        if record is not None:
            self.boost_heartbeat_rate()
            self._log_trades(record)
        return record is not None

    def _log_trades(self, record: TradeRecord) -> None:
        """Append trades, or remember them as missing in the log."""
        value, first, last = record[:3]
        if not self._shared.forwarder.append(LogEntry(self._log_topic, self._key, value, first[0], last[0])):
            self._shared.counters.add("live.ticks.dropped", last[0] - first[0] + 1)
            low, high = self.dropped or (first, last)
            self.dropped = min(low, first), max(high, last)
            self.on_dropped()
