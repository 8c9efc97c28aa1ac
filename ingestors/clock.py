"""The ingestor's clock, which is injected so that tests control the time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

__all__ = ["Clock", "system_clock"]

_EARLY_NS = 5_000_000


@dataclass(frozen=True, slots=True)
class Clock:
    """Time sources in nanoseconds.

    Attributes:
        wall_ns: UTC since the epoch; for records and dates in headers.
        monotonic_ns: never jumps; for leases, budgets and intervals.
        sleep_ns: sleeps without blocking the event loop.
    """

    wall_ns: Callable[[], int]
    monotonic_ns: Callable[[], int]
    sleep_ns: Callable[[int], Awaitable[None]]

    def time_to_next_period_ns(self, period_ns: int, phase_ns: int = 0) -> int:
        """Return the time until the wall clock next reaches a multiple of ``period_ns`` plus ``phase_ns``.

        Timers that use this fire together, and waking the process costs more than an idle timer does. A moment that is
        almost reached is skipped, because timers may fire a little early.
        """
        return period_ns + _EARLY_NS - (self.wall_ns() + _EARLY_NS - phase_ns) % period_ns


def system_clock() -> Clock:
    """Return the machine's clock."""
    return Clock(time.time_ns, time.monotonic_ns, _sleep_ns)


async def _sleep_ns(duration_ns: int) -> None:
    await asyncio.sleep(max(0, duration_ns) / 1_000_000_000)
