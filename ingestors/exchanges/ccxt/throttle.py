"""Spaces a ccxt client's requests by the costs that ccxt knows for their endpoints."""

from __future__ import annotations

import asyncio
import math
from decimal import Decimal

__all__ = ["Throttle"]


class Throttle:
    """Replaces ccxt's throttler, and runs in the task of its caller.

    ccxt's own runs in a background task. An error there reaches nobody, and every later request waits forever.

    Args:
        unit_ms: the pause after a request that costs 1, which ccxt calls ``rateLimit``.
    """

    def __init__(self, unit_ms: float) -> None:
        self._unit_ms = Decimal(unit_ms)
        self._turn = asyncio.Lock()
        self._free_at_seconds = 0.0

    async def __call__(self, cost: float | str | None = None) -> None:
        """Wait for a request's turn. The cost may be text, because ccxt reads some costs as it reads prices."""
        pause_ms = math.ceil(self._unit_ms * Decimal(1 if cost is None else cost))
        loop = asyncio.get_running_loop()
        async with self._turn:
            await asyncio.sleep(self._free_at_seconds - loop.time())
            self._free_at_seconds = loop.time() + pause_ms / 1_000
