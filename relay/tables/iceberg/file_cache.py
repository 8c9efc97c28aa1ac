"""A cache of what was read from files, which forgets the files that nobody reads any more."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from cachetools import LRUCache

from relay.tables.iceberg.files import is_local

__all__ = ["FileCache", "clear_file_caches"]

_Key = str | tuple[Any, ...]
_Value = TypeVar("_Value")
_IDLE_S = 90.0
"""A little longer than the minute after which the web page and the checks read again."""
_SWEEP_EVERY_S = 10.0
_CACHES: WeakValueDictionary[int, FileCache[Any]] = WeakValueDictionary()


def clear_file_caches() -> None:
    """Clear every :class:`FileCache`, for a process that moves on to other files. No other thread may be reading."""
    for cache in _CACHES.values():
        cache.clear()


class FileCache(LRUCache[_Key, _Value]):
    """An LRU cache that also evicts idle local files. Not thread-safe.

    A key is a file's location, or a tuple that begins with it.

    A recording replaces its files all the time, so a bound on the size alone would fill the cache with dead ones.
    Files of an object store stay until there is no room, because reading one again costs a request.
    """

    def __init__(
        self, size_max: int, size_of: Callable[[_Value], int], clock: Callable[[], float] = time.monotonic
    ) -> None:
        super().__init__(size_max, size_of)
        self._clock = clock
        self._used_s: dict[_Key, float] = {}
        self._swept_s = clock()
        _CACHES[id(self)] = self

    def __getitem__(self, key: _Key) -> _Value:
        value = super().__getitem__(key)
        if key in self._used_s:
            self._used_s[key] = self._clock()
        return value

    def __setitem__(self, key: _Key, value: _Value) -> None:
        now_s = self._clock()
        if now_s - self._swept_s >= _SWEEP_EVERY_S:
            self._evict_idle_entries(now_s)
        super().__setitem__(key, value)
        if is_local(key if isinstance(key, str) else key[0]):
            self._used_s[key] = now_s

    def __delitem__(self, key: _Key) -> None:
        super().__delitem__(key)
        self._used_s.pop(key, None)

    def clear(self) -> None:
        super().clear()
        self._used_s.clear()

    def _evict_idle_entries(self, now_s: float) -> None:
        self._swept_s = now_s
        for key in [key for key, used_s in self._used_s.items() if now_s - used_s >= _IDLE_S]:
            del self[key]
