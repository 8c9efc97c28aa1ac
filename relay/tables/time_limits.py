"""The time that a caller allows for all reads of one call (decision 0067).

A read checks the limit before each row group and manifest, and while it waits for a reader.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from math import inf

from relay.errors import RetryableError
from relay.protocol.codes import ErrorCode

__all__ = [
    "bind_current_time_limit",
    "check_time_limit",
    "pause_time_limit",
    "time_left_s",
    "time_limit",
    "time_limit_s",
]


@dataclass(slots=True)
class _Limit:
    seconds: float
    until_s: float


_LIMIT: ContextVar[_Limit | None] = ContextVar("time_limit", default=None)


@contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Limit the total time of the reads in the block, unless an outer limit ends sooner."""
    if seconds >= time_left_s():
        yield
        return
    outer = _LIMIT.get()
    limit = _Limit(seconds, time.monotonic() + seconds)
    _LIMIT.set(limit)
    try:
        yield
    finally:
        # Disable the limit, because a task that a callback has started inherits it, and may outlive the call.
        limit.seconds = limit.until_s = inf
        _LIMIT.set(outer)


@contextmanager
def pause_time_limit() -> Iterator[None]:
    """Exclude the time spent in the block from the time limit."""
    began_s = time.monotonic()
    yield
    if (limit := _LIMIT.get()) is not None:
        limit.until_s += time.monotonic() - began_s


def time_limit_s() -> float:
    """Return the whole length of the limit; infinite without one."""
    limit = _LIMIT.get()
    return inf if limit is None else limit.seconds


def time_left_s() -> float:
    """Return the seconds until the time limit expires; infinite without one."""
    limit = _LIMIT.get()
    return inf if limit is None else max(0.0, limit.until_s - time.monotonic())


def check_time_limit() -> None:
    """Raise ``RetryableError`` with the code TIMEOUT if the time limit has expired."""
    if not time_left_s():
        raise RetryableError(
            f"reading the tables has not ended, and the {time_limit_s():g} s of this call are over; "
            "allow more time, or "
            "read less",
            code=ErrorCode.TIMEOUT,
        )


def bind_current_time_limit[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Wrap a function so that the caller's time limit applies in whichever thread it runs."""
    if _LIMIT.get() is None:
        return function
    context = copy_context()

    def run_with_limit(*arguments: P.args, **keywords: P.kwargs) -> T:
        return context.copy().run(function, *arguments, **keywords)

    return run_with_limit
