"""The feed of trades without consecutive ids: numbers them, and bridges interruptions with the recent trades."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import structlog

from ingestors.engine.outcomes import ExchangeError
from ingestors.engine.request_plan import Need
from ingestors.exchanges.definition import LocalNumbers
from ingestors.exchanges.host_gate import needed_as
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.local_numbers import InterruptionCoverage, LocalNumbering
from ingestors.feeds.engine.resumption import last_ids_of
from ingestors.feeds.engine.values import (
    BadMessage,
    Connected,
    Disconnected,
    LatestTrade,
    LiveTrade,
    LostCause,
    Replaced,
    SocketEvent,
    Stalled,
    TradeMark,
    Trades,
)
from ingestors.feeds.kinds.trades import TradeFeed
from ingestors.feeds.lanes import Lane
from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["NumberedTradeFeed"]

_LOG = structlog.get_logger(__name__)
_RETRY_NS = SECOND_NS // 2
_RETRY_MAX_NS = 32 * SECOND_NS
_HOLD_MAX_NS = 5 * SECOND_NS


class NumberedTradeFeed(TradeFeed):
    """A :class:`TradeFeed` that numbers trades before its engine sees them. The engine must not fill gaps.

    The next attempt gives the same trades other numbers, so nothing is published once this one has ended.
    """

    def __init__(self, ordering: LocalNumbers, numbering: LocalNumbering, **arguments: Any) -> None:
        super().__init__(filler=None, **arguments)
        self._ordering = ordering
        self._numbering = numbering
        self._fetch: asyncio.Task[None] | None = None
        self._due_ns = 0
        self._held_ns = 0
        self._failures = 0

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
        # Fetch only once a live trade is buffered. REST may lag, and that trade shows how far the page must reach.
        is_due = self._numbering.is_holding and self._engine.state is FeedPhase.UP and now_ns >= self._due_ns
        if is_due and self._fetch is None:
            self._fetch = asyncio.get_running_loop().create_task(self._fetch_recent())
        super().on_timer(now_ns)
        if self._numbering.is_holding:
            self._wake()

    def stop(self) -> None:
        self._cancel_fetch()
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
        super()._join(cut)

    def _position(self, *, is_proved: bool) -> FeedCut:
        """Return the cut at the last published trade. From an earlier one, the successor would renumber trades."""
        self._cancel_fetch()
        engine = self._engine
        return FeedCut(
            is_whole=is_proved and engine.state is FeedPhase.UP and not engine.open_gaps,
            number=engine.last_number,
            time=engine.times_ns[0],
            until=max(engine.times_ns[0], self._numbering.seen_until_ns),
            last="\n".join(self._numbering.last_ids).encode(),
        )

    def _open(self, lane: Lane) -> bool:
        if self._numbering.next_number != self._engine.expected:
            return False
        return self._open_after(lane, self._numbering.seen_until_ns)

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
            else:
                self._on_connection_event(event)
        self._wake()

    def _number_trades(self, event: Trades) -> None:
        numbering = self._numbering
        was_holding = numbering.is_holding
        if not event.is_snapshot:
            self._forward_trades_to_engine(numbering.on_live(event.trades))
        elif not (
            numbering.is_interrupted and self._try_cover_interruption(event.trades) is InterruptionCoverage.COMPLETE
        ):
            self._forward_trades_to_engine(numbering.on_snapshot_trades(event.trades))
        if numbering.is_holding and not was_holding:
            self._held_ns = self._shared.monotonic_ns()
            self._due_ns = self._held_ns
        elif was_holding and not numbering.is_holding:
            self._cancel_fetch()

    def _on_connection_event(self, event: SocketEvent) -> None:
        if isinstance(event, Replaced):
            self._numbering.on_replaced()
        elif isinstance(event, Disconnected | Stalled | BadMessage):
            self._cancel_fetch()
            self._forward_trades_to_engine(self._numbering.interrupt())
        super()._order(event)
        if isinstance(event, BadMessage) and self._engine.state is FeedPhase.UP:
            # Without consecutive ids, an unreadable message must count as an interruption.
            super()._order(Disconnected(event.ticker, LostCause.SEQUENCE))
            super()._order(Connected(event.ticker))
        self._failures = 0

    async def _fetch_recent(self) -> None:
        recent: Sequence[LiveTrade] = ()
        try:
            with needed_as(Need.FEED):
                recent = await self._ordering.recent(self.market.listing)
            with self.gate.closed():
                bridge = self._try_cover_interruption(recent)
        except ExchangeError as error:
            self._shared.counters.add("live.fills.failed")
            _LOG.warning("recent_trades_failed", ticker=self._records.ticker, reason=str(error))
            bridge = InterruptionCoverage.BEHIND
        self._fetch = None
        if bridge is InterruptionCoverage.TOO_SHORT:
            self._restart_numbering(recent)
        self._due_ns = self._shared.monotonic_ns() + backoff_ns(_RETRY_NS, self._failures, max_ns=_RETRY_MAX_NS)
        self._failures += 1

    def _try_cover_interruption(self, recent: Sequence[LiveTrade]) -> InterruptionCoverage:
        if (bridge := self._numbering.interruption_coverage(recent)) is InterruptionCoverage.COMPLETE:
            self._cancel_fetch()
            missed, held = self._numbering.resume(recent)
            self._shared.counters.add("feed.backfilled", len(missed))
            self._forward_trades_to_engine(missed, is_past=True)
            self._forward_trades_to_engine(held)
            if self._is_leased():
                super()._order(LatestTrade(self._records.ticker, self._engine.last_number or 0, recent[-1].time_ns))
        return bridge

    def _restart_numbering(self, recent: Sequence[LiveTrade] = ()) -> None:
        self._cancel_fetch()
        with self.gate.closed():
            self._forward_trades_to_engine(self._numbering.restart(recent))

    def _forward_trades_to_engine(self, trades: Sequence[LiveTrade], *, is_past: bool = False) -> None:
        # Trades after the cut are the successor's, and counting them would shift this ingestor's later numbers.
        if trades and self.output.is_open and self._is_leased():
            super()._order(Trades(self._records.ticker, trades, is_past))

    def _cancel_fetch(self) -> None:
        fetch = self._fetch
        self._fetch = None
        if fetch is not None and fetch is not asyncio.current_task():
            fetch.cancel()
