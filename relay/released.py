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
MOVED = {"recordings": "files", "recordings.tardis_books": "files.books"}
MOVED |= {f"recordings.{name}": f"files.{name}" for name in _FILE_MODULES.split()}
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
