"""Keeps the released paths of moved modules importable."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Mapping
from importlib.machinery import ModuleSpec
from types import ModuleType

__all__ = ["MOVED", "alias_modules"]

_FILE_MODULES = (
    "bad_rows captures clock_changes columns containers content contracts conversion day_numbers delimited documents "
    "layouts numbers options parquet reader rows sides source times units workbooks"
)
_TABLE_MODULES = {
    "rows": (
        "coverage decimal_columns deleted evidence_merges imported listings markets merge range_columns "
        "receipts sized_bars source_rows spans summaries trade_sums"
    ),
    "storage": (
        "data_files decimal_pages definitions files object_store parallel recovery rest_catalog row_groups "
        "sql_catalog versions"
    ),
    "commits": "appends file_changes file_rewrites manifests scan_cache transaction turns",
    "read": (
        "catalog_file feed_reads inventory matching newest_ticks quote_joins rows_before scans series_index "
        "series_reads series_snapshot summary_reads"
    ),
    "write": "bulk hole_fills imported_markets late_rows series_files",
    "upkeep": "compaction dead_files deletion expiry orphans rewrites simulated_rows tidying",
    "backup": "copies mirror rebuild relocation upload",
}
MOVED = {"recordings": "files", "recordings.tardis_books": "files.books"}
MOVED |= {f"recordings.{name}": f"files.{name}" for name in _FILE_MODULES.split()}
MOVED |= {f"tables.{name}": f"tables.{to}.{name}" for to, names in _TABLE_MODULES.items() for name in names.split()}
"""The released paths below ``relay``."""


class _MovedModules:
    """An import finder and loader. A module is imported only when its released path is asked for."""

    def __init__(self, moved: Mapping[str, str]) -> None:
        self._moved = moved

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in self._moved else None  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        # The import system returns what is in sys.modules afterwards, so both paths give one module object.
        sys.modules[module.__name__] = importlib.import_module(self._moved[module.__name__])


def alias_modules(package: str, moved: Mapping[str, str], *, into: str = "") -> None:
    """Make each key of ``moved`` import its value. They are module paths below ``package`` and ``into``."""
    paths = {f"{package}.{released}": f"{into or package}.{current}" for released, current in moved.items()}
    # First, or the modules of a moved package would be found through its path and loaded a second time.
    sys.meta_path.insert(0, _MovedModules(paths))
