"""The stored markets that a ticker, a pattern or an asset stands for, wherever a user names markets."""

from __future__ import annotations

from relay.model.assets import checked_asset, is_asset_name
from relay.model.tickers import wide_pattern
from relay.tables.assets.plan import current_listings
from relay.tables.port import TableReader

__all__ = ["stored_tickers", "tickers_of_asset"]


def tickers_of_asset(tables: TableReader, name: str) -> list[str]:
    """Return the stored markets that count for an asset, ascending."""
    return sorted({one.ticker for one in current_listings(tables, checked_asset(name)) if one.counts})


def stored_tickers(tables: TableReader, name: str) -> list[str]:
    """Return the stored markets of an asset or of a checked pattern, ascending. A ticker stands for itself."""
    if is_asset_name(name):
        return tickers_of_asset(tables, name)
    if "*" not in name:
        return [name]
    return sorted({one.ticker for one in tables.inventory(wide_pattern(name))})
