"""Optional CPU affinity. Where it cannot be set, the thread runs unpinned and the reason is reported."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass

__all__ = ["Pinning", "pin_thread"]


@dataclass(frozen=True, slots=True)
class Pinning:
    """The result of pinning a thread.

    Attributes:
        asked: the requested CPUs.
        in_force: the CPUs that the thread may now run on.
        reason: why they differ; empty if they do not.
    """

    asked: frozenset[int]
    in_force: frozenset[int]
    reason: str = ""


def pin_thread(processors: Iterable[int]) -> Pinning:
    """Restrict the calling thread, and threads that it starts later, to these CPUs.

    This helps a spinning thread. If the machine cannot do it, the result's ``reason`` says why.

    Args:
        processors: CPU numbers from 0. An empty list changes nothing.

    Raises:
        ValueError: a number is negative.
    """
    asked = frozenset(processors)
    if any(number < 0 for number in asked):
        raise ValueError(f"expected numbers of processors from 0, got {sorted(asked)}")
    if not hasattr(os, "sched_setaffinity"):
        return Pinning(asked, frozenset(range(os.cpu_count() or 1)), "this system cannot pin threads" if asked else "")
    if not asked:
        return Pinning(asked, frozenset(os.sched_getaffinity(0)))
    try:
        os.sched_setaffinity(0, asked)
    except (OSError, OverflowError) as error:
        allowed = frozenset(os.sched_getaffinity(0))
        reason = error.strerror if isinstance(error, OSError) else "no system has processors of such numbers"
        return Pinning(asked, allowed, f"{reason}; this thread may run on {_format_cpu_list(allowed)}")
    # Read the affinity back, because the kernel silently ignores CPUs that do not exist if at least one does.
    allowed = frozenset(os.sched_getaffinity(0))
    missing = asked - allowed
    return Pinning(asked, allowed, f"there is no processor {_format_cpu_list(missing)} for it" if missing else "")


def _format_cpu_list(processors: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(processors)))
