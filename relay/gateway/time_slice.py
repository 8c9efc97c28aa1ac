"""Limits the time spent on one socket per loop iteration, because messages differ a hundredfold in cost."""

import time
from collections.abc import Iterator

__all__ = ["time_slice"]

_SLICE_NS = 150_000


def time_slice() -> Iterator[None]:
    """Yield once, and again for as long as the slice lasts."""
    end_ns = time.monotonic_ns() + _SLICE_NS
    yield
    while time.monotonic_ns() < end_ns:
        yield
