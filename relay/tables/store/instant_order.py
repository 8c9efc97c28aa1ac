"""Keeps a source's order among the trades of one timestamp, if some of them are stored already (decision 0081).

Reads sort those trades by their numbers. A new run takes its numbers from its time, which does not say whether they
must lie below or above those of the stored trades. A timestamp whose order cannot be kept is marked, and is missing.
"""

from __future__ import annotations

from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.evidence import COUNTED_NUMBERS
from relay.model.kinds.tick.matching import has_exchange_ids, is_local, is_second_of_id
from relay.tables.store.hole_fills import RunNumberAllocator

__all__ = ["has_no_sequence", "numbers_in_source_order", "unordered_times"]

_MOVED_MIN = 10**14
"""Only a number that the sink has moved (decision 0020) lies this far behind its time in microseconds."""


def has_no_sequence(numbers: Any) -> Any:
    """Return which trade numbers are not derived from the exchange's consecutive ids, which would give the order."""
    return ~has_exchange_ids(numbers) & ~is_second_of_id(numbers)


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


def unordered_times(times_ns: Any, numbers: Any, is_new: Any, stored: pa.Table, stored_index: Any) -> list[int]:
    """Return the timestamps whose trades the table will have in another order than a source has.

    Only the order of two different runs counts. Within a run, the order is that of the source which delivered it.
    The arguments are those of :func:`numbers_in_source_order`, with the final numbers of the new trades.
    """
    stored_numbers = stored["trade_number"].to_numpy()
    paired = np.flatnonzero((stored_index >= 0) & ~is_new)
    placed = numbers.copy()
    placed[paired] = stored_numbers[stored_index[paired]]
    is_compared = is_new.copy()
    is_compared[paired] = stored["time_ns"].to_numpy()[stored_index[paired]] == times_ns[paired]
    is_compared &= has_no_sequence(placed)
    compared = np.flatnonzero(is_compared)
    if not len(compared):
        return []
    compared = compared[np.argsort(times_ns[compared], kind="stable")]
    runs = placed[compared] - np.union1d(stored_numbers, placed[is_new]).searchsorted(placed[compared])
    # Moved numbers may be consecutive although they are of two attempts.
    is_moved = (times_ns // 1_000 - placed > _MOVED_MIN) & (placed >= COUNTED_NUMBERS.stop)
    runs = np.where(is_moved[compared], placed[compared], runs)
    is_inverted = (np.diff(runs) < 0) & (np.diff(times_ns[compared]) == 0)
    return list(np.unique(times_ns[compared[1:][is_inverted]]).tolist())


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
