"""Finds a feed's copies of other rows by content alone, where the numbers of two attempts have met (decision 0020).

A run of consecutive numbers may then mix both attempts, so comparing runs with each other would miss some copies.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK
from relay.tables.read.matching import unambiguous_content_keys
from relay.tables.store.rules.overlapping_runs import RUN_GAP

__all__ = ["MOVE", "copy_mask", "instant_groups"]

MOVE = 2 * 10**14
"""By how much a taken number is lowered. As microseconds, this is six years, so no run of the same time is that low."""
_DISORDER_ROWS = 100
"""How far apart one attempt may number two rows of a timestamp, if the exchange has sent others between them."""


def copy_mask(kind: Kind, stored: pa.Table, offered: pa.Table) -> Any:
    """Return which of a ticker's offered rows are copies.

    Of two offered ones, that with the higher number is kept, as the rule for overlapping runs does.
    """
    keys = _identities(kind, pa.concat_tables([stored, offered]))
    seen = set(keys[: len(stored)])
    is_copy = np.zeros(len(offered), bool)
    for index in np.argsort(-offered[kind.storage.number].to_numpy(), kind="stable").tolist():
        key = keys[len(stored) + index]
        is_copy[index] = key is not None and key in seen
        seen.add(key)
    if kind.has_state:
        # A subscription may begin with the last state of the one before, which is no copy. Only a run's first number is
        # as high as its time of receipt in microseconds.
        numbers = offered[kind.storage.number].to_numpy()
        is_first = ~np.isin(numbers - 1, np.append(stored[kind.storage.number].to_numpy(), numbers))
        is_copy &= ~(is_first & (numbers >= offered["received_ns"].fill_null(0).to_numpy() // 1_000))
    return is_copy


def instant_groups(numbers: Any, times: Any, *, gap: int = 1) -> Any:
    """Return a label for each row, which rows share if they have one timestamp, and numbers at most ``gap`` apart."""
    order = np.lexsort((numbers, times))
    is_first = (np.diff(times[order], prepend=0) != 0) | (np.diff(numbers[order], prepend=0) > gap)
    groups = np.empty(len(order), int)
    groups[order] = np.cumsum(is_first)
    return groups


def _identities(kind: Kind, rows: pa.Table) -> list[str | None]:
    """Return a text for each row's message, or None if none identifies it. An attempt's alike rows are counted."""
    keys: list[str | None] = unambiguous_content_keys(kind, rows).to_pylist()
    numbers = rows[kind.storage.number].to_numpy()
    times = rows["time_ns"].to_numpy()
    received_ns = rows["received_ns"].fill_null(0).to_numpy()
    groups = instant_groups(numbers, times) if kind.has_state else _attempt_groups(numbers, times, received_ns)
    if kind is TICK:
        # Few exchanges give alike trades one id. Those come in one frame, and so have one time of receipt.
        groups = np.where(rows["exchange_trade_id"].is_valid(), received_ns, groups)
    ranks = defaultdict[tuple[int, str], dict[int, int]](dict)
    for index in np.argsort(numbers % MOVE, kind="stable").tolist():
        if (key := keys[index]) is not None:
            alike = ranks[groups[index], key]
            keys[index] = f"{key} {alike.setdefault(numbers[index], len(alike))}"
    return keys


def _attempt_groups(numbers: Any, times: Any, received_ns: Any) -> Any:
    """Return a label for each row, which the rows of one timestamp share if they are taken for one attempt's.

    An attempt numbers its rows in the order in which it receives them. So two rows share a label if they were received
    together, or if all numbers between them were received between them, before or after some were moved.
    """
    order = np.argsort(numbers, kind="stable")
    steps_back = np.diff(received_ns[order], prepend=0) < 0
    gap = 1 if steps_back.any() else RUN_GAP
    stretches = np.empty(len(order), int)
    stretches[order] = np.cumsum(steps_back | (np.diff(numbers[order], prepend=0) > gap))
    labels = instant_groups(numbers, times, gap=_DISORDER_ROWS) * (len(order) + 1) + stretches
    frames: dict[tuple[int, int], int] = {}
    places = {key: index for index, key in enumerate(zip(times.tolist(), numbers.tolist(), strict=True))}
    for (time_ns, number), index in places.items():
        linked = [one for one in _before_move(places, time_ns, number) if received_ns[one] <= received_ns[index]]
        if received_ns[index]:
            linked.append(frames.setdefault((time_ns, received_ns[index]), index))
        for other in linked:
            if labels[other] != labels[index]:
                labels[labels == labels[other]] = labels[index]
    return labels


def _before_move(places: Mapping[tuple[int, int], int], time_ns: int, number: int) -> list[int]:
    """Return the index of the row before this one, if a move has parted the two. ``places`` is by time and number."""
    if (time_ns, number - 1) in places:
        return []
    free = (other for other in (number - MOVE, number + MOVE) if (time_ns, other) not in places)
    return [places[time_ns, other - 1] for other in free if (time_ns, other - 1) in places]
