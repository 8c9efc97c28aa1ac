"""The feed of trades without consecutive ids: numbers them, and bridges interruptions with the recent trades."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import structlog

from ingestors.engine.feeds.commands import FeedPhase
from ingestors.engine.feeds.local_numbers import Bridge, LocalNumbering
from ingestors.engine.feeds.values import (
    BadTrade,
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
from ingestors.engine.outcomes import ExchangeError
from ingestors.engine.request_plan import Need
from ingestors.exchanges.definition import LocalNumbers
from ingestors.exchanges.host_gate import needed_as
from ingestors.live.feed_runtime import FeedRuntime
from ingestors.live.lanes import Lane
from relay.protocol.backoff import backoff_ns
from relay.protocol.v1 import work_pb2

__all__ = ["NumberedFeed", "numbering_after", "takeover_wait_ns"]

_LOG = structlog.get_logger(__name__)
_SECOND_NS = 10**9
_RETRY_NS = _SECOND_NS // 2
_RETRY_MAX_NS = 32 * _SECOND_NS
_HOLD_MAX_NS = 5 * _SECOND_NS
_IN_FLIGHT_NS = _SECOND_NS
"""A new subscription may begin with trades that happened a moment before it."""


def takeover_wait_ns(asked: work_pb2.RealtimeParams, *, ended_epoch: int) -> int:
    """Return how long an attempt waits before it subscribes, so that no earlier one publishes the same trades."""
    if not asked.predecessor_lease_ms or 0 != asked.predecessor_epoch == ended_epoch:
        return 0
    return asked.predecessor_lease_ms * 1_000_000 + _IN_FLIGHT_NS


def numbering_after(cut: work_pb2.FeedCut) -> LocalNumbering:
    """Return the numbering of a new attempt, which goes on with the run of a cut if the recent trades reach it."""
    numbering = LocalNumbering()
    numbering.succeed(cut.number, cut.time, cut.until, _ids_of(cut))
    return numbering


def _ids_of(cut: work_pb2.FeedCut) -> list[str]:
    return cut.last.decode().splitlines()


class NumberedFeed(FeedRuntime):
    """Takes the arguments of :class:`FeedRuntime`. Its engine must be set to fill no gap.

    The next attempt gives the same trades other numbers, so the lease is checked before each publication: a paused
    process reads its sockets before a timer can end its jobs.
    """

    def __init__(self, ordering: LocalNumbers, numbering: LocalNumbering, **arguments: Any) -> None:
        super().__init__(filler=None, **arguments)
        self._ordering = ordering
        self._numbering = numbering
        self._fetch: asyncio.Task[None] | None = None
        self._due_ns = self._held_ns = self._failures = 0

    @property
    def published(self) -> TradeMark | None:
        """The number and the time of the newest trade that this attempt has published."""
        number = self._engine.last_number
        return (number, self.newest_ns) if self.emitted and number is not None else None

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        # The frames that carried discarded or held trades prove nothing.
        is_published = self._is_leased() and not self._numbering.is_holding
        super().on_alive(wall_ns if is_published else 0, lag_ns=lag_ns)

    def on_timer(self, now_ns: int) -> None:
        if self._numbering.is_holding and now_ns - self._held_ns >= _HOLD_MAX_NS:
            self._restart()
        # REST may lag by any time, so only a trade that the stream has delivered shows how far it must reach.
        is_due = (
            not self.is_shadow
            and self._numbering.is_holding
            and self._engine.state is FeedPhase.UP
            and now_ns >= self._due_ns
        )
        if is_due and self._fetch is None:
            self._fetch = asyncio.get_running_loop().create_task(self._fetch_recent())
        super().on_timer(now_ns)
        if self._numbering.is_holding:
            self._wake()

    def stop(self) -> None:
        self._cancel_fetch()
        super().stop()

    def reached_id(self) -> int | None:
        """REST names the newest trade by its time in microseconds."""
        time_ns, _ = self._engine.times_ns
        return time_ns // 1_000 if time_ns and self._engine.expected is not None else None

    def has_reached(self, from_ns: int) -> bool:
        return super().has_reached(from_ns) and not self._numbering.is_holding

    def can_repeat(self, mark: work_pb2.FeedCut) -> bool:
        """The same trades get the same numbers only if none of them has been dropped."""
        dropped = None if self._held is None else self._held.dropped
        if dropped is None or not dropped.trades:
            return True
        newest = dropped.trades[-1]
        return newest.time_ns < mark.time or newest.native_id in _ids_of(mark)

    def take_over(self, cut: work_pb2.FeedCut) -> None:
        self._numbering.succeed(cut.number, cut.time, cut.until, _ids_of(cut), has_all=cut.is_mark and cut.is_whole)
        super().take_over(cut)

    def on_event(self, event: SocketEvent) -> None:
        if self.is_shadow:
            super().on_event(event)
            return
        self._leave_lane()
        self._on_event(event)
        self._wake()
        self._enter_lane()

    def _position(self, *, is_proved: bool) -> work_pb2.FeedCut:
        """Return the cut at the last published trade. From an earlier one, the successor would renumber trades."""
        self._cancel_fetch()
        engine = self._engine
        return work_pb2.FeedCut(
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
        self._numbering.advance(ids, self.newest_ns)
        # REST names the newest trade of a silent market by its time.
        lane.newest[self._records.ticker] = self.newest_ns // 1_000
        return True

    def _on_event(self, event: SocketEvent) -> None:
        numbering = self._numbering
        now_ns = self._shared.monotonic_ns()
        if isinstance(event, Trades):
            if not event.is_snapshot:
                was_holding = numbering.is_holding
                self._publish_trades(numbering.on_live(event.trades))
                if numbering.is_holding and not was_holding:
                    self._held_ns = self._due_ns = now_ns
                elif was_holding and not numbering.is_holding:
                    self._cancel_fetch()
            elif not (numbering.is_interrupted and self._bridged(event.trades) is Bridge.COMPLETE):
                self._publish_trades(numbering.on_repeated(event.trades))
            return
        if isinstance(event, Replaced):
            numbering.on_replaced()
        elif isinstance(event, Disconnected | Stalled | BadTrade):
            self._cancel_fetch()
            self._publish_trades(numbering.interrupt())
        super().on_event(event)
        if isinstance(event, BadTrade) and self._engine.state is FeedPhase.UP:
            # Without consecutive ids, an unreadable message must count as an interruption.
            super().on_event(Disconnected(event.ticker, LostCause.SEQUENCE))
            super().on_event(Connected(event.ticker))
        self._failures = 0

    async def _fetch_recent(self) -> None:
        try:
            with needed_as(Need.FEED):
                recent = await self._ordering.recent(self._listing)
            bridge = self._bridged(recent)
        except ExchangeError as error:
            self._shared.counters.add("live.fills.failed")
            _LOG.warning("recent_trades_failed", ticker=self._records.ticker, reason=str(error))
            bridge = Bridge.BEHIND
        self._fetch = None
        if bridge is Bridge.TOO_SHORT:
            self._restart()
        self._due_ns = self._shared.monotonic_ns() + backoff_ns(_RETRY_NS, self._failures, max_ns=_RETRY_MAX_NS)
        self._failures += 1

    def _bridged(self, recent: Sequence[LiveTrade]) -> Bridge:
        self._leave_lane()
        if (bridge := self._numbering.bridge(recent)) is Bridge.COMPLETE:
            self._cancel_fetch()
            missed, held = self._numbering.resume(recent)
            self._shared.counters.add("feed.backfilled", len(missed))
            self._publish_trades(missed, is_past=True)
            self._publish_trades(held)
            if self._is_leased():
                super().on_event(LatestTrade(self._records.ticker, self._engine.last_number or 0, recent[-1].time_ns))
        return bridge

    def _restart(self) -> None:
        self._leave_lane()
        self._cancel_fetch()
        self._publish_trades(self._numbering.restart())

    def _publish_trades(self, trades: Sequence[LiveTrade], *, is_past: bool = False) -> None:
        if trades and self._is_leased():
            super().on_event(Trades(self._records.ticker, trades, is_past))

    def _cancel_fetch(self) -> None:
        fetch = self._fetch
        self._fetch = None
        if fetch is not None and fetch is not asyncio.current_task():
            fetch.cancel()
