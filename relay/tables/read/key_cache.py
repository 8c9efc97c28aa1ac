"""Keeps the keys of row groups that hold many tickers, so that a lookup for each of them decodes a group once."""

from __future__ import annotations

import threading
from collections.abc import Callable

import numpy as np
import pyarrow as pa
from cachetools import LRUCache

from relay.model.kinds.storage import Storage
from relay.tables.iceberg.row_groups import RowGroup

__all__ = ["KeyCache"]

_ROWS_MAX = 1_000_000
"""About 40 MB."""


class _GroupKeys:
    def __init__(self, rows: pa.Table) -> None:
        tickers = rows["ticker"].combine_chunks().dictionary_encode()
        codes = tickers.indices.to_numpy()
        self.rows = rows.take(np.argsort(codes, kind="stable"))
        self._bounds = [0, *np.cumsum(np.bincount(codes)).tolist()]
        self._codes = {name: code for code, name in enumerate(tickers.dictionary.to_numpy(zero_copy_only=False))}

    def of(self, ticker: str) -> pa.Table:
        code = self._codes.get(ticker)
        if code is None:
            return self.rows.slice(0, 0)
        return self.rows.slice(self._bounds[code], self._bounds[code + 1] - self._bounds[code])


class KeyCache:
    """The tickers, numbers and times of recently read row groups of one table version. Thread-safe."""

    def __init__(self, storage: Storage) -> None:
        self._columns = storage.number_columns.append(storage.columns.field("ticker"))
        self._names = frozenset(self._columns.names)
        self._groups = LRUCache[tuple[str, int], _GroupKeys](_ROWS_MAX, lambda keys: len(keys.rows))
        self._lock = threading.Lock()

    def can_answer(self, group: RowGroup, columns: pa.Schema) -> bool:
        """Return whether a read asks only for keys, of a group that fits."""
        return group.rows <= _ROWS_MAX and self._names.issuperset(columns.names)

    def keys(self, group: RowGroup, ticker: str, read: Callable[[RowGroup, pa.Schema], pa.Table]) -> pa.Table:
        """Return a ticker's keys in the order of the file. ``read`` decodes a group that is not cached."""
        with self._lock:
            found = self._groups.get((group.path, group.index))
        if found is None:
            found = _GroupKeys(read(group, self._columns))
            with self._lock:
                self._groups[group.path, group.index] = found
        return found.of(ticker)
