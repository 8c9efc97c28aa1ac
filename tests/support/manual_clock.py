"""A clock whose monotonic time moves only when the test advances it, so that a stall is never a timeout."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ingestors.clock import Clock, system_clock
from tests.support.processes import eventually

_TURN_NS = 60_000_000


class ManualClock:
    """Polling loops, which sleep for a turn or less, keep running; a longer sleep lasts until time is advanced."""

    def __init__(self) -> None:
        self.now_ns = 1_000 * 10**9
        self._real = system_clock()

    def clock(self) -> Clock:
        return Clock(self._real.wall_ns, lambda: self.now_ns, self._sleep_ns)

    def advance(self, seconds: float) -> None:
        self.now_ns += round(seconds * 10**9)

    async def advance_until(self, condition: Callable[[], Any], *, step_s: float, what: str) -> Any:
        """Advance in steps until something happens that more time cannot prevent."""
        return await eventually(lambda: condition() or self.advance(step_s), what=what)

    async def _sleep_ns(self, duration_ns: int) -> None:
        due_ns = self.now_ns + (duration_ns if duration_ns > _TURN_NS else 0)
        await self._real.sleep_ns(_TURN_NS // 12)
        while self.now_ns < due_ns:
            await self._real.sleep_ns(_TURN_NS // 12)
