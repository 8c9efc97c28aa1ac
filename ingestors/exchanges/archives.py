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
"""A fetch that needs this many requests advises the user to switch on the exchange's archive."""


class ArchiveError(Exception):
    """A file is absent or damaged. The exchange's API is asked instead."""


class ArchiveFile(NamedTuple):
    """An archive file and the time range that it should contain.

    Attributes:
        parts: smaller files with the same content, in case this one fails.
    """

    path: str
    span: Range
    parts: Sequence[ArchiveFile] = ()


class ArchivedBars(Protocol):
    """Reads the candles of one fetch job from archive files."""

    async def page(self, wanted: BarsWanted) -> BarsPage | None:
        """Return the page that the API would return, or None if the files lack any of its rows."""


class FileArchive(Protocol):
    """An exchange's files. Their trades have the ids of the exchange's live feed."""

    @property
    def source(self) -> str:
        """The source name that is stored with the archive's rows: ``archive:NAME``."""

    def trade_files(self, listing: Listing, within: Range, *, now_ns: int) -> Sequence[ArchiveFile]:
        """Return the files that are worth downloading for a range, ascending."""

    def trades(self, listing: Listing, file: ArchiveFile) -> AsyncGenerator[TradeColumns]:
        """Yield a file's trades in file order.

        Raises:
            ArchiveError: the file is absent or damaged. Some trades may already have been yielded.
        """

    def bars(self, listing: Listing, within: Range, *, now_ns: int) -> ArchivedBars:
        """Return the candles for a job that fetches a range."""

    async def check(self, listing: Listing, *, now_ns: int) -> str:
        """Probe a file that should exist with one small request; return its name, or raise ``PeerError``."""
