"""The feed of a ticker's trades: executes its engine's commands on the fast path, the log and REST."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

import structlog

from ingestors.engine.feeds.commands import Emit, EmitGap, FeedCommand, FeedPhase, Fill, GapPhase
from ingestors.engine.feeds.records import FeedRecords
from ingestors.engine.feeds.shadow import Held
from ingestors.engine.feeds.tick_batcher import TickBatcher, TradeRecord
from ingestors.engine.feeds.trades import FeedEngine
from ingestors.engine.feeds.values import (
    BadTrade,
    Connected,
    Disconnected,
    LatestTrade,
    LostCause,
    Refused,
    SocketEvent,
    Stalled,
    TradeMark,
    Trades,
)
from ingestors.engine.outcomes import ExchangeError, OutcomeKind
from ingestors.engine.slots.log_watermark import Logged, LogWatermark
from ingestors.engine.values import Listing
from ingestors.exchanges.trade_paging import LiveFiller, not_shown
from ingestors.live.feed import Feed, FeedDependencies, for_ever
from ingestors.live.heartbeats import ends_bar
from ingestors.live.lanes import Lane
from ingestors.live.spill import LogEntry
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.id_series import series_base
from relay.protocol.scaled import INT64_MAX
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["FeedRuntime"]

_LOG = structlog.get_logger(__name__)
_AWAITED_NS = 2_000_000_000
_FINAL = (OutcomeKind.BAD_SYMBOL, OutcomeKind.BAD_INTERVAL, OutcomeKind.BLOCKED)


class FeedRuntime(Feed):
    """Drives a feed of trades with consecutive ids.

    Args:
        filler: fetches the trades of a gap. Without one, the engine's requests stay unanswered.
        watermark: begins where the engine resumed; without a number for a first attempt.
        settling_ns: how long REST may lack a trade that it will show later.
    """

    def __init__(
        self,
        *,
        listing: Listing,
        engine: FeedEngine,
        records: FeedRecords,
        shared: FeedDependencies,
        filler: LiveFiller | None,
        watermark: LogWatermark,
        settling_ns: int = 0,
        lane: Lane | None = None,
        lease_end_ns: Callable[[], int] = for_ever,
    ) -> None:
        super().__init__(listing, records, shared, lane=lane, lease_end_ns=lease_end_ns)
        self._engine = engine
        self._filler = filler
        self._watermark = watermark
        self._settling_ns = settling_ns
        self._contract = None if records.unit is None else (*records.unit.scaled_size, records.unit.is_inverse)
        # A tick batch implies that the quote amount is price x amount.
        self._batcher = TickBatcher(shared.stamper.epoch) if shared.is_batched and records.unit is None else None
        self._dropped: tuple[TradeMark, TradeMark] | None = None
        self._awaited_until_ns = 0
        self._told_ns = 0
        self._fills: set[asyncio.Task[None]] = set()
        self._held: Held[Trades] | None = None

    @property
    def logged(self) -> Logged:
        """Up to where everything is in the log or given up."""
        return self._watermark.logged

    @property
    def holds_from(self) -> int | None:
        return 0 if self._engine.state is FeedPhase.UP else None

    @property
    def interruptions(self) -> int:
        return 0 if self._held is None else self._held.interruptions

    @property
    def is_logged(self) -> bool:
        return self._watermark.number == self._engine.last_number

    def reached_id(self) -> int | None:
        """Return the exchange's id of the last trade; None before the first one, and during an interruption."""
        expected = self._engine.expected
        return None if expected is None else self._engine.exchange_id(expected - 1)

    def has_reached(self, from_ns: int) -> bool:  # noqa: ARG002 - the successor finds its place by the ids
        return not self._engine.is_filling and self._dropped is None

    def hold(self) -> None:
        super().hold()
        self._held = Held()

    def take_over(self, cut: FeedCut) -> None:
        held = self._held or Held()
        self._held = None
        self.is_shadow = False
        if cut.HasField("number"):
            self._watermark = LogWatermark(cut.number, cut.time, cut.until)
            now_ns = self._shared.monotonic_ns()
            self._execute(self._engine.succeed(cut.number, cut.time, cut.until, now_ns, is_whole=cut.is_whole))
        for event in held.take():
            self.on_event(event)

    def is_awaited(self) -> bool:
        """Bars and triggers also wait for heartbeats that follow a change or end a bar."""
        if self._shared.monotonic_ns() < self._awaited_until_ns or super().is_awaited():
            return True
        due_ns = self._shared.wall_ns() - self._engine.silence_ns
        return ends_bar(due_ns, told_ns=self._told_ns, traded_ns=self.newest_ns)

    def start(self) -> None:
        """Begin, before the first heartbeat."""
        self._execute(self._current().start())

    def on_event(self, event: SocketEvent) -> None:
        """Take what the ticker's socket delivered."""
        now_ns = self._shared.monotonic_ns()
        if self._held is not None:
            if isinstance(event, Trades):
                self._held.add(event, now_ns)
                return
            if isinstance(event, Disconnected | Stalled | BadTrade):
                self._held.clear()
        if isinstance(event, Trades):
            self._execute(self._current().on_trades(event.trades, now_ns, is_snapshot=event.is_snapshot))
            return
        if isinstance(event, Connected | Disconnected | Stalled):
            # Before a feed's first trade, only its heartbeats tell triggers of an outage.
            self._note_change()
        match event:
            case LatestTrade():
                self._execute(self._current().on_latest(event, now_ns))
            case Refused() | BadTrade():
                self._on_fault(event)
            case Connected():
                self._execute(self._current().on_connected(now_ns))
            case Disconnected(_, cause):
                self._execute(self._current().on_interrupted(cause, now_ns))
            case Stalled():
                self._execute(self._current().on_interrupted(LostCause.SILENCE, now_ns))

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        if self._open_lane is not None:
            self._drain(self._open_lane)
        now_ns = self._shared.monotonic_ns()
        self._engine.on_clocks(now_ns, self._shared.wall_ns())
        self._engine.on_alive(wall_ns, now_ns)
        super().on_alive(wall_ns, lag_ns=lag_ns)

    def status(self) -> dict[str, Any]:
        return self._status_of(self._engine.state, self._engine.open_gaps)

    def on_timer(self, now_ns: int) -> None:
        """Do what is due."""
        if not (self._engine.has_deadline or self._dropped) or self._engine.state is FeedPhase.DOWN:
            self.rests_while = ""
            return
        self._declare_dropped()
        self._execute(self._current().on_timer(now_ns))

    def refetch(self, first: TradeMark, last: TradeMark) -> None:
        """Open a gap for trades that the log has lost."""
        self._execute(self._current().on_lost(first, last))

    def flush(self) -> bool:
        """Append the published trades that wait for the log; return whether there were any."""
        return (self._open_lane is not None and self._drain(self._open_lane)) or self._flush_batcher()

    def on_acknowledged(self, entry: LogEntry) -> None:
        """The log has a record of this ticker."""
        self._watermark.settle(entry.first, entry.last)

    def heartbeat(self) -> None:
        """Publish a heartbeat, and log it unless the log lacks trades for which no gap is declared yet."""
        self.flush()
        engine = self._engine
        self._told_ns = engine.exchange_time_reached_ns
        stamped = self._heartbeat_of(
            engine.state,
            last_number=engine.last_number,
            reached_ns=self._told_ns,
            quiet_until_ns=engine.quiet_until_ns,
            gap_count=engine.gap_count,
        )
        if self._dropped is None:
            self._log(stamped)

    def stop(self) -> None:
        """End: no more fetching, a gap from here on, and a last heartbeat that says DOWN."""
        for task in self._fills:
            task.cancel()
        self._execute(self._current().stop(self._shared.monotonic_ns()))
        self.heartbeat()

    def _current(self) -> FeedEngine:
        """Return the engine, brought up to date and in charge of the next trade."""
        self._leave_lane()
        return self._engine

    def _note_change(self) -> None:
        self._awaited_until_ns = self._shared.monotonic_ns() + _AWAITED_NS

    def _position(self, *, is_proved: bool) -> FeedCut:
        engine = self._engine
        time_ns, until_ns = engine.times_ns
        if not self.has_reached(0) and (logged := self.logged).trade_id:
            # The successor fetches what is open, and repeats the trades behind that under the same ids.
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
        start = lane.symbol, self._records.ticker, lane.decimals, number, self._next_stamp()
        return lane.native.open(*start, self._terms(), seen_until_ns, self._contract)

    def _drain(self, lane: Lane) -> bool:
        records = list(map(TradeRecord._make, lane.native.drain(lane.symbol, self._shared.is_batched)))
        if not records:
            return False
        # The batcher's trades were published before the lane opened.
        self._flush_batcher()
        for record in records:
            self._engine.advance(record.last[0], record.newest_ns)
            self._watermark.saw(record.last[0], record.newest_ns)
            self._log_trades(record)
        count = record.last[0] - records[0].first[0] + 1
        lane.newest[self._records.ticker] = record.last[0]
        self._shared.stamper.skip(self._topic, count)
        self._shared.counters.add("live.ticks", count)
        self._shared.counters.add("live.ticks.native", count)
        self.emitted += count
        self.newest_ns = max(self.newest_ns, *(one.newest_ns for one in records))
        return True

    def _flush_batcher(self) -> bool:
        record = self._batcher.take() if self._batcher else None
        if record is not None:
            self._log_trades(record)
        return record is not None

    def _execute(self, commands: Iterable[FeedCommand]) -> None:
        if self.is_shadow:
            return
        for command in commands:
            if isinstance(command, Emit):
                self._emit(command)
            elif isinstance(command, EmitGap):
                self._emit_gap(command)
            else:
                task = asyncio.get_running_loop().create_task(self._fill(command))
                self._fills.add(task)
                task.add_done_callback(self._fills.discard)
        self._wake()
        self._enter_lane()

    def _emit(self, command: Emit) -> None:
        if self._watermark.number is None:
            self._watermark.begin(command.trades[0].number - 1)
        shared = self._shared
        topic = self._topic
        is_backfill = command.is_backfill
        now_ns = shared.wall_ns()
        for trade in command.trades:
            stamped = shared.stamper.stamp(topic, self._records.tick(trade, is_backfill=is_backfill), now_ns=now_ns)
            shared.sink.publish(topic, stamped)
            mark = trade.number, trade.time_ns
            if not is_backfill or trade.number == self._engine.last_number:
                self._watermark.saw(*mark)
            if self._batcher is None or trade.exchange_id or trade.is_block:
                # The rows of a batch have no room for these.
                self._flush_batcher()
                self._log_trades(TradeRecord(VERSION_FRAME + stamped, mark, mark, trade.time_ns))
            elif full := self._batcher.add(trade, shared.stamper.sequence(topic), now_ns, is_backfill=is_backfill):
                self._log_trades(full)
        self.emitted += len(command.trades)
        self.newest_ns = max(self.newest_ns, *(trade.time_ns for trade in command.trades))
        self._shared.counters.add("live.ticks", len(command.trades))

    def _emit_gap(self, gap: EmitGap) -> None:
        self._flush_batcher()
        self._note_change()
        stamped = self._publish(self._gap_topic, self._records.gap(gap))
        is_given_up = gap.state is GapPhase.UNFILLABLE and gap.first is not None and gap.last is not None
        first, last = (gap.first or 0, gap.last or 0) if is_given_up else (0, -1)
        self._log(stamped, first, last, is_kept=True)
        if is_given_up and series_base(first - 1) != series_base(last + 1):
            _LOG.warning("trade_ids_restarted", ticker=self._records.ticker, last_number=first - 1)
        self._shared.counters.add(f"live.gaps.{gap.state.value.lower()}")

    def _log_trades(self, record: TradeRecord) -> None:
        """Append trades, or remember them as missing in the log."""
        value, first, last, _ = record
        self._note_change()
        if not self._shared.forwarder.append(LogEntry(self._log_topic, self._key, value, first[0], last[0])):
            self._shared.counters.add("live.ticks.dropped", last[0] - first[0] + 1)
            low, high = self._dropped or (first, last)
            self._dropped = min(low, first), max(high, last)
            self._wake()

    def _declare_dropped(self) -> None:
        """Say which trades the log lacks as soon as it takes records again, and fetch them."""
        if self._dropped is None or not self._shared.forwarder.is_straight:
            return
        dropped = self._dropped
        self._dropped = None
        self._execute(self._current().on_dropped(*dropped))

    async def _fill(self, fill: Fill) -> None:
        if self._filler is None:
            return
        monotonic_ns = self._shared.monotonic_ns
        try:
            first = self._engine.exchange_id(fill.first) - fill.is_overlapping
            last = None if fill.last is None else self._engine.exchange_id(fill.last)
            has_come = await self._page(self._filler, fill, first, last, after_ns=fill.after_ns)
            if fill.gap is None and fill.is_overlapping and not has_come:
                await self._check_newest(self._filler, fill, first)
        except ExchangeError as error:
            self._shared.counters.add("live.fills.failed")
            is_final = error.outcome.kind in _FINAL
            if is_final:
                _LOG.warning("fill_refused", ticker=self._records.ticker, code=error.code, reason=str(error))
            self._execute(self._current().on_fill_failed(fill, monotonic_ns(), is_final=is_final))
        except Exception:  # noqa: BLE001 - one broken fetch must not end the feed
            _LOG.exception("fill_broke", ticker=self._records.ticker, first=fill.first, last=fill.last)
            self._execute(self._current().on_fill_failed(fill, monotonic_ns(), is_final=False))
        else:
            # Trades within the settling time may still appear, so their absence proves nothing yet.
            if fill.gap is not None and abs(self._shared.wall_ns() - fill.gap.to_ns) < self._settling_ns:
                self._execute(self._current().on_fill_failed(fill, monotonic_ns(), is_final=False))
            else:
                self._execute(self._current().on_fill_done(fill))

    async def _page(self, filler: LiveFiller, fill: Fill, first: int, last: int | None, *, after_ns: int) -> bool:
        """Hand the trades of the exchange's ids to the engine; return whether there were any."""
        has_come = False
        async for page in filler.fill(self._listing, first=first, last=last, after_time_ns=after_ns):
            has_come |= bool(page)
            self._execute(self._current().on_filled(page, fill))
        return has_come

    async def _check_newest(self, filler: LiveFiller, poll: Fill, ours: int) -> None:
        """Check the exchange's newest trade after an empty poll. The poll proves no quiet if that id is below ours.

        Raises:
            ExchangeError: its newest trade has a lower id, and begins no new series.
        """
        newest = await filler.newest(self._listing)
        if newest is not None and newest >= ours:
            return
        if newest is not None:
            await self._page(filler, poll, newest, newest, after_ns=poll.after_ns)
        if self._engine.last_number == poll.first - 1:
            raise not_shown(newest or 0, ours)
