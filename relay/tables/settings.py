"""The location of the tables. This module has no slow imports, so that every process can use it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from relay.errors import SettingsError

__all__ = ["TableSettings", "catalog_timeout_s", "catalog_type_from_uri", "folder_table_settings"]

_TIMEOUT = "timeout-seconds"


@dataclass(frozen=True, slots=True)
class TableSettings:
    """Where the tables are.

    Attributes:
        catalog_uri: ``sqlite:///PATH``, ``postgresql+psycopg2://…`` or the address of a REST catalog.
        catalog_name: the same on every side; Spark's JDBC catalog stores it with each table.
        warehouse: ``file://PATH`` or ``s3://BUCKET/PREFIX``.
        properties: further catalog properties (``s3.endpoint``, ``s3.access-key-id``, ``timeout-seconds``, …).
        is_simulated: they hold simulated prices, although no data folder around them says so, as in containers.
    """

    catalog_uri: str
    warehouse: str
    catalog_name: str = "lake"
    properties: Mapping[str, str] = field(default_factory=dict)
    is_simulated: bool = False


def folder_table_settings(lake: Path) -> TableSettings:
    """Return the tables in the ``lake`` of a data folder or a backup."""
    return TableSettings(f"sqlite:///{lake}/catalog.db", f"file://{lake}/warehouse")


def catalog_type_from_uri(catalog_uri: str) -> str:
    """Return PyIceberg's name for the kind of a catalog.

    Raises:
        SettingsError: the address is of no known kind.
    """
    if catalog_uri.startswith(("http://", "https://")):
        return "rest"
    if not catalog_uri.startswith(("sqlite:///", "postgresql://", "postgresql+")):
        kind = catalog_uri.partition(":")[0][:40]
        raise SettingsError(
            f"expected a catalog address sqlite:///…, postgresql+psycopg2://… or http(s)://…, got one of kind {kind!r}"
        )
    return "sql"


def catalog_timeout_s(properties: Mapping[str, str]) -> int:
    """Return how long to wait for one answer of the catalog.

    Raises:
        SettingsError: the property is not a positive whole number.
    """
    text = str(properties.get(_TIMEOUT, "10"))
    if not text.isdecimal() or int(text) == 0:
        raise SettingsError(f"expected the catalog property {_TIMEOUT} as a whole number above 0, got {text!r}")
    return int(text)
