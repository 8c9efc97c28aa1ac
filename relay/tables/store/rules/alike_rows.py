"""Finds a feed's copies of rows that have no id, by counting them (decision 0020).

Two liquidations, or two trades without an id, can be alike in time and values. The table then needs as many of them as
any one attempt has delivered. Attempts number such rows far apart, which shows whose each row is.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS, TIME_STEP_NS
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import is_local, time_steps_ns
from relay.model.ranges import Range
from relay.tables.read.matching import lacks_id, unambiguous_content_keys
from relay.tables.store.rules.met_copies import instant_groups
from relay.tables.store.rules.overlapping_runs import indices_by_ticker, interrupted_tickers
from relay.tables.store.rules.taken_numbers import with_feed_numbers
from relay.tables.store.table_version import TableVersion

__all__ = ["DISORDER_ROWS", "counted_content_keys", "surplus_mask"]

DISORDER_ROWS = 500
"""How many rows of other timestamps one attempt may number between two rows of a timestamp."""


def surplus_mask(rows: pa.Table, kind: Kind, table: TableVersion, *, before_ns: int, is_earlier: Any) -> Any:
    """Return which rows have no id, and are not needed because enough alike ones are stored or offered.

    Args:
        before_ns: rows before this time are looked up even if they continue their run, because a file may have them.
        is_earlier: which rows an earlier micro-batch has dropped.
    """
    is_surplus = np.zeros(len(rows), bool)
    if kind.has_state or kind.no_feed or (kind is TICK and not rows["exchange_trade_id"].null_count):
        return is_surplus
    number = kind.storage.number
    is_counted = lacks_id(kind, rows) & is_local(rows[number].to_numpy())
    if not is_counted.any():
        return is_surplus
    late = pc.unique(rows["ticker"].filter(is_counted & (rows["time_ns"].to_numpy() < before_ns))).to_pylist()
    tickers = [*late, *interrupted_tickers(rows, number, table.highest, table.contested)]
    places = np.flatnonzero(is_counted & pc.is_in(rows["ticker"], pa.array(tickers, pa.string())).to_numpy())
    if not len(places):
        return is_surplus
    offered = rows.take(places)
    own_places = indices_by_ticker(offered)
    times = pc.min_max(offered["time_ns"]).as_py()
    near = Range(max(0, times["min"] - RECEIPT_LAG_NS), times["max"] + RECEIPT_LAG_NS)
    stored = table.snapshot().read_many(list(own_places), near)
    stored_places = indices_by_ticker(stored)
    alike = _AlikeRows(kind, stored, offered, is_earlier[places])
    for ticker, own in own_places.items():
        is_surplus[places[own]] = alike.surplus_mask(stored_places.get(ticker, own[:0]), own)
    return is_surplus


def counted_content_keys(kind: Kind, stored: pa.Table) -> pa.Array:
    """Return the keys by which stored rows are counted. ``late_rows`` matches the files with rounded times."""
    keys = unambiguous_content_keys(kind, stored)
    if kind is not TICK or stored["imported_from"].null_count == len(stored):
        return keys
    is_rounded = (time_steps_ns(stored) > TIME_STEP_NS) & stored["imported_from"].is_valid().to_numpy()
    return pc.if_else(is_rounded, None, keys)


class _AlikeRows:
    """The stored rows and then the offered ones, with the numbers that their feeds have given them."""

    def __init__(self, kind: Kind, stored: pa.Table, offered: pa.Table, is_earlier: Any) -> None:
        sides = stored, offered
        self._stored_count = len(stored)
        self._is_earlier = np.append(np.zeros(len(stored), bool), is_earlier)
        contents = pa.concat_arrays([counted_content_keys(kind, stored), unambiguous_content_keys(kind, offered)])
        self._contents = contents.dictionary_encode().indices.fill_null(-1).to_numpy()
        number = kind.storage.number
        self._numbers = np.concatenate([with_feed_numbers(side, kind)[number].to_numpy() for side in sides])
        self._stored_numbers = stored[number].to_numpy()
        self._times_ns = np.concatenate([side["time_ns"].to_numpy() for side in sides])
        self._is_imported = np.concatenate([side["imported_from"].is_valid().to_numpy() for side in sides])
        self._is_fetched = np.concatenate([side["fetched_from"].is_valid().to_numpy() for side in sides])

    def surplus_mask(self, stored: Any, offered: Any) -> Any:
        """Return which of one ticker's offered rows are copies. Both arguments are indexes into their side."""
        offered = offered + self._stored_count
        own = np.append(stored, offered)
        _, inverse, counts = np.unique(self._contents[own], return_inverse=True, return_counts=True)
        has_twin = (counts[inverse] > 1) & (self._contents[own] >= 0)
        if not has_twin.any():
            return np.zeros(len(offered), bool)
        of_feeds = np.append(self._numbered_by_feeds(stored, offered), offered)
        labels = instant_groups(self._numbers[of_feeds], self._times_ns[of_feeds], gap=DISORDER_ROWS)
        attempt_of = dict(zip(of_feeds.tolist(), labels.tolist(), strict=True))
        groups = defaultdict[int, list[int]](list)
        for index in own[has_twin].tolist():
            groups[self._contents[index]].append(index)
        surplus: list[int] = []
        for alike in groups.values():
            if alike[-1] >= self._stored_count:
                surplus += self._surplus(alike, attempt_of)
        return np.isin(offered, surplus)

    def _numbered_by_feeds(self, stored: Any, offered: Any) -> Any:
        """Return the stored rows that a feed has numbered.

        Those of a feed's own pages count as fetched. They lie in a run with its other rows, or the offered ones
        continue their run.
        """
        stored = stored[~self._is_imported[stored]]
        numbers = self._numbers[stored]
        distinct, inverse = np.unique(self._stored_numbers[stored], return_inverse=True)
        runs = (distinct - np.arange(len(distinct)))[inverse]
        live_numbers = self._numbers[offered[~self._is_fetched[offered]]]
        is_continued = np.isin(numbers + 1, np.setdiff1d(self._numbers[offered], numbers))
        is_continued &= ~np.isin(numbers, live_numbers)
        return stored[np.isin(runs, runs[~self._is_fetched[stored] | is_continued])]

    def _surplus(self, alike: Sequence[int], attempt_of: Mapping[int, int]) -> list[int]:
        """Return the copies among alike rows. As for other rows, the attempt with the higher numbers is preferred."""
        attempts = defaultdict[int, list[int]](list)
        for index in filter(attempt_of.__contains__, alike):
            attempts[attempt_of[index]].append(index)
        count = sum(index < self._stored_count for index in alike)
        surplus = []
        for _, attempt in sorted(attempts.items(), reverse=True):
            delivered = set(self._numbers[attempt].tolist())
            stored = {self._numbers[index] for index in attempt if index < self._stored_count}
            dropped = {self._numbers[index] for index in attempt if self._is_earlier[index]} - stored
            preferred = [*sorted(delivered - stored - dropped), *sorted(dropped)]
            kept = set(preferred[: max(0, len(delivered) - count)])
            count += len(kept)
            # A repeat of a stored or a kept number is left to the rule for numbers.
            kept |= stored
            surplus += [index for index in attempt if self._numbers[index] not in kept]
        return surplus
