"""A market's last 24 hours."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.simulation.candle_builder import price_setting_candles
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.records import Candle, MarketSource, SimulatedListing, VisibilityCutoff
from relay.model.periods import DAY_NS

__all__ = ["DAY_PLACES", "PERCENT_PLACES", "DayWindow", "day_window"]

_MINUTE = FixedGrid(60)
_HOUR = FixedGrid(3_600)
DAY_PLACES = 8
PERCENT_PLACES = 3


@dataclass(frozen=True, slots=True)
class DayWindow:
    """A market's statistics over the last 24 hours and the current minute, as scaled integers.

    Attributes:
        end_ns: the exchange's time.
        last_units: the price of the last trade before ``end_ns``; 0 if there is none.
        today_open_units: first price of the UTC day, or the last price.
    """

    listing: SimulatedListing
    end_ns: int
    open_units: int
    high_units: int
    low_units: int
    last_units: int
    today_open_units: int
    volume_units: int
    quote_units: int
    trades: int
    first_id: int
    last_id: int


def _candles(source: MarketSource, now_ns: int) -> list[Candle]:
    """Return the window's candles: minutes up to its first whole hour, then hours, which are far fewer."""
    start_ns = _MINUTE.floor_ns(now_ns - DAY_NS)
    visible = VisibilityCutoff(now_ns)
    if not source.fills_empty:
        # Use only one-minute candles for a replayed market. If it was recorded as hourly candles, using those would
        # cover just a part of the 24 hours.
        return source.candles(_MINUTE, start_ns=start_ns, end_ns=now_ns, visible=visible)
    hour_ns = _HOUR.ceil_ns(start_ns)
    minutes = source.candles(_MINUTE, start_ns=start_ns, end_ns=hour_ns, visible=visible)
    return minutes + source.candles(_HOUR, start_ns=hour_ns, end_ns=now_ns, visible=visible)


def day_window(source: MarketSource, *, now_ns: int) -> DayWindow:
    """Return the window that ends now."""
    rows = _candles(source, now_ns)
    end = source.position_at(now_ns)
    newest = source.trades(end - 1, end)
    last_units = newest[-1].price_units if newest else rows[-1].close_units if rows else 0
    midnight_ns = now_ns // DAY_NS * DAY_NS
    priced = price_setting_candles(rows)
    today = price_setting_candles([row for row in rows if row.start_ns >= midnight_ns])
    count = sum(row.trades or 0 for row in rows)
    return DayWindow(
        listing=source.listing,
        end_ns=now_ns,
        open_units=priced[0].open_units if priced else last_units,
        high_units=max((row.high_units for row in priced), default=last_units),
        low_units=min((row.low_units for row in priced), default=last_units),
        last_units=last_units,
        today_open_units=today[0].open_units if today else last_units,
        volume_units=sum(row.volume_units for row in rows),
        quote_units=sum(row.quote_units or 0 for row in rows),
        trades=count,
        first_id=end - count + 1 if count else -1,
        last_id=end if count else -1,
    )
