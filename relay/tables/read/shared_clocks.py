"""Judges by their prices whether trades and quotes of two sources were timed by one clock.

A file does not say which host recorded it. But if the sources share a clock, trade prices match the quotes just before
them better than they match earlier or later quotes.
"""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from relay.tables.read.rows_before import Times
from relay.tables.rows.decimal_columns import as_floats

__all__ = ["are_clocks_aligned", "count_price_matches"]

_EARLIER_MS = (-10, -20, -50, -100, -200, -500, -1_000, -2_000, -5_000, -20_000, -60_000, -300_000)
_LATER_MS = (500, 1_000, 2_000, 5_000, 20_000, 60_000, 300_000)
"""The positive clock shifts to try.

Small ones are left out, unlike among the negative shifts, because quotes' estimated times are deliberately late.
"""
_SHIFTS_NS = np.array([0, *_EARLIER_MS, *_LATER_MS]) * 10**6
_TOLERANCE = 0.02
"""How much better a shifted clock may fit by chance, as a share of the difference between best and worst shift."""


def count_price_matches(trades: pa.Table, quotes: pa.Table, delay_ns: int) -> Times:
    """Count the trades whose price matches the preceding quote, under each trial shift of the clock.

    The result holds the number of compared trades, followed by one count for each shift.
    """
    received = quotes["time_ns"].to_numpy()
    times = trades["time_ns"].to_numpy() + delay_ns
    # Only the first trade of an order is at the best price.
    is_compared = (np.diff(times, prepend=0) != 0) & (times > received[0]) & (times <= received[-1])
    trades = trades.filter(is_compared)
    prices = as_floats(trades["price"]).to_numpy()
    may_buy = trades["taker_buy"].fill_null(fill_value=True).to_numpy().astype(bool)
    may_sell = ~trades["taker_buy"].fill_null(fill_value=False).to_numpy().astype(bool)
    met = np.maximum(received.searchsorted(times[is_compared] + _SHIFTS_NS[:, None]) - 1, 0)
    bids = as_floats(quotes["bid_price"]).to_numpy()[met]
    asks = as_floats(quotes["ask_price"]).to_numpy()[met]
    fits = ((bids < prices) & (prices < asks)) | (may_buy & (prices == asks)) | (may_sell & (prices == bids))
    return np.append(len(trades), fits.sum(axis=1))


def are_clocks_aligned(matches: Times) -> bool:
    """Return whether summed :func:`count_price_matches` fit best without a shift.

    An equal fit at all shifts is no proof.
    """
    count, unshifted, *shifted = matches.tolist()
    is_best = unshifted >= max(shifted) - _TOLERANCE * (max(shifted) - min(shifted))
    return bool(is_best and unshifted > min(shifted) and unshifted > count / 2)
