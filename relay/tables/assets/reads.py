"""Reads many markets of a comparison from one version of each table."""

from __future__ import annotations

from typing import TYPE_CHECKING

from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, intersect
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.states import StateSampler
from relay.tables.port import TableReader
from relay.tables.rows.deleted import deletions
from relay.tables.verify.reads import MarketReads

if TYPE_CHECKING:
    from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["AssetReads"]


class AssetReads:
    """Opens each table when it is first needed.

    Attributes:
        snapshots: the opened tables by kind; None if they are read through a reader process.
    """

    def __init__(self, tables: TableReader) -> None:
        self.tables = tables
        self.snapshots: dict[str, SeriesSnapshot | None] = {}

    def cache_groups(self, *kinds: Kind) -> bool:
        """Open the newest version of some kinds' tables, and decode a row group once for all its markets.

        Returns:
            Whether their tables are read directly. Several threads may then read different markets.
        """
        for kind in kinds:
            snapshot = self.snapshots[kind.name] = self.tables.snapshot(kind)
            if snapshot is None:
                return False
            snapshot.cache_groups()
        return True

    def may_have_deletions(self, market: AssetMarket, span: Range) -> bool:
        """Return whether the tables read so far record a deletion in a range. A reader process does not tell."""
        for kind, snapshot in self.snapshots.items():
            if snapshot is None:
                return True
            own = [one for one in deletions(snapshot.properties).values() if one.concerns(market.ticker, kind)]
            if intersect(span, [one.deleted_range(0) for one in own]):
                return True
        return False

    def of(self, market: AssetMarket) -> MarketReads:
        """Return the reads of one market."""
        return MarketReads(self.tables, market.ticker, self.snapshots)

    def sampler(self, market: AssetMarket, clock: str) -> StateSampler:
        """Return a new sampler of one market."""
        return StateSampler(self.of(market), market, clock)
