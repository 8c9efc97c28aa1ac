"""The rows of ``market.assets``: which asset each listing trades, and how that is known. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

import pyarrow as pa

from relay.model.ranges import ALL_TIME, Range
from relay.tables.schema import ASSETS_COLUMNS

__all__ = ["Evidence", "Listing", "listing_rows", "listings_of"]


class Evidence(StrEnum):
    """How a listing relates to an asset. It counts for the asset with the first three."""

    USER = "user"
    PRICES = "prices"
    NAME = "name"
    OTHER_COIN = "other coin"
    SIMILAR_NAME = "similar name"


class Listing(NamedTuple):
    """A market from its listing to its delisting.

    Attributes:
        multiplier: the coins that its price is for.
        note: why it does not count.
        contract_size: as the user has stated it.
    """

    ticker: str
    asset: str
    multiplier: float
    evidence: Evidence
    note: str = ""
    contract_size: float | None = None
    life: Range = ALL_TIME

    @property
    def counts(self) -> bool:
        """Whether it is a market of the asset."""
        return self.evidence in (Evidence.USER, Evidence.PRICES, Evidence.NAME)


def listing_rows(listings: Iterable[Listing]) -> pa.Table:
    """Return listings as rows, ascending by asset and ticker."""
    ordered = sorted(listings, key=lambda one: (one.asset, one.ticker, one.life))
    rows = [one._asdict() | {"start_ns": one.life.start_ns, "end_ns": one.life.end_ns} for one in ordered]
    return pa.Table.from_pylist(rows, ASSETS_COLUMNS)


def listings_of(rows: pa.Table) -> list[Listing]:
    """Reverse :func:`listing_rows`. Evidence that only a later release knows is derived again."""
    known = set(Evidence)
    columns = (rows[name].to_pylist() for name in ASSETS_COLUMNS.names)
    return [
        Listing(ticker, asset, multiplier, Evidence(evidence), note, size, Range(start_ns, end_ns))
        for ticker, asset, multiplier, evidence, note, size, start_ns, end_ns in zip(*columns, strict=True)
        if evidence in known
    ]
