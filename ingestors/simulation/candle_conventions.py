"""Applies each exchange's candle quirks to a simulated market's exact candles. Replayed candles are unchanged."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

from ingestors.simulation.candle_builder import candles_of_trades, rolled_up
from ingestors.simulation.number_text import shortest_text
from ingestors.simulation.records import Candle, MarketSource, SimulatedListing, SimulatedTrade, VisibilityCutoff
from relay.model.candles.conventions import CandleConventions
from relay.model.periods import MINUTE_NS

__all__ = ["apply_exchange_candle_rules", "is_block", "volume_with_float_noise", "with_previous_close_as_open"]

_QUIRK_PERIOD_NS = 15 * MINUTE_NS
_BLOCKS_AT_NS = 3 * MINUTE_NS
_NOISE_AT_NS = 4 * MINUTE_NS
"""The minute of each quarter hour whose volume has float noise.

Block trades are also limited to one such minute, because rebuilding a candle from its trades is slow.
"""
_BLOCKS_EVERY = 50


def is_block(listing: SimulatedListing, trade: SimulatedTrade) -> bool:
    """Return whether a trade is served as a block trade, at exchanges that have block trades."""
    is_in_time = (trade.time_ns - _BLOCKS_AT_NS) % _QUIRK_PERIOD_NS < MINUTE_NS
    return is_in_time and trade.trade_id % _BLOCKS_EVERY == 0 and not listing.is_replayed


def apply_exchange_candle_rules(
    source: MarketSource,
    rows: Sequence[Candle],
    edges_ns: Sequence[int],
    visible: VisibilityCutoff,
    rules: CandleConventions,
) -> list[Candle]:
    """Adjust one-minute candles to an exchange's rules: omit block trades, and split aggregates across minutes."""
    if len(edges_ns) < 2 or edges_ns[1] - edges_ns[0] != MINUTE_NS or not (rules.omits_blocks or rules.aggregate_ns):
        return list(rows)
    candles = {row.start_ns: row for row in rows}
    for edge_ns in (at for at in edges_ns if at < visible.until_ns):
        if rules.omits_blocks and edge_ns % _QUIRK_PERIOD_NS == _BLOCKS_AT_NS and edge_ns in candles:
            del candles[edge_ns]
            trades = _trades_between(source, edge_ns, min(edge_ns + MINUTE_NS, visible.until_ns))
            regular = (one for one in trades if not is_block(source.listing, one))
            candles |= {row.start_ns: row for row in candles_of_trades(regular, [edge_ns, edge_ns + MINUTE_NS])}
        # Move fills only across minute boundaries at which no longer-period candle starts, so that such candles remain
        # the sums of their minutes.
        if rules.aggregate_ns and math.gcd(edge_ns, _QUIRK_PERIOD_NS) == MINUTE_NS:
            _move_last_fill(candles, _trades_between(source, edge_ns - rules.aggregate_ns + 1, edge_ns), edge_ns)
    return [candles[at] for at in edges_ns[:-1] if at in candles]


def with_previous_close_as_open(close_units: int | None, rows: Sequence[Candle]) -> list[Candle]:
    """Return the candles with each open set to the previous close. ``close_units`` is the close before the first."""
    found = []
    for row in rows:
        price = row.open_units if close_units is None else close_units
        high = max(row.high_units, price)
        low = min(row.low_units, price)
        found.append(replace(row, open_units=price, high_units=high, low_units=low))
        close_units = row.close_units
    return found


def volume_with_float_noise(listing: SimulatedListing, row: Candle) -> str:
    """Return a volume with float noise, such as ``4.727521520000001``; empty if this candle gets no noise."""
    if listing.is_replayed or row.start_ns % _QUIRK_PERIOD_NS != _NOISE_AT_NS:
        return ""
    volume = float(shortest_text(row.volume_units, listing.size_decimals))
    return repr(math.nextafter(volume, math.inf)) if volume >= 1 else ""


def _trades_between(source: MarketSource, start_ns: int, end_ns: int) -> list[SimulatedTrade]:
    return source.trades(source.position_at(start_ns), source.position_at(end_ns))


def _move_last_fill(candles: dict[int, Candle], trades: Sequence[SimulatedTrade], edge_ns: int) -> None:
    """Move half the amount of a minute's last aggregate trade into the next minute's candle."""
    if not trades or trades[-1].size_units < 2:
        return
    half = trades[-1].size_units // 2
    for start_ns, units in ((edge_ns - MINUTE_NS, -half), (edge_ns, half)):
        minute = [start_ns, start_ns + MINUTE_NS]
        [part] = candles_of_trades([replace(trades[-1], time_ns=start_ns, size_units=units)], minute)
        own = [candles[start_ns]] if start_ns in candles else []
        parts = [part, *own] if units > 0 else [*own, replace(part, trades=0)]
        [candles[start_ns]] = rolled_up(parts, minute)
