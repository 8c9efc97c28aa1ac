"""Keeps a long-running part from loading what it never uses, and from holding memory that it has freed."""

from __future__ import annotations

import sys
import threading

__all__ = ["keep_pandas_out", "release_freed_memory"]


class _NoPandas:
    """A finder by which an import of pandas fails in the thread that has made it."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()

    def find_spec(self, name: str, *_: object) -> None:
        if name == "pandas" and threading.get_ident() == self._thread:
            raise ModuleNotFoundError(name, name=name)


def release_freed_memory() -> None:
    """Return to the system what pyarrow's allocator keeps of freed rows, if pyarrow is loaded."""
    # Another thread may be in the middle of importing it.
    pool_of = getattr(sys.modules.get("pyarrow"), "default_memory_pool", None)
    if pool_of is not None:
        pool_of().release_unused()


def keep_pandas_out() -> None:
    """Tell pyarrow that there is no pandas, which it would load with its first array, and which takes about 25 MiB.

    A plugin can still import pandas, and ``to_pandas`` then looks for it again.
    """
    import pyarrow as pa

    refusal = _NoPandas()
    # A new list, because another thread may be going through the present one.
    sys.meta_path = [refusal, *sys.meta_path]
    try:
        pa.array([])
    finally:
        sys.meta_path = [finder for finder in sys.meta_path if finder is not refusal]
