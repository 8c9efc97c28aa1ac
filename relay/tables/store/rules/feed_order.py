"""Finds the timestamps at which a feed's trades and those of a file or a fetch are out of order (decision 0081).

The sink cannot place a trade among the other source's, because the feed's numbers are its evidence.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.registry import TICK
from relay.tables.read.matching import is_of_second_source, unambiguous_content_keys
from relay.tables.store.rules.taken_numbers import with_feed_numbers

__all__ = ["unordered_feed_times"]


class _Trade(NamedTuple):
    """A trade with its number in the table, and the one that its feed has given it."""

    number: int
    feed_number: int
    content: str
    is_of_feed: bool


def unordered_feed_times(delivered: pa.Table, written: pa.Table, stored: pa.Table) -> list[int]:
    """Return the timestamps at which the table will not have the order in which an attempt has delivered its trades.

    Args:
        delivered: one ticker's trades in a micro-batch, with the copies.
        written: those that are no copies, with the numbers under which they are stored.
        stored: the stored trades near them.
    """
    stored_ns = stored["time_ns"].to_numpy()
    is_second = is_of_second_source(stored)
    of_feeds_ns = np.append(stored_ns[~is_second], written["time_ns"].to_numpy())
    shared_ns = np.intersect1d(np.intersect1d(stored_ns[is_second], of_feeds_ns), delivered["time_ns"].to_numpy())
    if not len(shared_ns):
        return []
    numbers = np.union1d(stored["trade_number"].to_numpy(), written["trade_number"].to_numpy())
    runs = dict(zip(numbers.tolist(), (numbers - np.arange(len(numbers))).tolist(), strict=True))
    offered = _by_time(delivered, shared_ns, is_of_feed=True)
    new = _by_time(written, shared_ns, is_of_feed=True)
    old = _by_time(stored, shared_ns, is_of_feed=~is_second)
    stored_runs = [runs[number] for number in stored["trade_number"].to_pylist()]
    last_ns = dict(sorted(zip(stored_runs, stored_ns.tolist(), strict=True)))
    delivered_numbers = set(delivered["trade_number"].to_pylist())
    found = []
    for time_ns in shared_ns.tolist():
        table = sorted({trade.number: trade for trade in (*new[time_ns], *old[time_ns])}.values())
        added = {trade.feed_number for trade in new[time_ns]} - {trade.feed_number for trade in old[time_ns]}
        # An earlier micro-batch may have stored the trades just before these.
        known = [*offered[time_ns], *(trade for trade in old[time_ns] if trade.is_of_feed)]
        for sequence in _consecutive(known):
            first = sequence[0]
            may_follow_copies = first.feed_number in added and first.feed_number - 1 not in delivered_numbers
            unseen = _unseen(sequence, table)
            # An earlier micro-batch may have dropped the feed's copy of an unseen trade, which would then belong first.
            is_unknown = may_follow_copies and any(trade.number > _number_of(first, table) for trade in unseen)
            if any(trade.feed_number in added for trade in sequence):
                # A source that goes on has left the other's trade out, so neither has both.
                is_whole = {first.feed_number - 1, sequence[-1].feed_number + 1} <= delivered_numbers
                is_unknown |= any(is_whole or last_ns[runs[trade.number]] > time_ns for trade in unseen)
            if is_unknown or not _has_order(sequence, table, runs):
                found.append(time_ns)
                break
    return found


def _by_time(rows: pa.Table, times_ns: Any, *, is_of_feed: Any) -> defaultdict[int, list[_Trade]]:
    is_wanted = np.isin(rows["time_ns"].to_numpy(), times_ns)
    wanted = rows.filter(is_wanted)
    columns = (
        wanted["trade_number"].to_pylist(),
        with_feed_numbers(wanted, TICK)["trade_number"].to_pylist(),
        pc.coalesce(wanted["exchange_trade_id"].cast(pa.string()), unambiguous_content_keys(TICK, wanted)).to_pylist(),
        np.broadcast_to(is_of_feed, len(rows))[is_wanted].tolist(),
    )
    found = defaultdict[int, list[_Trade]](list)
    for time_ns, trade in zip(wanted["time_ns"].to_pylist(), map(_Trade, *columns, strict=True), strict=True):
        found[time_ns].append(trade)
    return found


def _consecutive(trades: Iterable[_Trade]) -> list[list[_Trade]]:
    """Return the sequences of trades that a feed has numbered consecutively, without repeats."""
    distinct = {(trade.feed_number, trade.content): trade for trade in trades}
    sequences: list[list[_Trade]] = []
    for (number, _), trade in sorted(distinct.items()):
        if not sequences or number != sequences[-1][-1].feed_number + 1:
            sequences.append([])
        sequences[-1].append(trade)
    return sequences


def _has_order(sequence: Sequence[_Trade], table: Sequence[_Trade], runs: dict[int, int]) -> bool:
    """Return whether the table has a sequence's trades in ascending runs. Any of several alike trades will do."""
    unused = defaultdict[str, list[int]](list)
    for trade in table:
        unused[trade.content].append(runs[trade.number])
    reached = runs[table[0].number]
    for trade in sequence:
        if alike := unused[trade.content]:
            later = [run for run in alike if run >= reached]
            if not later:
                return False
            reached = later[0]
            alike.remove(reached)
    return True


def _unseen(sequence: Sequence[_Trade], table: Sequence[_Trade]) -> list[_Trade]:
    """Return the other source's trades that a sequence lacks."""
    contents = {trade.content for trade in sequence}
    return [trade for trade in table if not trade.is_of_feed and trade.content not in contents]


def _number_of(added: _Trade, table: Sequence[_Trade]) -> int:
    return min(trade.number for trade in table if trade.feed_number == added.feed_number)
