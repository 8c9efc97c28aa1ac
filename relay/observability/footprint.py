"""Keeps a long-running process from loading what it never uses, and from holding memory that it has freed."""

from __future__ import annotations

import sys
import threading

__all__ = ["keep_pandas_out", "release_freed_memory"]


class _PandasImportBlocker:
    """An import finder that makes ``import pandas`` fail, only in the thread that created the finder."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()

    def find_spec(self, name: str, *_: object) -> None:
        if name == "pandas" and threading.get_ident() == self._thread:
            raise ModuleNotFoundError(name, name=name)


def release_freed_memory() -> None:
    """Return pyarrow's unused memory to the operating system, if pyarrow is loaded."""
    # The attribute may be missing while another thread is still importing pyarrow.
    pool_of = getattr(sys.modules.get("pyarrow"), "default_memory_pool", None)
    if pool_of is not None:
        pool_of().release_unused()


def keep_pandas_out() -> None:
    """Keep pyarrow from importing pandas when it builds its first array, which saves about 25 MiB.

    A plugin can still import pandas, and ``to_pandas`` then looks for it again.
    """
    import pyarrow as pa

    refusal = _PandasImportBlocker()
    # Assign a new list, because another thread may be iterating over the current one.
    sys.meta_path = [refusal, *sys.meta_path]
    try:
        pa.array([])
    finally:
        sys.meta_path = [finder for finder in sys.meta_path if finder is not refusal]
