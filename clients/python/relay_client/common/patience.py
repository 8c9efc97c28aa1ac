"""Whether a call waits for an exchange that keeps failing."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

__all__ = ["IS_IMPATIENT", "impatient"]

IS_IMPATIENT: ContextVar[bool] = ContextVar("is_impatient", default=False)


@contextmanager
def impatient() -> Iterator[None]:
    """Let the calls inside raise an exchange's lasting failure before their deadline. Their requests continue."""
    token = IS_IMPATIENT.set(True)
    try:
        yield
    finally:
        IS_IMPATIENT.reset(token)
