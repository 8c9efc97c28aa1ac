"""Whether a call waits for an exchange that keeps failing."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

__all__ = ["FAILS_FAST", "failing_fast"]

FAILS_FAST: ContextVar[bool] = ContextVar("fails_fast", default=False)


@contextmanager
def failing_fast() -> Iterator[None]:
    """Make the enclosed calls raise early if the exchange keeps failing. Their requests continue on the platform."""
    token = FAILS_FAST.set(True)
    try:
        yield
    finally:
        FAILS_FAST.reset(token)
