"""When each feed of a process sends its heartbeat (decision 0070)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple

import structlog

from ingestors.engine.timetable import Timetable
from ingestors.feeds.dependencies import FeedDependencies
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import IN_USE_HEARTBEAT_NS
from relay.protocol.topics import split_feed

__all__ = ["Heartbeats", "bar_wait_ns"]

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 32
_FULL_RATE_FEEDS_MAX = 200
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
    send: Callable[[], None]
    heartbeat_needed_ns: Callable[[], int]
    idle_heartbeat_ns: Callable[[], int]
    phase_s: int

    def idle_heartbeat_after(self, second: int) -> int:
        """Return the next second in which the feed sends a heartbeat even if it is idle."""
        interval_s = self.idle_heartbeat_ns() // SECOND_NS
        return second + interval_s - (second - self.phase_s) % interval_s


class Heartbeats:
    """Sends a heartbeat a second for each feed. With many feeds, those that nobody waits for are sent less often.

    Args:
        order: returns a feed's sort key among the heartbeats of one second.
    """

    def __init__(self, shared: FeedDependencies, order: Callable[[str], Any] = str) -> None:
        self._order = order
        self._shared = shared
        self._entries: dict[str, _Entry] = {}
        self._timetable = Timetable()

    @property
    def are_many(self) -> bool:
        """Whether there are so many feeds that idle ones send heartbeats less often."""
        return len(self._entries) > _FULL_RATE_FEEDS_MAX

    def add(
        self,
        name: str,
        send: Callable[[], None],
        heartbeat_needed_ns: Callable[[], int],
        idle_heartbeat_ns: Callable[[], int],
    ) -> None:
        """Register a feed. See :meth:`Feed.heartbeat_needed_ns` and :meth:`Feed.idle_heartbeat_ns`."""
        self.activate(name)
        _, kind = split_feed(name)
        self._entries[name] = _Entry(send, heartbeat_needed_ns, idle_heartbeat_ns, _PHASES_S[kind])

    def activate(self, name: str) -> None:
        """Reschedule a feed's heartbeat after an event that may make it due sooner."""
        self._timetable.put(name)

    def remove(self, name: str) -> None:
        """Unregister a feed."""
        self._entries.pop(name, None)

    def send(self, name: str) -> None:
        """Send a feed's heartbeat now, unless it has ended."""
        if (entry := self._entries.get(name)) is None:
            return
        try:
            entry.send()
        except Exception:  # noqa: BLE001 - the other feeds need theirs
            self._shared.counters.add("live.turns.failed")
            _LOG.exception("live_turn_failed")

    async def send_due(self, since_s: int, now_s: int) -> None:
        """Send the heartbeats due since the wall-clock second ``since_s``, yielding to the loop between batches."""
        may_skip = self.are_many and now_s > since_s
        names = self._timetable.take(now_s if may_skip else INT64_MAX)
        if not may_skip:
            names = list(self._entries)
        due = []
        for name in filter(self._entries.__contains__, names):
            entry = self._entries[name]
            if not may_skip or entry.idle_heartbeat_after(since_s) <= now_s or not entry.heartbeat_needed_ns():
                due.append(name)
            else:
                self._schedule(name, now_s)
        due.sort(key=self._order)
        for start in range(0, len(due), _AT_ONCE):
            with self._shared.sink.batched():
                for name in due[start : start + _AT_ONCE]:
                    self.send(name)
                    self._schedule(name, now_s)
            await asyncio.sleep(0)

    def _schedule(self, name: str, now_s: int) -> None:
        if (entry := self._entries.get(name)) is not None:
            self._timetable.put(name, min(entry.idle_heartbeat_after(now_s), entry.heartbeat_needed_ns() // SECOND_NS))
