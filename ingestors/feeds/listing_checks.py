"""Compares the running feeds with their exchanges' market lists, once a minute."""

from __future__ import annotations

import asyncio

import structlog

from ingestors.feeds.attempt import Attempt
from ingestors.feeds.engine.market_end import LISTING_CHECK_NS

__all__ = ["ListingChecks"]

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 256


class ListingChecks:
    """Runs one task for each source, so that an exchange that does not answer delays only its own feeds.

    With a timer for each of thousands of feeds, a garbage collection would stop the process for over a second.
    """

    def __init__(self) -> None:
        self._attempts: dict[object, dict[Attempt, None]] = {}
        self._tasks: dict[object, asyncio.Task[None]] = {}

    def add(self, attempt: Attempt) -> None:
        """Check an attempt from the next round on."""
        source = attempt.market.connections
        attempts = self._attempts.setdefault(source, {})
        attempts[attempt] = None
        if source not in self._tasks:
            self._tasks[source] = asyncio.create_task(_check_repeatedly(attempts))

    def remove(self, attempt: Attempt) -> None:
        """Stop checking an attempt. The task ends with its source's last one."""
        source = attempt.market.connections
        del self._attempts[source][attempt]
        if not self._attempts[source]:
            self._tasks.pop(source).cancel()


async def _check_repeatedly(attempts: dict[Attempt, None]) -> None:
    while True:
        await asyncio.sleep(LISTING_CHECK_NS / 1e9)
        for count, attempt in enumerate(list(attempts), 1):
            try:
                if attempt in attempts:
                    await attempt.check_market_list()
            except Exception:  # noqa: BLE001 - the other feeds need their checks
                _LOG.exception("listing_check_failed")
            if count % _AT_ONCE == 0:
                await asyncio.sleep(0)
