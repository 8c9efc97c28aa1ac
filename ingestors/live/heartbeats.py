"""When each feed of a process sends its heartbeat (decision 0070)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import count
from typing import NamedTuple

import structlog

from ingestors.live.feed import FeedDependencies

__all__ = ["Heartbeats"]

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 32
_FEEDS_WITHOUT_REST = 200
_TRADES_REST_S = 5
"""Divides the periods of bars that are longer, so that a resting feed still ends them on time."""
_OTHERS_REST_S = 10


class _Entry(NamedTuple):
    send: Callable[[], None]
    is_awaited: Callable[[], bool]
    rest_s: int
    phase_s: int


class Heartbeats:
    """Each feed has one a second. Among many feeds, those whose heartbeats nobody waits for have fewer."""

    def __init__(self, shared: FeedDependencies) -> None:
        self._shared = shared
        self._entries: dict[str, _Entry] = {}
        self._numbers = count()

    def add(self, name: str, send: Callable[[], None], is_awaited: Callable[[], bool], *, is_trades: bool) -> None:
        """Take a feed on."""
        if is_trades:
            self._entries[name] = _Entry(send, is_awaited, _TRADES_REST_S, 0)
        else:
            self._entries[name] = _Entry(send, is_awaited, _OTHERS_REST_S, next(self._numbers) % _OTHERS_REST_S)

    def remove(self, name: str) -> None:
        """Give a feed up."""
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
        """Send those of the seconds after ``since_s``, by the wall clock. Messages are read in between."""
        may_rest = len(self._entries) > _FEEDS_WITHOUT_REST and now_s > since_s
        due = [
            name
            for name, (_, is_awaited, rest_s, phase_s) in self._entries.items()
            if not may_rest or (now_s - phase_s) % rest_s < now_s - since_s or is_awaited()
        ]
        for start in range(0, len(due), _AT_ONCE):
            with self._shared.sink.batched():
                for name in due[start : start + _AT_ONCE]:
                    self.send(name)
            await asyncio.sleep(0)
