"""Finds a feed's copies of other rows by content alone, where the numbers of two attempts have met (decision 0020).

A run of consecutive numbers may then mix both attempts, so comparing runs with each other would miss some copies.
Rows without an id are left to ``alike_rows``.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.tables.read.matching import lacks_id, unambiguous_content_keys

__all__ = ["MOVE", "copy_mask", "instant_groups", "message_keys"]

MOVE = 2 * 10**14
"""By how much a taken number is lowered. As microseconds, this is six years, so no run of the same time is that low."""


def copy_mask(kind: Kind, stored: pa.Table, offered: pa.Table) -> Any:
    """Return which of a ticker's offered rows are copies.

    Of two offered ones, that with the higher number is kept, as the rule for overlapping runs does.
    """
    keys = message_keys(kind, pa.concat_tables([stored, offered]))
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


def message_keys(kind: Kind, rows: pa.Table) -> list[str | None]:
    """Return a text for each row's message, or None if none identifies it. An attempt's alike rows are counted."""
    keys: list[str | None] = pc.if_else(lacks_id(kind, rows), None, unambiguous_content_keys(kind, rows)).to_pylist()
    numbers = rows[kind.storage.number].to_numpy()
    times = rows["time_ns"].to_numpy()
    received_ns = rows["received_ns"].fill_null(0).to_numpy()
    # Few exchanges give alike trades one id. Those come in one frame, and so have one time of receipt.
    groups = instant_groups(numbers, times) if kind.has_state else received_ns
    ranks = defaultdict[tuple[int, str], dict[int, int]](dict)
    for index in np.argsort(numbers % MOVE, kind="stable").tolist():
        if (key := keys[index]) is not None:
            alike = ranks[groups[index], key]
            keys[index] = f"{key} {alike.setdefault(numbers[index], len(alike))}"
    return keys
