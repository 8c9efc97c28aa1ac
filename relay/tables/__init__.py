"""The Iceberg tables: columns, reads and small commits. All use of PyIceberg belongs in this package."""

from relay.tables.port import CoverageRow, TableReader
from relay.tables.settings import TableSettings

__all__ = ["CoverageRow", "LocalTableReader", "TableReader", "TableSettings", "open_tables"]


def __getattr__(name: str) -> object:
    # PyIceberg and Arrow take most of a second to import: only processes that open tables pay for it.
    if name in ("LocalTableReader", "open_tables"):
        from relay.tables import reader

        return getattr(reader, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
