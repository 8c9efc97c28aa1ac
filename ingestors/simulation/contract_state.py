"""A model perpetual's mark price, funding and open interest: pure functions of its market and the time."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from decimal import Decimal
from functools import lru_cache

import numpy as np

from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.number_text import fixed_text
from ingestors.simulation.records import MarketSource, VisibilityCutoff
from ingestors.simulation.traits import MarketTraits
from ingestors.simulation.week_pattern import draw, random_stream_key
from relay.model.periods import HOUR_NS, MINUTE_MS, SECOND_NS

__all__ = [
    "funding_hours",
    "funding_rate",
    "interest_samples",
    "interest_value",
    "mark_price",
    "next_funding_ns",
    "open_interest",
    "predicted_funding_rate",
    "price_candles",
    "settlements",
]

_INTEREST_OCTAVES = ((40, 300_000), (400, 1_500_000), (7_000, 5_000_000), (300_000, 20_000_000))
"""Seconds between random points, and their amplitude."""
_FUNDING_OCTAVES = ((20, 500), (170, 2_000), (1_900, 5_000))
_CONVERGENCE_NS = 600 * SECOND_NS
_INVERSE_INTEREST_FACTOR = 15
"""An inverse contract counts whole dollars, of which about a billion are open."""
_FOUR_HOUR_FUNDING_FROM_NS = 1_735_689_600 * 10**9
"""The start of 2025, from when the simulated ETH perpetuals settle funding every four hours."""


def funding_hours(source: MarketSource, time_ns: int) -> int:
    """Return the funding interval in hours that applies at a time."""
    return 4 if source.listing.base == "ETH" and time_ns >= _FOUR_HOUR_FUNDING_FROM_NS else 8


def next_funding_ns(source: MarketSource, time_ns: int) -> int:
    """Return the first settlement after a time."""
    interval_ns = funding_hours(source, time_ns) * HOUR_NS
    return (time_ns // interval_ns + 1) * interval_ns


def funding_rate(source: MarketSource, settlement_ns: int) -> str:
    """Return the rate of a settlement: between -0.01% and 0.03%, apart from the market's traits."""
    traits = source.listing.traits or MarketTraits("")
    if traits.is_funded_hourly:
        settlement_ns = next_funding_ns(source, settlement_ns - 1)
    rate = zlib.crc32(f"{source.listing.symbol} {settlement_ns}".encode()) % 40_000 - 10_000 + traits.funding_bias
    return fixed_text(rate // 8 if traits.is_funded_hourly else rate, 8)


def predicted_funding_rate(source: MarketSource, time_ns: int) -> str:
    """Return the rate that is announced for the next settlement. With traits it drifts, and ends at the settled one."""
    settlement_ns = next_funding_ns(source, time_ns)
    settled = funding_rate(source, settlement_ns)
    traits = source.listing.traits
    if traits is None:
        return settled
    drift = _drift(traits, "funding", _FUNDING_OCTAVES, time_ns)
    left_ns = settlement_ns - time_ns
    if traits.is_funded_hourly:
        drift //= 8
        left_ns %= HOUR_NS
    error = round(drift * min(1, left_ns / _CONVERGENCE_NS))
    return fixed_text(int(Decimal(settled).scaleb(8)) + error, 8)


def settlements(
    source: MarketSource, span_ms: tuple[int, int], *, now_ns: int, is_hourly: bool = False
) -> Iterator[tuple[int, str]]:
    """Yield the time in milliseconds and the rate of each settlement between two times, inclusive."""
    time_ns = max(span_ms[0] * 10**6, source.listing.listed_ns) - 1
    end_ns = min(span_ms[1] * 10**6, now_ns)
    while (time_ns := (time_ns // HOUR_NS + 1) * HOUR_NS if is_hourly else next_funding_ns(source, time_ns)) <= end_ns:
        yield time_ns // 10**6, funding_rate(source, time_ns)


def mark_price(source: MarketSource, time_ns: int) -> str:
    """Return the price of the last trade; empty before the first."""
    end = source.position_at(time_ns + 1)
    trades = source.trades(max(0, end - 1), end)
    return fixed_text(trades[0].price_units, source.listing.price_decimals) if trades else ""


def open_interest(source: MarketSource, time_ns: int) -> str:
    """Return a synthetic open interest. Without traits it counts the trades, and with them it drifts."""
    listing = source.listing
    if listing.traits is None:
        return fixed_text(80_000_000 + source.position_at(time_ns + 1) % 1_000_000, listing.size_decimals)
    units = 80_000_000 + _drift(listing.traits, "interest", _INTEREST_OCTAVES, time_ns)
    if listing.settle == listing.base:
        units *= _INVERSE_INTEREST_FACTOR
    contracts = round(units * listing.traits.size_percent // 100 / listing.traits.contract_size)
    return fixed_text(contracts, listing.size_decimals)


def _drift(traits: MarketTraits, purpose: str, octaves: tuple[tuple[int, int], ...], time_ns: int) -> int:
    """Return continuous noise around zero."""
    units = 0
    for seconds, amplitude in octaves:
        knot, inside = divmod(time_ns // SECOND_NS, seconds)
        left, right = _knot_values(traits.name, f"{purpose} {seconds}", knot, 2 * amplitude)
        units += left + (right - left) * inside // seconds - amplitude
    return units


@lru_cache(maxsize=4_096)
def _knot_values(name: str, purpose: str, knot: int, bound: int) -> tuple[int, ...]:
    return tuple(draw(random_stream_key(0, name, purpose), np.array([knot, knot + 1]), bound).tolist())


def interest_value(source: MarketSource, time_ms: int, amount: str) -> str:
    """Return an open interest in the base asset times the mark price."""
    return f"{Decimal(amount) * Decimal(mark_price(source, time_ms * 10**6) or 1):f}"


def interest_samples(source: MarketSource, span_ms: tuple[int, int], *, now_ns: int) -> list[tuple[int, str]]:
    """Return the time in milliseconds and the open interest every five minutes between two times, inclusive."""
    return [(at, open_interest(source, at * 10**6)) for at in _sample_times_ms(source, span_ms, 300_000, now_ns)]


def price_candles(
    source: MarketSource, span_ms: tuple[int, int], *, now_ns: int, is_index: bool, period_ms: int = MINUTE_MS
) -> list[tuple[int, str, str, str, str]]:
    """Return start, open, high, low and close of the candles that start between two times, inclusive.

    The mark price is one price step above the last trade and the index two, so that a test notices a mix-up. Each
    candle opens at the previous close, so a long candle equals the aggregate of its minutes.
    """
    starts_ms = _sample_times_ms(source, span_ms, period_ms, now_ns)
    if not starts_ms:
        return []
    start_ns = starts_ms[0] * 10**6
    end_ns = starts_ms[-1] * 10**6 + 1
    bars = source.candles(
        FixedGrid(period_ms // 1_000), start_ns=start_ns, end_ns=end_ns, visible=VisibilityCutoff(now_ns)
    )
    # Before its first trade, a market has the price of that trade.
    position = max(1, source.position_at(start_ns))
    known = [trade.price_units for trade in source.trades(position - 1, position)]
    known += [bar.open_units for bar in bars[:1]]
    if not known:
        return []
    close = known[0]
    traded = {bar.start_ns // 10**6: (bar.high_units, bar.low_units, bar.close_units) for bar in bars}

    def text(units: int) -> str:
        return fixed_text(units + (2 if is_index else 1), source.listing.price_decimals)

    rows = []
    for start_ms in starts_ms:
        first = close
        high, low, close = traded.get(start_ms, (first, first, first))
        rows.append((start_ms, text(first), text(max(first, high)), text(min(first, low)), text(close)))
    return rows


def _sample_times_ms(source: MarketSource, span_ms: tuple[int, int], step_ms: int, now_ns: int) -> range:
    start_ms = max(span_ms[0], source.listing.listed_ns // 10**6)
    return range(-(-start_ms // step_ms) * step_ms, min(span_ms[1], now_ns // 10**6) + 1, step_ms)
