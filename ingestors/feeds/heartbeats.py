"""When each feed of a process sends its heartbeat (decision 0070)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import islice
from typing import NamedTuple

import structlog

from ingestors.engine.timetable import Timetable
from ingestors.feeds.dependencies import FeedDependencies
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import IDLE_HEARTBEAT_NS, IN_USE_HEARTBEAT_NS
from relay.protocol.topics import split_feed

__all__ = ["ConnectionProgress", "Heartbeats", "bar_wait_ns"]

ConnectionProgress = dict[int | None, tuple[int, int, str]]
"""For each connection, the time that it has reached, its lag and its fault. Heartbeats sent together share it."""

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 128
_STEADY_A_SECOND = 2_500
_PASS_SECONDS_MAX = 8
"""More steady feeds are spread over up to so many seconds, because flushes and other heartbeats wait for the pass."""
_IDLE_HEARTBEATS_A_SECOND = 200
_INTERVALS_S = (1, 2, 5, IDLE_HEARTBEAT_NS // SECOND_NS)
"""The intervals of idle heartbeats. Each divides a minute, so that a heartbeat coincides with the end of its bar."""
_PHASES_S = {name: index for index, name in enumerate(sorted(KINDS, key=lambda name: name != TICK.name))}
"""The offset in seconds of each data kind's idle heartbeats.

Feeds of one kind send together, so that they share requests to the log. Trades have offset 0, which aligns their
heartbeats with the ends of bars.
"""


def bar_wait_ns(due_ns: int, *, reported_ns: int, traded_ns: int) -> int:
    """Return the time until a heartbeat could finalize a bar.

    Only bar periods of one second, or of a multiple of five seconds, are considered.

    Args:
        due_ns: the watermark that a heartbeat would report if the connection had just had a frame.
        reported_ns: the watermark of the last heartbeat.
        traded_ns: the time of the newest trade.
    """
    step_ns = IN_USE_HEARTBEAT_NS if due_ns - traded_ns <= MINUTE_NS else MINUTE_NS
    step_end_ns = due_ns - due_ns % step_ns
    second_end_ns = traded_ns - traded_ns % SECOND_NS + SECOND_NS
    # The upper bound lets a feed with a stuck watermark return to the slower heartbeat rate.
    for end_ns in (step_end_ns, second_end_ns):
        if reported_ns < end_ns <= due_ns < end_ns + IN_USE_HEARTBEAT_NS:
            return 0
    wait_ns = step_end_ns + step_ns - due_ns
    return min(wait_ns, second_end_ns - due_ns) if second_end_ns > due_ns else wait_ns


class _Entry(NamedTuple):
    send: Callable[[ConnectionProgress], None]
    heartbeat_needed_ns: Callable[[], int]
    idle_heartbeat_ns: Callable[[], int]
    phase_s: int

    def turn_after(self, second: int, interval_s: int) -> int:
        """Return the next second in which the feed sends a heartbeat even if no reader waits."""
        return _next_turn_s(second, self.phase_s, min(interval_s, self.idle_heartbeat_ns() // SECOND_NS))


def _next_turn_s(second: int, phase_s: int, interval_s: int) -> int:
    return second + interval_s - (second - phase_s) % interval_s


class Heartbeats:
    """Sends a heartbeat a second for each feed that a reader waits for. The other feeds share a budget.

    A feed for which no reader will wait is *steady*. It has no deadline of its own until it is activated, and one pass
    sends the heartbeats of all steady feeds of a kind.
    """

    def __init__(self, shared: FeedDependencies) -> None:
        self._shared = shared
        self._entries: dict[str, _Entry] = {}
        self._timetable = Timetable()
        self._steady: list[dict[str, None]] = [{} for _ in _PHASES_S]
        """The steady feeds, by their phase."""
        self._waiting: dict[str, None] = {}
        """The steady feeds whose turn has come."""

    def add(
        self,
        name: str,
        send: Callable[[ConnectionProgress], None],
        heartbeat_needed_ns: Callable[[], int],
        idle_heartbeat_ns: Callable[[], int],
    ) -> None:
        """Register a feed. See :meth:`Feed.heartbeat_needed_ns` and :meth:`Feed.idle_heartbeat_ns`."""
        _, kind = split_feed(name)
        self._entries[name] = _Entry(send, heartbeat_needed_ns, idle_heartbeat_ns, _PHASES_S[kind])
        self.activate(name)

    def activate(self, name: str) -> None:
        """Reschedule a feed's heartbeat after an event that may make it due sooner."""
        if (entry := self._entries.get(name)) is not None:
            self._steady[entry.phase_s].pop(name, None)
            self._timetable.put(name)

    def remove(self, name: str) -> None:
        """Unregister a feed."""
        if (entry := self._entries.pop(name, None)) is not None:
            self._steady[entry.phase_s].pop(name, None)

    def send(self, name: str, known: ConnectionProgress) -> None:
        """Send a feed's heartbeat now, unless it has ended."""
        if (entry := self._entries.get(name)) is None:
            return
        try:
            entry.send(known)
        except Exception:  # noqa: BLE001 - the other feeds need theirs
            self._shared.counters.add("live.turns.failed")
            _LOG.exception("live_turn_failed")

    async def send_due(self, since_s: int, now_s: int) -> None:
        """Send the heartbeats due since the wall-clock second ``since_s``, yielding to the loop between batches."""
        interval_s = self._idle_interval_s()
        has_stepped_back = now_s <= since_s
        for phase_s, names in enumerate(self._steady):
            if has_stepped_back or _next_turn_s(since_s, phase_s, interval_s) <= now_s:
                self._waiting |= names
        due = []
        for name in self._timetable.take(INT64_MAX if has_stepped_back else now_s):
            if (entry := self._entries.get(name)) is None:
                continue
            if has_stepped_back or not entry.heartbeat_needed_ns() or entry.turn_after(since_s, interval_s) <= now_s:
                due.append(name)
            else:
                self._schedule(name, now_s, interval_s)
        await self._send_all(due)
        for name in due:
            self._schedule(name, now_s, interval_s)
        await self._send_all(self._take_waiting())

    def _take_waiting(self) -> list[str]:
        """Take one second's share, also in a late round. A busy process then sends fewer, and flushes on time."""
        count = max(_STEADY_A_SECOND, len(self._entries) // _PASS_SECONDS_MAX)
        names = list(islice(self._waiting, count))
        for name in names:
            del self._waiting[name]
        return names

    async def _send_all(self, names: list[str]) -> None:
        for start in range(0, len(names), _AT_ONCE):
            known: ConnectionProgress = {}
            with self._shared.sink.batched():
                for name in names[start : start + _AT_ONCE]:
                    self.send(name, known)
            await asyncio.sleep(0)

    def _idle_interval_s(self) -> int:
        """Return the shortest interval that keeps the budget. The time since a heartbeat is missing after a crash."""
        count = len(self._entries)
        return next((one for one in _INTERVALS_S if count <= one * _IDLE_HEARTBEATS_A_SECOND), _INTERVALS_S[-1])

    def _schedule(self, name: str, now_s: int, interval_s: int) -> None:
        if (entry := self._entries.get(name)) is None:
            return
        needed_ns = entry.heartbeat_needed_ns()
        if needed_ns == INT64_MAX and entry.idle_heartbeat_ns() == IDLE_HEARTBEAT_NS:
            self._timetable.discard(name)
            self._steady[entry.phase_s][name] = None
        else:
            self._timetable.put(name, min(entry.turn_after(now_s, interval_s), needed_ns // SECOND_NS))
