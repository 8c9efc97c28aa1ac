"""What a running fetch is doing between its rows. It is a context variable, so adapters need not pass it on."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar

from relay.protocol.fetches import FetchPriority

__all__ = ["FetchActivity", "current_activity", "set_activity", "taking_turns"]


class FetchActivity:
    """One attempt's priority, waits and downloads. The manager uses them to tell a slow fetch from a stuck one."""

    def __init__(self, priority: FetchPriority) -> None:
        self.priority = priority
        self.downloaded_bytes = 0
        self._waits: list[Callable[[], str]] = []

    @property
    def waits_for(self) -> str:
        """The limit or the other work that holds back its next request; empty if there is none."""
        return self._waits[0]() if self._waits else ""

    @contextmanager
    def waiting(self, describe: Callable[[], str]) -> Iterator[None]:
        """Mark the ``with`` block as a wait, which does not count against the job's deadline."""
        self._waits.append(describe)
        try:
            yield
        finally:
            self._waits.remove(describe)


_ACTIVITY = ContextVar[FetchActivity | None]("activity", default=None)


def set_activity(activity: FetchActivity) -> None:
    """Attribute the requests of this task, and of the tasks that it starts, to a fetch."""
    _ACTIVITY.set(activity)


def current_activity() -> FetchActivity:
    """Return the activity of this task's fetch. Requests outside any fetch are those of live feeds, and go first."""
    return _ACTIVITY.get() or FetchActivity(FetchPriority.REPAIR)


@asynccontextmanager
async def taking_turns(lock: asyncio.Lock, other_work: str) -> AsyncIterator[None]:
    """Hold a lock. Until it is free, this task's fetch reports that it waits for the other work."""
    with current_activity().waiting(lambda: other_work):
        await lock.acquire()
    try:
        yield
    finally:
        lock.release()
