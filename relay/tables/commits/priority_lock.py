"""A priority lock that lets a writer go first after a commit conflict. It gives fairness, not safety.

Without it, a table's busiest writer could win every race. Waits have a timeout, because the holder may hang.
"""

from __future__ import annotations

import os
import threading
import time
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial

from pyiceberg.catalog import Catalog
from pyiceberg.catalog.sql import SqlCatalog
from sqlalchemy import func, select

from relay.access.locks import lock_file

__all__ = ["hold_priority_lock", "one_thread_at_a_time", "wait_for_priority_lock"]

_WAIT_S = 10.0
_POLL_S = 0.02
_IN_PROCESS_LOCKS = defaultdict[str, threading.Lock](threading.Lock)
"""In-process locks by table, for a REST catalog, which has none. They coordinate only the jobs of one driver."""
_WRITER_LOCKS = defaultdict[str, threading.Lock](threading.Lock)
_HELD_LOCKS = ContextVar[frozenset[str]]("held_locks", default=frozenset())
"""The tables whose priority lock this thread holds, so that it does not wait for itself."""


@contextmanager
def hold_priority_lock(catalog: Catalog, name: str) -> Iterator[None]:
    """Hold a table's priority lock, so that other writers wait before they start a commit."""
    with ExitStack() as held:
        if name not in _HELD_LOCKS.get():
            _poll_until_acquired(_make_lock_attempt(catalog, name, held, is_taking=True))
            held.callback(_HELD_LOCKS.reset, _HELD_LOCKS.set(_HELD_LOCKS.get() | {name}))
        yield


def wait_for_priority_lock(catalog: Catalog, name: str) -> None:
    """Wait while another writer holds a table's priority lock."""
    if name in _HELD_LOCKS.get():
        return
    with ExitStack() as held:
        _poll_until_acquired(_make_lock_attempt(catalog, name, held, is_taking=False))


@contextmanager
def one_thread_at_a_time(name: str) -> Iterator[None]:
    """Serialize this process's regular writers of a table. With the priority lock, they could starve other writers."""
    with ExitStack() as held:
        lock = _WRITER_LOCKS[name]
        if lock.acquire(timeout=_WAIT_S):
            held.callback(lock.release)
        yield


def _poll_until_acquired(acquire: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _WAIT_S
    while not acquire() and time.monotonic() < deadline:
        time.sleep(_POLL_S)


def _make_lock_attempt(catalog: Catalog, name: str, held: ExitStack, *, is_taking: bool) -> Callable[[], bool]:
    """Return a function that tries once to take the lock, which lasts until ``held`` is closed or the process ends."""
    if isinstance(catalog, SqlCatalog) and catalog.engine.dialect.name == "postgresql":
        connection = held.enter_context(catalog.engine.connect())
        attempt = select(func.pg_try_advisory_xact_lock(zlib.crc32(f"market-relay {catalog.name} {name}".encode())))
        return lambda: bool(connection.scalar(attempt))
    if isinstance(catalog, SqlCatalog) and catalog.engine.url.database:
        with suppress(OSError):
            flags = os.O_RDONLY | (os.O_CREAT if is_taking else 0)
            descriptor = os.open(f"{catalog.engine.url.database}.{name}.turn", flags, 0o644)
            held.callback(os.close, descriptor)
            return partial(_try_flock, descriptor)
        return lambda: True
    return partial(_try_acquire, _IN_PROCESS_LOCKS[name], held)


def _try_flock(descriptor: int) -> bool:
    try:
        lock_file(descriptor, waits=False)
    except BlockingIOError:
        return False
    return True


def _try_acquire(lock: threading.Lock, held: ExitStack) -> bool:
    if not lock.acquire(blocking=False):
        return False
    held.callback(lock.release)
    return True
