"""Keeps the released paths of moved modules importable.

A path is released if it defines a public class of the SDK, which pickles name, or if other packages need it to add an
exchange or a data kind as ``CONTRIBUTING.md`` describes. All other modules are internal, and move without an alias.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, fields
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

__all__ = ["MOVED", "RENAMED", "accept_older_pickles", "alias_modules"]

_MODEL = (
    "books contracts evidence id_series kinds market_names message_columns periods ranges scaled settling sources "
    "tickers times"
)
MOVED = {f"protocol.{name}": f"model.{name}" for name in _MODEL.split()}
MOVED["tables.verify.testimony"] = "tables.check_results"

RENAMED = {
    "model.message_columns": {"OfMessages": "DecodedMessageColumns"},
    "model.periods": {"NANOSECONDS": "SECOND_NS"},
    "model.kinds.form": {"Cell": "CellType", "Role": "ColumnRole"},
    "model.kinds.matching": {"Key": "MatchKey"},
    "tables.check_results": {"Testimony": "CheckResult"},
}


class _MovedModuleImporter:
    """An import finder and loader. A module is imported only when its released path is asked for."""

    def __init__(self, moved: Mapping[str, str], renamed: Mapping[str, Mapping[str, str]]) -> None:
        self._moved = moved
        self._renamed = renamed

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        current = self._current_path(name)
        if current is None or importlib.util.find_spec(current) is None:
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        return None

    def exec_module(self, placeholder: ModuleType) -> None:
        module = importlib.import_module(str(self._current_path(placeholder.__name__)))
        for released, current in self._renamed.get(module.__name__, {}).items():
            setattr(module, released, getattr(module, current))
        # The import system returns what is in sys.modules afterwards, so both paths give one module object.
        sys.modules[placeholder.__name__] = module

    def _current_path(self, name: str) -> str | None:
        prefix = name
        while prefix:
            if prefix in self._moved:
                return self._moved[prefix] + name.removeprefix(prefix)
            prefix = prefix.rpartition(".")[0]
        return None


def accept_older_pickles(*classes: Any) -> None:
    """Let dataclasses with slots load the pickles of a release in which they had fewer fields."""
    for one in classes:
        one.__setstate__ = _set_fields


def _set_fields(value: Any, state: Sequence[Any]) -> None:
    """Restore pickled fields by position, and give the later ones their defaults."""
    for index, field in enumerate(fields(value)):
        if index < len(state):
            object.__setattr__(value, field.name, state[index])
        elif field.default is not MISSING:
            object.__setattr__(value, field.name, field.default)


def alias_modules(package: str, moved: Mapping[str, str], renamed: Mapping[str, Mapping[str, str]]) -> None:
    """Make released paths below ``package`` import the current modules.

    Args:
        moved: the current path for each released one. A package's entry also holds for its modules.
        renamed: maps a moved module's current path to its renamed attributes, as {released name: current name}.
    """
    paths = {f"{package}.{released}": f"{package}.{current}" for released, current in moved.items()}
    names = {f"{package}.{current}": aliases for current, aliases in renamed.items()}
    # The finder must come first, or the modules of a moved package would be found by its path and loaded twice.
    sys.meta_path.insert(0, _MovedModuleImporter(paths, names))
