"""Sends requests to an object store in parallel, because each waits tens of milliseconds."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from functools import cache, partial

import pyarrow as pa
from pyiceberg.io import FileIO

from relay.tables.iceberg.checked_reads import errors_naming_file, unchecked
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.object_store import ObjectStoreIO
from relay.tables.time_limits import bind_current_time_limit, check_time_limit

__all__ = ["REQUESTS_MAX", "decode_in_parallel", "map_in_parallel", "prefetch"]

REQUESTS_MAX = 64
"""How many files a caller should ask for at once."""
_PREFETCHED_MAX = 1_000
_DEPTH_MAX = 4
_THREAD = threading.local()


def map_in_parallel[T, R](function: Callable[[T], R], items: Sequence[T], *, location: str) -> list[R]:
    """Map a function over items: in threads for an object store, serially for a local disk, where the GIL limits it.

    Every call has ended before an error is raised, so that the caller can clean up.
    """
    depth = getattr(_THREAD, "depth", 0)
    if len(items) < 2 or is_local(location) or depth == _DEPTH_MAX:
        return [_call_within_time_limit(function, item) for item in items]
    futures = [
        _pool_for_depth(os.getpid(), depth).submit(bind_current_time_limit(_call_within_time_limit), function, item)
        for item in items
    ]
    wait(futures)
    return [future.result() for future in futures]


def decode_in_parallel[T, R](function: Callable[[T], R], items: Sequence[T], *, location: str) -> list[R]:
    """Like :func:`map_in_parallel`, for decoding Parquet, which also gains from several cores on a local disk."""
    if len(items) > 1 and is_local(location):
        return list(
            _decoding_pool(os.getpid()).map(bind_current_time_limit(partial(_call_within_time_limit, function)), items)
        )
    return map_in_parallel(function, items, location=location)


def prefetch(io: FileIO, locations: Sequence[str]) -> None:
    """Open files of an object store in parallel, which caches the small ones for a later serial reader."""
    if len(locations) > 1 and isinstance(io, ObjectStoreIO):
        map_in_parallel(lambda one: _prefetch_file(io, one), locations[:_PREFETCHED_MAX], location=locations[0])


def _call_within_time_limit[T, R](function: Callable[[T], R], item: T) -> R:
    check_time_limit()
    return function(item)


def _prefetch_file(io: FileIO, location: str) -> None:
    with errors_naming_file(location):
        unchecked(io.new_input(location)).open().close()


@cache
def _decoding_pool(_process: int) -> ThreadPoolExecutor:
    """Return the decoding pool.

    One thread more than cores covers waits for the GIL; more would thrash the CPU cache.
    """
    return ThreadPoolExecutor(pa.cpu_count() + 1, "decode")


@cache
def _pool_for_depth(_process: int, depth: int) -> ThreadPoolExecutor:
    """Return the pool for a nesting level. A task that waited for tasks of its own pool could deadlock it."""
    return ThreadPoolExecutor(2 * REQUESTS_MAX, "store", setattr, (_THREAD, "depth", depth + 1))
