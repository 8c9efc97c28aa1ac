"""Prefetches the next pages of a long range of candles while the current one is in flight."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

from ingestors.engine.values import BarsPage
from ingestors.fetch.engine.values import BarsWanted
from relay.model.ranges import Range

__all__ = ["PagePrefetcher"]

_STEADY_PAGES = 4
"""How many consecutive pages must be requested before prefetching starts."""


class PagePrefetcher:
    """Prefetches pages. The engine still gets them one at a time and in order, and all pass the host's budget.

    Args:
        fetch: makes one request.
        pages_max: requests ahead at once.
        end_ns: no page beyond it is guessed.
    """

    def __init__(
        self, fetch: Callable[[BarsWanted], Coroutine[Any, Any, BarsPage]], *, pages_max: int, end_ns: int
    ) -> None:
        self._fetch = fetch
        self._pages_max = pages_max
        self._end_ns = end_ns
        self._expected: BarsWanted | None = None
        self._steady = 0
        self._ahead: dict[BarsWanted, asyncio.Task[BarsPage]] = {}

    async def page(self, wanted: BarsWanted) -> BarsPage:
        """Return the answer to a request, or raise its error. A retry or an unexpected request ends prefetching."""
        if wanted == self._expected:
            self._steady += 1
        else:
            self._steady = 0
            self.close()
        self._expected = _next_page_request(wanted)
        begun = self._ahead.pop(wanted, None)
        guess = self._expected
        for _ in range(min(self._pages_max, self._steady + 1 - _STEADY_PAGES)):
            if guess.window.end_ns <= self._end_ns and guess not in self._ahead:
                self._ahead[guess] = asyncio.create_task(self._fetch(guess))
            guess = _next_page_request(guess)
        return await (self._fetch(wanted) if begun is None else begun)

    def close(self) -> None:
        """Drop the prefetched pages. The host's gate has already seen any refusal among them."""
        for task in self._ahead.values():
            if task.done() and not task.cancelled():
                task.exception()
            task.cancel()
        self._ahead = {}


def _next_page_request(wanted: BarsWanted) -> BarsWanted:
    window = wanted.window
    return replace(wanted, window=Range(window.end_ns, 2 * window.end_ns - window.start_ns))
