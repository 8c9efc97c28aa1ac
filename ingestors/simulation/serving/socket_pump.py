"""The loop that drives the sockets. Each iteration advances a live replay's clock and sends what is new."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Sequence

from ingestors.simulation.replay_clock import ReplayClock
from ingestors.simulation.serving.http_server import Clock
from ingestors.simulation.serving.socket_hub import SocketHub
from ingestors.simulation.socket_values import Moment

__all__ = ["SocketPump"]

_IDLE_MS = 10
_BACKED_UP_BYTES = 2**20


class SocketPump:
    """The loop that sends the due messages on every exchange's sockets.

    Args:
        clock: the exchanges' time.
        replay: the clock of a live replay when there is one; then the same as ``clock``.
    """

    def __init__(
        self, hubs: Sequence[SocketHub], *, clock: Clock, wall_clock: Clock, replay: ReplayClock | None = None
    ) -> None:
        self.hubs = hubs
        self.replay = replay
        self._clock = clock
        self._wall_clock = wall_clock

    async def run(self) -> None:
        """Loop until cancelled, waking in the millisecond of each trade. A replay at full speed never pauses."""
        while True:
            is_moving = self._advance_clock()
            trades = self.turn()
            if is_moving and trades:
                await asyncio.sleep(0)
            else:
                await asyncio.sleep(self.pause_ms() / 1000)

    def turn(self) -> int:
        """Send what is due and return how many trades there were."""
        moment = Moment(self._clock(), self._wall_clock())
        return sum(hub.turn(moment) for hub in self.hubs if hub.clients)

    async def flush(self) -> None:
        """Send everything up to the clock's time."""
        while self.turn():  # noqa: ASYNC110 - each turn does work
            # Yield to the event loop: a long step takes seconds, and an ingestor stops publishing its books if its
            # pings go unanswered.
            await asyncio.sleep(0)

    def pause_ms(self) -> int:
        """Return how long to sleep until a trade is due. Polling every millisecond would cost a tenth of a core."""
        if self.replay is not None:
            return 1 if any(hub.is_subscribed for hub in self.hubs) else _IDLE_MS
        now_ns = self._clock()
        due = [hub for hub in self.hubs if hub.clients and hub.has_trade_before(now_ns + _IDLE_MS * 10**6)]

        def has_trade_within(ms: int) -> bool:
            return any(hub.has_trade_before(now_ns + ms * 10**6) for hub in due)

        return bisect_right(range(_IDLE_MS), 0, lo=1, key=has_trade_within)

    def _advance_clock(self) -> bool:
        if self.replay is None or not self.replay.is_running:
            return False
        self.replay.turn(
            wall_ns=self._wall_clock(),
            is_subscribed=any(hub.is_subscribed for hub in self.hubs),
            is_backed_up=any(hub.unsent_bytes > _BACKED_UP_BYTES for hub in self.hubs),
        )
        return True
