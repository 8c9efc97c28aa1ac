"""Counters in shared memory, which other processes can read live. Needs the accelerator."""

from __future__ import annotations

import itertools
import os
import weakref
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from relay.observability.counters import CounterCell, Counters

if TYPE_CHECKING:
    import relay_accel

__all__ = ["SHARED_MEMORY_OFF", "SharedSet", "new_counters", "read_shared_counters"]

SHARED_MEMORY_OFF = "off"
_PREFIX = "counters."
_SIZE = 512
"""The maximum number of shared counters per process. Further counters are visible only inside the process."""
_TYPE_ID = 1_000
_NUMBERS = itertools.count()
_NAMES_TRIED_MAX = 64
_LOCK_WAIT_S = 1.0
"""The total time that a start waits for another process's lock on the folder."""


class SharedSet:
    """The segment of one process's counters; removed when it is closed.

    Args:
        part: the process's name, such as ``gateway``; letters, digits, ``-`` and ``_``.
        folder: the folder for shared-memory segments; empty for this user's default.

    Raises:
        ImportError: the accelerator is not installed.
        relay_accel.AccelError: shared memory is unavailable; the message gives the reason.
    """

    def __init__(self, part: str, *, folder: str = "") -> None:
        _remove_stale_segments(folder)
        self._set = _create_counter_segment(part.lower(), folder)
        self._close = weakref.finalize(self, _unlink, self._set, os.getpid())

    def new_cell(self, name: str) -> CounterCell | None:
        """Return a new counter's cell, or None if its name is not a valid label or the set is full."""
        with suppress(ValueError):
            return self._set.allocate(_TYPE_ID, name)
        return None

    def close(self) -> None:
        """Unlink the segment, as the end of the process also does. Idempotent.

        If another process holds the folder's lock for over a second, the segment stays. It is then shown until this
        process ends, and removed when any process next starts.
        """
        self._close()


def new_counters(part: str, *, shared_memory: str = "") -> tuple[Counters, SharedSet | None]:
    """Return the counters of this process, in shared memory if that is available.

    Args:
        shared_memory: folder, empty for the usual one, :data:`SHARED_MEMORY_OFF` for none.
    """
    if shared_memory == SHARED_MEMORY_OFF:
        return Counters(), None
    try:
        import relay_accel
    except ImportError:
        return Counters(), None
    try:
        shared = SharedSet(part, folder=shared_memory)
    except relay_accel.AccelError:
        # Without room in shared memory, count privately.
        return Counters(), None
    return Counters(shared.new_cell), shared


def read_shared_counters(*, shared_memory: str = "") -> Mapping[tuple[str, int], Mapping[str, int]]:
    """Return the current counters of this user's processes, by process name and process id.

    Args:
        shared_memory: as for :func:`new_counters`.

    Returns:
        Empty if shared memory is unavailable. A name has at most 64 characters and no control characters,
        whatever was written there: U+FFFD replaces characters that our names never have.

    Raises:
        ImportError: the accelerator is not installed.
    """
    import relay_accel

    living: dict[tuple[str, int], dict[str, int]] = {}
    unknown: dict[tuple[str, int], dict[str, int]] = {}
    with suppress(relay_accel.AccelError):
        for name, counters in _open_counter_sets(shared_memory):
            part, pid, _ = name.removeprefix(_PREFIX).rsplit(".", 2)
            if not counters.is_stale and pid.isdigit():
                found = living if counters.creator()[0] == "alive" else unknown
                _add_counter_values(found.setdefault((part, int(pid)), {}), counters)
    # Prefer live processes: an ended container's process 1 must not be added to this container's process 1.
    return unknown | living


def _add_counter_values(values: dict[str, int], counters: relay_accel.Counters) -> None:
    for _, label, value in counters.snapshot():
        values[label] = values.get(label, 0) + value


def _create_counter_segment(part: str, folder: str) -> relay_accel.Counters:
    """Create the counters. Retry under a new name, because containers can share a process id."""
    import relay_accel

    tries_left = _NAMES_TRIED_MAX
    while True:
        name = f"{_PREFIX}{part}.{os.getpid()}.{next(_NUMBERS)}"
        tries_left -= 1
        try:
            return relay_accel.Counters.create(name, _SIZE, directory=folder or None, pre_fault=False)
        except relay_accel.StorageError as error:
            if error.code != "ALREADY_EXISTS" or not tries_left:
                raise


def _unlink(counters: relay_accel.Counters, pid: int) -> None:
    """Unlink the counters' segment, unless this is a forked child of the process that created it."""
    import relay_accel

    if os.getpid() == pid:
        with suppress(relay_accel.AccelError):
            counters.unlink()


def _open_counter_sets(folder: str) -> Iterator[tuple[str, relay_accel.Counters]]:
    import relay_accel

    place: dict[str, Any] = {"directory": folder or None}
    for name in relay_accel.segment_names(**place):
        if name.startswith(_PREFIX) and name.count(".") >= 3:
            # Another process may exit and remove its counters at any time.
            with suppress(relay_accel.AccelError):
                yield name, relay_accel.Counters.open(name, **place)


def _remove_stale_segments(folder: str) -> None:
    """Remove the segments that dead processes have left. Waits at most once for the folder's lock."""
    import relay_accel

    wait_s = _LOCK_WAIT_S
    for _, counters in _open_counter_sets(folder):
        if counters.is_stale:
            try:
                counters.unlink(timeout=wait_s)
            except relay_accel.AccelError as error:
                wait_s = 0.0 if error.code == "LOCK_BUSY" else wait_s
