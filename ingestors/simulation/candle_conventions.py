"""Makes a simulated market's exact candles as untidy as its exchange's. A replayed market's stay as they are."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

from ingestors.simulation.candle_builder import candles_of_trades
from ingestors.simulation.number_text import shortest_text
from ingestors.simulation.records import Candle, MarketSource, SimulatedListing, SimulatedTrade, Visible
from ingestors.simulation.week_pattern import MINUTE_NS
from relay.protocol.candles.conventions import CandleConventions

__all__ = ["float_volume", "is_block", "opened_at", "recounted"]

_EVERY_NS = 15 * MINUTE_NS
_SPANNED_AT_NS = 2 * MINUTE_NS
_BLOCKS_AT_NS = 3 * MINUTE_NS
_NOISE_AT_NS = 4 * MINUTE_NS
"""Each convention shows once in a quarter of an hour, because counting a candle from its trades is slow."""
_BLOCKS_EVERY = 50


def is_block(listing: SimulatedListing, trade: SimulatedTrade) -> bool:
    """Return whether it is a block trade, at an exchange that has those."""
    is_in_time = (trade.time_ns - _BLOCKS_AT_NS) % _EVERY_NS < MINUTE_NS
    return is_in_time and trade.trade_id % _BLOCKS_EVERY == 0 and not listing.is_replayed


def recounted(
    source: MarketSource, rows: Sequence[Candle], edges_ns: Sequence[int], visible: Visible, rules: CandleConventions
) -> list[Candle]:
    """Return candles of a minute without block trades, and with each fill of an aggregate in its own minute."""
    offsets = {_BLOCKS_AT_NS} if rules.omits_blocks else set()
    if rules.aggregate_ns:
        offsets |= {_SPANNED_AT_NS - MINUTE_NS, _SPANNED_AT_NS}
    if not offsets or len(edges_ns) < 2 or edges_ns[1] - edges_ns[0] != MINUTE_NS:
        return list(rows)
    found = [row for row in rows if row.start_ns % _EVERY_NS not in offsets]
    for start_ns in (at for at in edges_ns[:-1] if at % _EVERY_NS in offsets):
        end_ns = min(start_ns + MINUTE_NS, visible.until_ns)
        trades = source.trades(source.position_at(start_ns - rules.aggregate_ns), source.position_at(end_ns))
        if rules.omits_blocks:
            trades = [one for one in trades if not is_block(source.listing, one)]
        fills = sorted((fill for one in trades for fill in _fills(one, rules)), key=lambda fill: fill.time_ns)
        found += candles_of_trades(fills, [start_ns, start_ns + MINUTE_NS])
    return sorted(found, key=lambda row: row.start_ns)


def opened_at(close_units: int | None, rows: Sequence[Candle]) -> list[Candle]:
    """Return candles that each open at the close before them, given that before the first."""
    found = []
    for row in rows:
        price = row.open_units if close_units is None else close_units
        high = max(row.high_units, price)
        low = min(row.low_units, price)
        found.append(replace(row, open_units=price, high_units=high, low_units=low))
        close_units = row.close_units
    return found


def float_volume(listing: SimulatedListing, row: Candle) -> str:
    """Return the volume as a sum of binary floats may give it, such as ``4.727521520000001``; else an empty text."""
    if listing.is_replayed or row.start_ns % _EVERY_NS != _NOISE_AT_NS:
        return ""
    volume = float(shortest_text(row.volume_units, listing.size_decimals))
    return repr(math.nextafter(volume, math.inf)) if volume >= 1 else ""


def _fills(trade: SimulatedTrade, rules: CandleConventions) -> list[SimulatedTrade]:
    wait_ns = (_SPANNED_AT_NS - trade.time_ns) % _EVERY_NS
    later_units = trade.size_units // 2
    if not (0 < wait_ns < rules.aggregate_ns and later_units):
        return [trade]
    later = replace(trade, time_ns=trade.time_ns + wait_ns, size_units=later_units)
    return [replace(trade, size_units=trade.size_units - later_units), later]
