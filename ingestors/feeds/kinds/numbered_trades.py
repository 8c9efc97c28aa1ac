"""The feed of trades without consecutive ids: numbers them, and bridges interruptions with the recent trades."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from ingestors.engine.request_plan import Need
from ingestors.exchanges.definition import LocalNumbers
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.doubted_times import DoubtedTimes
from ingestors.feeds.engine.hole_before_run import HoleBeforeRun, RecoveredTrades, time_step_ns
from ingestors.feeds.engine.local_numbers import InterruptionCoverage, LocalNumbering
from ingestors.feeds.engine.resumption import last_ids_of
from ingestors.feeds.engine.values import (
    BadMessage,
    Connected,
    Disconnected,
    LatestTrade,
    LiveTrade,
    LostCause,
    PolledTrades,
    Replaced,
    SocketEvent,
    Stalled,
    TradeMark,
    Trades,
)
from ingestors.feeds.kinds.recent_trades import RecentTradeFetcher
from ingestors.feeds.kinds.recovered_trades import RecoveredTradeLog
from ingestors.feeds.kinds.trades import TradeFeed
from ingestors.feeds.lanes import Lane
from relay.model.periods import DAY_NS, MILLISECOND_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["NumberedTradeFeed"]

_HOLD_MAX_NS = 5 * SECOND_NS
_QUIET_NS = 5 * SECOND_NS
"""If a new subscription has no trade for this long, the recent trades are assumed to reach its start."""
_QUIET_FETCHES_MAX = 4
_FIRST_SNAPSHOT_NS = 10 * MINUTE_NS
"""How old the stored trades of a market's first snapshot may be. That includes the first ones of a new listing."""
_HOLES_MAX = 4
_DOUBT_NS = 2 * SECOND_NS
"""By then the time that a book's gap has put in doubt is over."""


class NumberedTradeFeed(TradeFeed):
    """A :class:`TradeFeed` that numbers trades before its engine sees them. The engine must not fill gaps.

    The next attempt gives the same trades other numbers, so nothing is published once this one has ended. Trades that
    cannot be numbered go to the tables without being published.

    Args:
        is_resumed: an earlier attempt has served the feed, even if that has seen no trade.
    """

    def __init__(
        self, ordering: LocalNumbers, numbering: LocalNumbering, *, is_resumed: bool = False, **arguments: Any
    ) -> None:
        super().__init__(filler=None, **arguments)
        self._numbering = numbering
        self._recent = RecentTradeFetcher(
            ordering, self._shared, needs_older=self._needs_older, on_fetched=self._on_fetched
        )
        self._held_ns = 0
        self._recovered = RecoveredTradeLog(self._records.ticker, self._shared)
        self._holes = deque[HoleBeforeRun](maxlen=_HOLES_MAX)
        self._snapshot: Sequence[LiveTrade] = ()
        """The snapshot of the present subscription, until a run has begun."""
        self._is_unconfirmed = False
        """REST alone has ended an interruption. It may lag, so the next live trade is compared with another page."""
        self._doubts = DoubtedTimes()
        self._began_ns = self._shared.wall_ns() - _FIRST_SNAPSHOT_NS * is_resumed
        self._was_interrupted = is_resumed
        self._is_unchecked = is_resumed
        """No page has come since an interruption. The engine has no gap for that until it has had a trade."""
        self._expect_run()

    @property
    def published(self) -> TradeMark | None:
        """The number and the time of the newest trade that this attempt has published."""
        number = self._engine.last_number
        return (number, self.output.newest_ns) if self.output.emitted and number is not None else None

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        # Do not advance the watermark while trades are being discarded or buffered.
        is_published = self._is_leased() and not self._numbering.is_holding
        super().on_alive(wall_ns if is_published else 0, lag_ns=lag_ns)

    def on_timer(self, now_ns: int) -> None:
        if self._numbering.is_holding and now_ns - self._held_ns >= _HOLD_MAX_NS:
            self._restart_numbering()
        need = self._page_need()
        if need is not None:
            self._recent.start_if_due(self.market.listing, need, now_ns)
        self._log_recovered(self._doubts.take_answers(now_ns))
        super().on_timer(now_ns)
        if self._numbering.is_holding or need is not None or self._doubts.has_answers:
            self._wake()

    def on_possible_loss(self, within: Range) -> None:
        """Make a time missing in which the market's book has lost updates, and fetch its trades."""
        if not self._is_writing() or self._engine.last_number is None:
            return
        self.heartbeat()
        self.output.log_loss(self._doubts.add(within, self._shared.monotonic_ns()), "book")
        self._shared.counters.add("live.ticks.doubted")
        if self._page_need() is not None and not self._numbering.is_holding and not self._engine.open_gaps:
            self._recent.schedule(self._shared.monotonic_ns() + _DOUBT_NS)
        self._wake()

    def stop(self) -> None:
        self._log_recovered(self._doubts.take_answers(None))
        self._recent.cancel()
        # No page will tell how the held trades continue the run, so they go to the tables without numbers.
        before_next_run = HoleBeforeRun(self._engine.times_ns[0])
        for part in (*self._numbering.take_set_aside(), self._numbering.held):
            self._log_recovered(before_next_run.recover(part, self._numbering.has_seen))
        self._holes.clear()
        super().stop()

    def last_polling_id(self) -> int | None:
        """Return the last trade's time in microseconds, which polls use in place of an id."""
        time_ns, _ = self._engine.times_ns
        return time_ns // 1_000 if time_ns and self._engine.expected is not None else None

    def has_reached(self, from_ns: int) -> bool:
        return super().has_reached(from_ns) and not self._numbering.is_holding

    def can_repeat(self, mark: FeedCut) -> bool:
        """Return whether all trades after the position are still buffered, so that they get the same numbers again."""
        return self._joiner.holds_all_after(mark.time, last_ids_of(mark))

    def _join(self, cut: FeedCut) -> None:
        self._numbering.continue_after(
            cut.number, cut.time, cut.until, last_ids_of(cut), has_all=cut.is_mark and cut.is_whole
        )
        self._holes.clear()
        self._expect_run(cut.time)
        self._recent.schedule(self._shared.monotonic_ns() + _QUIET_NS)
        super()._join(cut)
        self._wake()

    def _position(self, *, is_proved: bool) -> FeedCut:
        """Return the cut at the last published trade. From an earlier one, the successor would renumber trades."""
        if not self.output.is_open:
            self._recent.cancel()
        engine = self._engine
        is_unconfirmed = self._is_unconfirmed and self._numbering.is_interrupted
        return FeedCut(
            is_whole=is_proved and engine.state is FeedPhase.UP and not engine.open_gaps and not is_unconfirmed,
            number=engine.last_number,
            time=engine.times_ns[0],
            until=max(engine.times_ns[0], self._numbering.seen_until_ns),
            last="\n".join(self._numbering.last_ids).encode(),
        )

    def _open(self, lane: Lane) -> bool:
        if self._numbering.next_number != self._engine.expected:
            return False
        return self._open_after(lane, self._numbering.repeats_until_ns)

    def _drain(self, lane: Lane) -> bool:
        ids = lane.native.trade_ids(lane.symbol)
        if not super()._drain(lane):
            return False
        self._numbering.advance(ids, self.output.newest_ns)
        # Polls of a silent market use the trade's time in place of an id.
        lane.newest[self._records.ticker] = self.output.newest_ns // 1_000
        return True

    def _order(self, event: SocketEvent) -> None:
        with self.gate.closed():
            if isinstance(event, Trades):
                self._number_trades(event)
            elif isinstance(event, PolledTrades):
                self._numbering.set_aside(event.trades)
            else:
                self._on_connection_event(event)
        self._wake()

    def _number_trades(self, event: Trades) -> None:
        numbering = self._numbering
        was_holding = numbering.is_holding
        if not event.is_snapshot:
            self._number_live_trades(event.trades)
        elif not numbering.has_run:
            self._on_first_snapshot(event.trades)
        elif not (
            numbering.is_interrupted and self._try_cover_interruption(event.trades) is InterruptionCoverage.COMPLETE
        ):
            self._forward_trades_to_engine(numbering.on_snapshot_trades(event.trades))
        if numbering.is_holding and not was_holding:
            self._held_ns = self._shared.monotonic_ns()
            self._recent.schedule(0)
            self._set_pages_aside()
        elif was_holding and not numbering.is_holding:
            self._recent.cancel()

    def _number_live_trades(self, trades: Sequence[LiveTrade]) -> None:
        numbered = self._numbering.on_live(trades)
        self._forward_trades_to_engine(numbered)
        if numbered and self._snapshot:
            ids = {trade.native_id for trade in numbered}
            self._recover([*self._snapshot, *numbered], ids.__contains__, is_snapshot=True)
            self._snapshot = ()

    def _on_first_snapshot(self, trades: Sequence[LiveTrade]) -> None:
        ids = {trade.native_id for trade in self._resume_without_live_trade(trades)}
        if not ids:
            self._snapshot = trades
        self._recover(trades, ids.__contains__, is_snapshot=True)
        self._numbering.mark_seen(trades)

    def _resume_without_live_trade(self, page: Sequence[LiveTrade]) -> Sequence[LiveTrade]:
        """End the interruption before a run by a page that reaches the subscription. Return the numbered trades."""
        known_ns = self._engine.times_ns[0] or (self._began_ns if self._was_interrupted else 0)
        if not page or not known_ns or not self._is_writing():
            return ()
        if page[-1].time_ns + time_step_ns(page[-1]) <= known_ns:
            return ()
        if page[-1].time_ns < known_ns + MILLISECOND_NS:
            self._report_latest(self._engine.last_number or 0, known_ns)
            return ()
        newest = self._numbering.begin_with_newest(page)
        if newest:
            # The gap is declared first, or the engine would take these trades for live ones and measure their delay.
            self._report_latest(newest[0].number - 1, newest[0].time_ns)
            self._run_engine_step(partial(self._engine.on_timer, self._shared.monotonic_ns()))
            self._forward_trades_to_engine(newest, is_past=True)
        return newest

    def _on_connection_event(self, event: SocketEvent) -> None:
        if isinstance(event, Replaced):
            self._snapshot = ()
            self._numbering.on_replaced()
        elif isinstance(event, Disconnected | Stalled | BadMessage):
            self._interrupt()
        super()._order(event)
        if isinstance(event, BadMessage) and self._engine.state is FeedPhase.UP:
            # Without consecutive ids, an unreadable message must count as an interruption.
            super()._order(Disconnected(event.ticker, LostCause.SEQUENCE))
            super()._order(Connected(event.ticker))
        if isinstance(event, Connected | BadMessage) and not self._numbering.is_holding:
            self._recent.schedule(self._shared.monotonic_ns() + _QUIET_NS)

    def _interrupt(self) -> None:
        self._recent.cancel()
        self._snapshot = ()
        self._is_unconfirmed = False
        self._was_interrupted = True
        self._is_unchecked = True
        if self._numbering.is_holding:
            self._restart_numbering()
        self._numbering.interrupt()
        if self._holes and self._holes[-1].first is None:
            self._holes[-1].is_fetched = True

    def _page_need(self) -> Need | None:
        """Return what the recent trades are needed for; None if they are not."""
        if not self.output.is_open:
            return None
        is_up = self._engine.state is FeedPhase.UP
        if (self._numbering.is_holding and is_up) or any(hole.needs_page for hole in self._holes):
            return Need.FEED
        if self._doubts.needs_page:
            return Need.POLL
        # A quiet market's trades stay in reach, so it yields to the markets that hold live ones.
        return Need.FETCH if is_up and self._has_gap() and self._recent.tries < _QUIET_FETCHES_MAX else None

    def _has_gap(self) -> bool:
        return self._engine.open_gaps > 0 or (self._is_unchecked and self._engine.last_number is None)

    def _needs_older(self, page: Sequence[LiveTrade]) -> bool:
        """Return whether a page has the first held trade's time, but not yet that of the last numbered one."""
        numbering = self._numbering
        if not numbering.is_holding or page[0].time_ns < self._engine.times_ns[0] - SECOND_NS:
            return False
        is_short = numbering.interruption_coverage(page) is InterruptionCoverage.TOO_SHORT
        return is_short and numbering.reaches_held_trades(page)

    def _on_fetched(self, page: Sequence[LiveTrade]) -> None:
        if page:
            with self.gate.closed():
                self._on_page(page)
        if self._doubts.needs_page:
            self._decide_doubts(page)
        if not self._numbering.is_holding:
            self._set_pages_aside()
        for hole in self._holes:
            hole.on_fetch_ended()
        self._wake()

    def _set_pages_aside(self) -> None:
        for page in self._recent.take_pages():
            self._numbering.set_aside(page)

    def _decide_doubts(self, page: Sequence[LiveTrade]) -> None:
        """End the run, unless a page shows that nothing was lost.

        The numbers of the next run then lie above those that a fetch gives to the lost trades, as the sink expects.
        """
        numbering = self._numbering
        trades = self._doubts.on_page(page, self._shared.monotonic_ns(), streamed_ns=self._engine.times_ns[0])
        with self.gate.closed():
            is_whole = trades is not None and all(numbering.has_seen(trade.native_id) for trade in trades)
            if is_whole or not numbering.has_run or numbering.is_holding or self._engine.state is not FeedPhase.UP:
                return
            super()._order(Disconnected(self._records.ticker, LostCause.DISCONNECT))
            super()._order(Connected(self._records.ticker))
            self._restart_numbering(without=page)
        self._recent.schedule(self._shared.monotonic_ns() + _QUIET_NS)

    def _on_page(self, page: Sequence[LiveTrade]) -> None:
        numbering = self._numbering
        is_quiet = not numbering.is_holding and self._engine.state is FeedPhase.UP and self._has_gap()
        self._is_unchecked = False
        if numbering.is_interrupted and (numbering.is_holding or is_quiet):
            bridge = self._try_cover_interruption(page)
            may_page = self._recent.can_page and not numbering.reaches_held_trades(page)
            if bridge is InterruptionCoverage.TOO_SHORT and not may_page:
                self._restart_numbering(without=page)
        if is_quiet and not numbering.has_run:
            self._resume_without_live_trade(page)
        self._recover(page, numbering.has_seen)
        if is_quiet and numbering.has_run and not self._engine.open_gaps:
            numbering.interrupt()
            self._is_unconfirmed = True

    def _try_cover_interruption(self, recent: Sequence[LiveTrade]) -> InterruptionCoverage:
        if (bridge := self._numbering.interruption_coverage(recent)) is InterruptionCoverage.COMPLETE:
            self._recent.cancel()
            self._is_unconfirmed = False
            missed, held = self._numbering.resume(recent)
            self._shared.counters.add("feed.backfilled", len(missed))
            self._forward_trades_to_engine(missed, is_past=True)
            self._forward_trades_to_engine(held)
            self._report_latest(self._engine.last_number or 0, recent[-1].time_ns)
        return bridge

    def _restart_numbering(self, *, without: Sequence[LiveTrade] = ()) -> None:
        """End the run. The held trades begin the next, and what the pages have besides goes to the tables.

        Args:
            without: a page that the caller passes on itself.
        """
        self._recent.cancel()
        snapshots = self._numbering.take_set_aside()
        pages = self._recent.take_pages()
        self._is_unconfirmed = False
        with self.gate.closed():
            self._holes.append(HoleBeforeRun(self._engine.times_ns[0]))
            self._forward_trades_to_engine(self._numbering.restart(pages[-1] if pages else ()))
            for page in (*snapshots, *pages):
                if page is not without:
                    self._recover(page, self._numbering.has_seen)

    def _expect_run(self, known_ns: int = 0) -> None:
        """Note the time before the attempt's first run, unless it continues that of its predecessor."""
        if self._numbering.has_run:
            return
        if known_ns := known_ns or self._engine.times_ns[0]:
            self._holes.append(HoleBeforeRun(known_ns))
        elif self._was_interrupted:
            self._holes.append(HoleBeforeRun(self._began_ns - DAY_NS))
        else:
            self._holes.append(HoleBeforeRun(self._shared.wall_ns() - _FIRST_SNAPSHOT_NS, is_fetched=False))

    def _recover(
        self, page: Sequence[LiveTrade], is_numbered: Callable[[str], bool], *, is_snapshot: bool = False
    ) -> None:
        for hole in self._holes:
            self._log_recovered(hole.recover(page, is_numbered, is_snapshot=is_snapshot))

    def _log_recovered(self, parts: Sequence[RecoveredTrades]) -> None:
        for part in parts:
            if self._is_writing():
                self._recovered.append(part, self.market.listing)

    def _report_latest(self, number: int, time_ns: int) -> None:
        if self._is_leased():
            super()._order(LatestTrade(self._records.ticker, number, time_ns))

    def _is_writing(self) -> bool:
        return self.output.is_open and self._is_leased()

    def _forward_trades_to_engine(self, trades: Sequence[LiveTrade], *, is_past: bool = False) -> None:
        # Trades after the cut are the successor's, and counting them would shift this ingestor's later numbers.
        if not trades or not self._is_writing():
            return
        if self._holes and self._holes[-1].first is None:
            self._holes[-1].first = trades[0]
            self._recent.schedule(0)
        super()._order(Trades(self._records.ticker, trades, is_past))
