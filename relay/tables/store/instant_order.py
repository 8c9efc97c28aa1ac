"""Keeps a source's order among the trades of one timestamp, if some of them are stored already (decision 0081).

Reads sort those trades by their numbers. A new run takes its numbers from its time, which does not say whether they
must lie below or above those of the stored trades.
"""

from __future__ import annotations

from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.tick.matching import is_local
from relay.tables.store.hole_fills import RunNumberAllocator

__all__ = ["numbers_in_source_order"]


def numbers_in_source_order(
    times_ns: Any, numbers: Any, is_new: Any, stored: pa.Table, stored_index: Any, free: RunNumberAllocator
) -> Any:
    """Return ``numbers``, with others for the new trades that would be out of order among the stored ones.

    A trade keeps its number if it belongs between two consecutive ones, as when its exchange left it out of a socket.

    Args:
        times_ns: the ascending times of a source's trades, in its order.
        numbers: the numbers that the new ones would get.
        stored_index: for each of the source's trades the index of its stored copy, or -1.
    """
    paired = np.flatnonzero(stored_index >= 0)
    copies = stored.select(["time_ns", "trade_number"]).take(stored_index[paired])
    placed = numbers.copy()
    placed[paired] = copies["trade_number"].to_numpy()
    is_stored = np.zeros(len(numbers), bool)
    is_stored[paired] = (copies["time_ns"].to_numpy() == times_ns[paired]) & is_local(placed[paired])
    for time_ns in np.intersect1d(times_ns[is_new], times_ns[is_stored]).tolist():
        instant = np.arange(*times_ns.searchsorted([time_ns, time_ns + 1]))
        _place_instant(time_ns, placed, instant[is_new[instant]], instant[is_stored[instant]], free)
    return np.where(is_new, placed, numbers)


def _place_instant(time_ns: int, numbers: Any, new: Any, stored: Any, free: RunNumberAllocator) -> None:
    """Change ``numbers`` at the indexes ``new``, so that each lies between those of its stored neighbors."""
    for following, places in groupby(new.tolist(), lambda index: int(stored.searchsorted(index))):
        group = list(places)
        above = int(numbers[stored[following - 1]]) if following else None
        below = int(numbers[stored[following]]) if following < len(stored) else None
        in_order = [one for one in (above, *numbers[group].tolist(), below) if one is not None]
        if in_order == sorted(in_order):
            continue
        first = free.first_between(time_ns, len(group), above, below)
        if first is not None:
            numbers[group] = np.arange(first, first + len(group))
