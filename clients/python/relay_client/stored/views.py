"""Draws bars as a chart."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from relay.model.periods import format_period
from relay.model.ranges import Range
from relay_client.common.extras import import_optional
from relay_client.common.times import from_ns
from relay_client.engine.stored.plan import HistoryQuery

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["plot_bars"]

_NUMBERS = ("open", "high", "low", "close", "volume")
_CANDLES_MAX = 500
"""More candles than this are narrower than a pixel, so the close is drawn as a line."""
_COLORS = {"missing": "tab:red", "provisional": "tab:orange"}


def plot_bars(bars: pa.Table, query: HistoryQuery, shaded: Mapping[str, Iterable[Range]]) -> Any:
    """Draw bars whose numbers are floats, and return the price axes."""
    pyplot = import_optional("matplotlib.pyplot", "plot")
    dates = import_optional("matplotlib.dates", "plot")
    _, (prices, volumes) = pyplot.subplots(2, sharex=True, height_ratios=(3, 1), figsize=(10, 5), layout="constrained")
    width = query.period_seconds / 86_400
    middle = dates.date2num(bars["start"].to_numpy()) + width / 2
    opened, high, low, close, volume = (bars[name].to_numpy() for name in _NUMBERS)
    if len(bars) > _CANDLES_MAX:
        prices.plot(middle, close, linewidth=1)
        volumes.fill_between(middle, volume, step="mid")
    elif len(bars):
        colors = ["tab:green" if rose else "tab:red" for rose in close >= opened]
        prices.use_sticky_edges = False
        prices.vlines(middle, low, high, colors=colors, linewidth=0.8)
        prices.bar(middle, close - opened, 0.7 * width, opened, color=colors, edgecolor=colors, linewidth=0.5)
        volumes.bar(middle, volume, 0.7 * width, color=colors)
    for label, spans in shaded.items():
        for index, span in enumerate(spans):
            edges = dates.date2num([from_ns(span.start_ns), from_ns(span.end_ns)])
            prices.axvspan(*edges, alpha=0.15, color=_COLORS[label], label=None if index else label)
    if prices.get_legend_handles_labels()[0]:
        prices.legend()
    prices.ticklabel_format(axis="y", style="plain", useOffset=False)
    locator = dates.AutoDateLocator()
    volumes.xaxis.set(major_locator=locator, major_formatter=dates.ConciseDateFormatter(locator))
    volumes.set(xlabel="UTC", ylabel="volume")
    prices.set_title(f"{query.ticker}, {format_period(query.period_seconds)}", parse_math=False)
    return prices
