"""Registry entries that other installed packages add as entry points."""

from __future__ import annotations

from collections.abc import Mapping

from relay.errors import SettingsError

__all__ = ["with_plugins"]


def with_plugins(group: str, built_in: Mapping[str, str]) -> dict[str, str]:
    """Return a registry's built-in entries, then the entry points of ``group`` by name. Nothing is imported.

    Raises:
        SettingsError: a name is registered twice.
    """
    from importlib.metadata import entry_points

    lines = dict(built_in)
    for entry in sorted(entry_points(group=group), key=lambda entry: entry.name):
        if lines.setdefault(entry.name, entry.value) != entry.value:
            raise SettingsError(
                f"expected one entry for {entry.name} in {group}, found {lines[entry.name]} and {entry.value}; "
                "uninstall one of them"
            )
    return lines
