"""The port for an exchange's downloadable files of trades and candles."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from ingestors.engine.values import BarsPage, Listing
from ingestors.fetch.engine.values import BarsWanted
from relay.model.ranges import Range

if TYPE_CHECKING:
    from ingestors.fetch.engine.past_trades import TradeColumns

__all__ = ["LONG_FETCH_REQUESTS", "ArchiveError", "ArchiveFile", "ArchivedBars", "FileArchive"]

LONG_FETCH_REQUESTS = 100
"""A fetch of so many requests mentions an archive that is switched off."""


class ArchiveError(Exception):
    """A file is absent or damaged. The exchange's API is asked instead."""


class ArchiveFile(NamedTuple):
    """A file, and the time that it should hold.

    Attributes:
        parts: smaller files with the same content, in case this one fails.
    """

    path: str
    span: Range
    parts: Sequence[ArchiveFile] = ()


class ArchivedBars(Protocol):
    """The candles of one job."""

    async def page(self, wanted: BarsWanted) -> BarsPage | None:
        """Return what the API would answer; None where the files do not have every row of it."""


class FileArchive(Protocol):
    """An exchange's files. Their trades have the ids of the exchange's live feed."""

    @property
    def source(self) -> str:
        """What its rows are stored as coming from: ``archive:NAME``."""

    def trade_files(self, listing: Listing, within: Range, *, now_ns: int) -> Sequence[ArchiveFile]:
        """Return the files that are worth downloading for a range, ascending."""

    def trades(self, listing: Listing, file: ArchiveFile) -> AsyncGenerator[TradeColumns, None]:
        """Yield a file's trades in its order.

        Raises:
            ArchiveError: also after some trades.
        """

    def bars(self, listing: Listing, within: Range, *, now_ns: int) -> ArchivedBars:
        """Return the candles for a job that fetches a range."""

    async def check(self, listing: Listing, *, now_ns: int) -> str:
        """Ask with one small request for a file that should exist; return its name, or raise ``PeerError``."""
