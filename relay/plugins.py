"""Registry entries that other installed packages add as entry points."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from functools import cache
from typing import TYPE_CHECKING

from relay.errors import SettingsError

if TYPE_CHECKING:
    from importlib.metadata import EntryPoints

__all__ = ["entry_points_of", "with_plugins"]


def entry_points_of(group: str) -> EntryPoints:
    """Return a group's entry points. The installed packages are searched once for all groups."""
    return _entry_point_selector(tuple(sys.path))(group=group)


@cache
def _entry_point_selector(_search_path: tuple[str, ...]) -> Callable[..., EntryPoints]:
    from importlib.metadata import entry_points

    return entry_points().select


def with_plugins(group: str, built_in: Mapping[str, str]) -> dict[str, str]:
    """Return a registry's built-in entries, then the entry points of ``group`` by name. Nothing is imported.

    Raises:
        SettingsError: a name is registered twice.
    """
    lines = dict(built_in)
    for entry in sorted(entry_points_of(group), key=lambda entry: entry.name):
        if lines.setdefault(entry.name, entry.value) != entry.value:
            raise SettingsError(
                f"expected one entry for {entry.name} in {group}, found {lines[entry.name]} and {entry.value}; "
                "uninstall one of them"
            )
    return lines
