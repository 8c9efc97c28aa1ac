"""Where the prices in a data folder of ``relay up`` come from, as its files ``source`` and ``source-mixed`` say."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from relay.tables.settings import TableSettings

__all__ = ["MIXED_FILE", "SOURCE_FILE", "FolderSource"]

SOURCE_FILE = "source"
MIXED_FILE = "source-mixed"


class FolderSource(NamedTuple):
    """A folder's source.

    Attributes:
        kind: ``live``, ``simulated`` or ``recorded``; empty if it is not known.
        recorded_ticker: the only ticker of a recorded folder that is not simulated.
        is_mixed: it held data before its source was noted, so some of its rows may be real.
    """

    kind: str = ""
    recorded_ticker: str = ""
    is_mixed: bool = False

    @classmethod
    def read(cls, folder: Path) -> FolderSource:
        """Return the source of a data folder."""
        marker = folder / SOURCE_FILE
        kind, _, ticker = (marker.read_text().strip() if marker.is_file() else "").partition(" ")
        return cls(kind, ticker, (folder / MIXED_FILE).exists())

    @classmethod
    def of(cls, tables: TableSettings) -> FolderSource:
        """Return the source of the data folder that holds some tables, or else what their settings say."""
        path = tables.catalog_uri.removeprefix("sqlite:///")
        found = cls() if path == tables.catalog_uri else cls.read(Path(path).parent.parent)
        return cls("simulated") if tables.is_simulated and not found.kind else found

    def __str__(self) -> str:
        return f"{self.kind} {self.recorded_ticker}".strip()

    def simulates(self, ticker: str) -> bool:
        """Return whether the platform invents this ticker's prices."""
        return self.kind in ("simulated", "recorded") and ticker != self.recorded_ticker
