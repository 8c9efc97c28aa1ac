"""Rows as Coinbase Exchange's REST interface writes them."""

from __future__ import annotations

from ingestors.simulation.day_window import DayWindow
from ingestors.simulation.number_text import shortest_text

__all__ = ["coinbase_24h_statistics"]


def coinbase_24h_statistics(day: DayWindow) -> dict[str, object]:
    """Return ``products/{id}/stats``."""
    price = day.listing.price_decimals
    size = day.listing.size_decimals
    return {
        "open": shortest_text(day.open_units, price),
        "high": shortest_text(day.high_units, price),
        "low": shortest_text(day.low_units, price),
        "last": shortest_text(day.last_units, price),
        "volume": shortest_text(day.volume_units, size),
        "volume_30day": shortest_text(day.volume_units * 30, size),
    }
