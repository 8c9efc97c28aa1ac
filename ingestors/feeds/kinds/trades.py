"""The feed of trades with consecutive ids."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from ingestors.engine.values import Listing
from ingestors.exchanges.trade_paging import LiveFiller
from ingestors.feeds.dependencies import FeedDependencies, unlimited_lease_end_ns
from ingestors.feeds.engine.commands import EmitGap, EmitTrades, FeedCommand, FeedPhase
from ingestors.feeds.engine.joining import TradeJoiner
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.tick_batcher import TradeRecord
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.engine.values import (
    BadMessage,
    Connected,
    Disconnected,
    LatestTrade,
    LostCause,
    SocketEvent,
    Stalled,
    TradeMark,
    Trades,
)
from ingestors.feeds.heartbeats import bar_wait_ns
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.kinds.trade_fills import EngineStep, TradeFills
from ingestors.feeds.kinds.trade_output import TradeOutput
from ingestors.feeds.lanes import Lane
from ingestors.feeds.spill import LogEntry
from ingestors.slots.engine.log_watermark import LoggedPosition, LogWatermark
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import IN_USE_HEARTBEAT_NS
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["TradeFeed"]


class TradeFeed(Feed):
    """Executes its engine's commands on the output and on REST.

    Args:
        filler: fetches the trades of a gap. Without one, the engine's requests stay unanswered.
        watermark: see :class:`TradeOutput`.
        settling_ns: see :class:`TradeFills`.
    """

    output: TradeOutput

    def __init__(
        self,
        *,
        listing: Listing,
        engine: TradeEngine,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        filler: LiveFiller | None,
        watermark: LogWatermark,
        settling_ns: int = 0,
        lane: Lane | None = None,
        lease_end_ns: Callable[[], int] = unlimited_lease_end_ns,
    ) -> None:
        output = TradeOutput(records, shared, watermark)
        super().__init__(listing, records, shared, output=output, lane=lane, lease_end_ns=lease_end_ns)
        output.on_dropped = self._wake
        self._joiner = TradeJoiner()
        self._engine = engine
        self._fills = None
        if filler is not None:
            self._fills = TradeFills(filler, engine, shared, apply=self._run_engine_step, settling_ns=settling_ns)
        self._contract = None if records.unit is None else (*records.unit.scaled_size, records.unit.is_inverse)
        self._reported_ns = 0

    def start(self) -> None:
        self._run_engine_step(self._engine.start)

    def on_event(self, event: SocketEvent) -> None:
        if not self._joiner.takes(event, self._shared.monotonic_ns()):
            self._order(event)

    def on_timer(self, now_ns: int) -> None:
        output = self.output
        if not (self._engine.has_deadline or output.dropped) or self._engine.state is FeedPhase.DOWN:
            self.idle_while = ""
            return
        if (dropped := output.dropped) is not None and self._shared.forwarder.is_direct:
            # The log accepts records again, so declare a gap for the dropped trades.
            output.dropped = None
            self._run_engine_step(partial(self._engine.on_dropped, *dropped))
        self._run_engine_step(partial(self._engine.on_timer, now_ns))

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        self.gate.collect()
        now_ns = self._shared.monotonic_ns()
        self._engine.on_clocks(now_ns, self._shared.wall_ns())
        self._engine.on_alive(wall_ns, now_ns)
        super().on_alive(wall_ns, lag_ns=lag_ns)

    def heartbeat(self) -> None:
        """Publish a heartbeat, and log it unless the log lacks trades for which no gap is declared yet."""
        self.flush()
        engine = self._engine
        self._reported_ns = engine.exchange_time_reached_ns
        stamped = self._publish_heartbeat(
            engine.state,
            last_number=engine.last_number,
            reached_ns=self._reported_ns,
            quiet_until_ns=engine.quiet_until_ns,
            gap_count=engine.gap_count,
            gap_sequence=self._shared.stamper.sequence(self.output.gap_topic),
        )
        if self.output.dropped is None:
            self.output.log_heartbeat(stamped)

    def stop(self) -> None:
        """Cancel the fetches, open a gap, and send a last heartbeat with the state DOWN."""
        if self._fills is not None:
            self._fills.cancel()
        self._run_engine_step(partial(self._engine.stop, self._shared.monotonic_ns()))
        self.heartbeat()

    def refetch(self, first: TradeMark, last: TradeMark) -> None:
        """Open a gap for trades that the log has lost."""
        self._run_engine_step(partial(self._engine.on_lost, first, last))

    def last_polling_id(self) -> int | None:
        """Return the exchange's id of the last trade; None before the first one, and during an interruption."""
        expected = self._engine.expected
        return None if expected is None else self._engine.exchange_id(expected - 1)

    def heartbeat_needed_ns(self) -> int:
        """Bars and triggers also wait for heartbeats that follow a change or end a bar."""
        if self._shared.monotonic_ns() < self.output.heartbeats_needed_until_ns or not super().heartbeat_needed_ns():
            return 0
        if not self.has_live_readers:
            return INT64_MAX
        wall_ns = self._shared.wall_ns()
        wait_ns = bar_wait_ns(
            wall_ns - self._engine.silence_ns, reported_ns=self._reported_ns, traded_ns=self.output.newest_ns
        )
        return wall_ns + wait_ns if wait_ns else 0

    def idle_heartbeat_ns(self) -> int:
        return IN_USE_HEARTBEAT_NS if self.has_live_readers else super().idle_heartbeat_ns()

    def flush(self) -> bool:
        return self.gate.collect() or self.output.flush()

    def flush_steady(self, records: Sequence[tuple[bytes, int]]) -> None:  # noqa: ARG002 - its lane hands over none
        """Drain the lane, because the watermark needs the ids of each record."""
        self.gate.collect()

    def on_acknowledged(self, entry: LogEntry) -> None:
        self.output.watermark.settle(entry.first, entry.last)

    @property
    def logged(self) -> LoggedPosition:
        """The position up to which every trade is logged or declared unfillable."""
        return self.output.watermark.logged

    @property
    def is_logged(self) -> bool:
        return self.output.watermark.number == self._engine.last_number

    @property
    def phase(self) -> FeedPhase:
        return self._engine.state

    @property
    def open_gaps(self) -> int:
        return self._engine.open_gaps

    @property
    def holds_from(self) -> int | None:
        return 0 if self._engine.state is FeedPhase.UP else None

    @property
    def interruptions(self) -> int:
        return self._joiner.interruptions

    def has_reached(self, from_ns: int) -> bool:  # noqa: ARG002 - the successor finds its place by the ids
        return not self._engine.is_filling and self.output.dropped is None

    def _hold(self) -> None:
        self._joiner.hold()

    def _join(self, cut: FeedCut) -> None:
        held = self._joiner.release()
        if cut.HasField("number"):
            self.output.watermark = LogWatermark(cut.number, cut.time, cut.until)
            now_ns = self._shared.monotonic_ns()
            self._run_engine_step(
                partial(self._engine.continue_after, cut.number, cut.time, cut.until, now_ns, is_whole=cut.is_whole)
            )
        for event in held:
            self._order(event)

    def _position(self, *, is_proved: bool) -> FeedCut:
        engine = self._engine
        time_ns, until_ns = engine.times_ns
        if not self.has_reached(0) and (logged := self.logged).trade_id:
            # Cut at the last logged trade. The successor fills the open gaps, and repeats later trades under the same
            # ids.
            return FeedCut(number=int(logged.trade_id), time=logged.time_ns, until=until_ns)
        is_whole = is_proved and engine.state is FeedPhase.UP and not engine.open_gaps
        return FeedCut(is_whole=is_whole, number=engine.last_number, time=time_ns, until=until_ns)

    def _open(self, lane: Lane) -> bool:
        return self._open_after(lane, None)

    def _open_after(self, lane: Lane, seen_until_ns: int | None) -> bool:
        """Open the lane. With ``seen_until_ns``, it numbers the trades after that time itself and ignores their ids."""
        if self._engine.state is not FeedPhase.UP or not (number := self._engine.expected):
            return False
        if self._contract is not None and self._contract[0] > INT64_MAX:
            return False
        start = lane.symbol, self._records.ticker, lane.decimals, number, self.output.next_stamp
        return lane.native.open(*start, self._lane_terms(), seen_until_ns, self._contract)

    def _drain(self, lane: Lane) -> bool:
        if not (drained := lane.native.drain(lane.symbol, self._shared.is_batched)):
            return False
        records = list(map(TradeRecord._make, drained))
        for record in records:
            self._engine.advance(record.last[0], record.newest_ns, record.received_ns)
        self.output.log_published(records)
        self.on_heard()
        if self.has_live_readers:
            self.output.boost_heartbeat_rate()
        lane.newest[self._records.ticker] = records[-1].last[0]
        return True

    def _order(self, event: SocketEvent) -> None:
        """Pass an event to the engine."""
        engine = self._engine
        now_ns = self._shared.monotonic_ns()
        if isinstance(event, Trades):
            with self.gate.closed():
                self._execute(engine.on_trades(event.trades, now_ns, is_snapshot=event.is_snapshot))
            return
        if isinstance(event, Connected | Disconnected | Stalled):
            # Before a feed's first trade, only its heartbeats tell triggers of an outage.
            self.output.boost_heartbeat_rate()
        match event:
            case LatestTrade():
                self._run_engine_step(partial(engine.on_latest, event, now_ns))
            case BadMessage():
                self._note_unreadable(event)
            case Connected():
                self._run_engine_step(partial(engine.on_connected, now_ns))
            case Disconnected(_, cause):
                self._run_engine_step(partial(engine.on_interrupted, cause, now_ns))
            case Stalled():
                self._run_engine_step(partial(engine.on_interrupted, LostCause.SILENCE, now_ns))

    def _run_engine_step(self, step: EngineStep) -> None:
        with self.gate.closed():
            self._execute(step())

    def _execute(self, commands: Iterable[FeedCommand]) -> None:
        if not self.output.is_open:
            return
        for command in commands:
            if isinstance(command, EmitTrades):
                self.output.emit(command, self._engine.last_number)
            elif isinstance(command, EmitGap):
                self.output.emit_gap(command)
            elif self._fills is not None:
                self._fills.start(command, self.market.listing)
        self._wake()
