"""When each feed of a process sends its heartbeat (decision 0070)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import count
from typing import Any, NamedTuple

import structlog

from ingestors.live.dependencies import FeedDependencies
from relay.protocol.deadlines import OTHERS_REST_NS, TRADES_REST_NS
from relay.protocol.periods import NANOSECONDS

__all__ = ["Heartbeats", "ends_bar"]

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 32
_FEEDS_WITHOUT_REST = 200
_TRADES_REST_S = TRADES_REST_NS // NANOSECONDS
_OTHERS_REST_S = OTHERS_REST_NS // NANOSECONDS
_MINUTE_NS = 60 * NANOSECONDS


def ends_bar(due_ns: int, *, told_ns: int, traded_ns: int) -> bool:
    """Return whether a heartbeat may end a bar of one second, or of a multiple of five seconds.

    Args:
        due_ns: the exchange time that it would report if its connection had just had a frame.
        told_ns: what the last one has reported.
        traded_ns: the time of the newest trade.
    """
    step_ns = TRADES_REST_NS if due_ns - traded_ns <= _MINUTE_NS else _MINUTE_NS
    ends_ns = due_ns - due_ns % step_ns, traded_ns - traded_ns % NANOSECONDS + NANOSECONDS
    # The last bound lets a feed whose time stands still return to the slower rate.
    return any(told_ns < end_ns <= due_ns < end_ns + TRADES_REST_NS for end_ns in ends_ns)


class _Entry(NamedTuple):
    send: Callable[[], None]
    is_awaited: Callable[[], bool]
    rest_s: int
    phase_s: int


class Heartbeats:
    """Sends a heartbeat a second for each feed. With many feeds, those that nobody waits for are sent less often.

    Args:
        order: returns a feed's sort key among the heartbeats of one second.
    """

    def __init__(self, shared: FeedDependencies, order: Callable[[str], Any] = str) -> None:
        self._order = order
        self._shared = shared
        self._entries: dict[str, _Entry] = {}
        self._numbers = count()

    def add(self, name: str, send: Callable[[], None], is_awaited: Callable[[], bool], *, is_trades: bool) -> None:
        """Register a feed."""
        if is_trades:
            self._entries[name] = _Entry(send, is_awaited, _TRADES_REST_S, 0)
        else:
            self._entries[name] = _Entry(send, is_awaited, _OTHERS_REST_S, next(self._numbers) % _OTHERS_REST_S)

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
        may_rest = len(self._entries) > _FEEDS_WITHOUT_REST and now_s > since_s
        due = [
            name
            for name, (_, is_awaited, rest_s, phase_s) in self._entries.items()
            if not may_rest or (now_s - phase_s) % rest_s < now_s - since_s or is_awaited()
        ]
        due.sort(key=self._order)
        for start in range(0, len(due), _AT_ONCE):
            with self._shared.sink.batched():
                for name in due[start : start + _AT_ONCE]:
                    self.send(name)
            await asyncio.sleep(0)
