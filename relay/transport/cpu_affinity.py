"""Tells the scheduler where and how soon to run a loop's thread."""

from __future__ import annotations

import ctypes
import os
import platform
import struct
import sys
from collections.abc import Sequence

__all__ = ["pin_loop", "shorten_time_slice"]

_SCHED_SETATTR = {"x86_64": 314, "aarch64": 274}
"""System call numbers; glibc has no wrapper before 2.41."""
_SCHED_ATTR = struct.Struct("IIQiIQQQ")
_SLICE_NS = 100_000


def shorten_time_slice() -> bool:
    """Let the calling thread preempt longer work when it wakes; return whether the kernel accepted the request.

    A tick would otherwise wait for a core until a micro-batch has used up its slice of some milliseconds. The thread's
    share of the CPU stays the same, so this needs no privilege. Linux ignores it before 6.12.
    """
    number = _SCHED_SETATTR.get(platform.machine())
    if sys.platform != "linux" or number is None or sys.maxsize < 2**32 or os.sched_getscheduler(0) != os.SCHED_OTHER:
        return False
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    attributes = _SCHED_ATTR.pack(_SCHED_ATTR.size, os.SCHED_OTHER, 0, nice, 0, _SLICE_NS, 0, 0)
    return bool(ctypes.CDLL(None).syscall(ctypes.c_long(number), 0, attributes, 0) == 0)


def pin_loop(processors: Sequence[int]) -> str:
    """Pin the calling thread to these CPUs; return the reason if that fails, else an empty text.

    Args:
        processors: CPU numbers, from 0; if empty, nothing is pinned.
    """
    if not processors:
        return ""
    try:
        import relay_accel
    except ImportError:
        return "the accelerator is not installed"
    return str(relay_accel.pin_thread(processors).reason)
