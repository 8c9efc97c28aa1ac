"""Finds trades that the log lost before the sink read them. The bars job may have read them, and so not notice."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa

from relay.model.intervals import IntervalSet
from spark_jobs.lost_trades import GapNotice, GapStatus, HoleFinder, IdGap
from spark_jobs.runtime.refetch import LostTrades

__all__ = ["IdRun", "LostTradeTracker", "id_runs"]

_SPANS_MAX = 10_000
_HOLES_MAX = 64

IdRun = tuple[str, int, int, int, int]
"""A run of consecutive trade ids: ticker, first id, last id, first time, last time."""


def id_runs(ticks: pa.Table) -> list[IdRun]:
    """Return the runs of consecutive ids among rows of ``market.ticks``, ascending for each ticker."""
    if not len(ticks):
        return []
    tickers = ticks["ticker"].combine_chunks().dictionary_encode()
    codes = tickers.indices.to_numpy()
    numbers = ticks["trade_number"].to_numpy()
    order = np.lexsort((numbers, codes))
    cuts = np.flatnonzero((np.diff(codes[order]) != 0) | (np.diff(numbers[order]) > 1)) + 1
    firsts = order[np.append(0, cuts)]
    lasts = order[np.append(cuts, len(order)) - 1]
    names = tickers.dictionary.take(codes[firsts]).to_numpy(zero_copy_only=False)
    times = ticks["time_ns"].to_numpy()
    columns = (numbers[firsts], numbers[lasts], times[firsts], times[lasts])
    return list(zip(names, *(column.tolist() for column in columns), strict=True))


@dataclass(slots=True)
class _TickerIds:
    finder: HoleFinder = field(default_factory=HoleFinder)
    seen: IntervalSet = field(default_factory=lambda: IntervalSet(spans_max=_SPANS_MAX))
    holes: list[IdGap] = field(default_factory=list)


class LostTradeTracker:
    """Tracks every ticker's trade ids across micro-batches, to find the trades that the log has lost.

    Args:
        newest: by ticker, the id and time of the newest trade that is stored.
    """

    def __init__(self, newest: Mapping[str, tuple[int, int]]) -> None:
        self._tickers: defaultdict[str, _TickerIds] = defaultdict(_TickerIds)
        self._tickers_with_holes: set[str] = set()
        for ticker, (number, time_ns) in newest.items():
            self._tickers[ticker].finder = HoleFinder(number, number, time_ns)

    def process(self, runs: Iterable[IdRun], gaps: pa.Table) -> list[LostTrades]:
        """Process a micro-batch's id runs and ``market.gaps`` rows; return all ranges that are still missing."""
        runs = sorted(runs)
        for ticker, first, last, _, _ in runs:
            self._tickers[ticker].seen.add_span(first, last)
        for row in gaps.sort_by("log_offset").to_pylist():
            state = self._tickers[row["ticker"]]
            ids = (row["first_number"], row["last_number"])
            times = (row["from_ns"], row["to_ns"])
            self._add_holes(
                row["ticker"], state.finder.on_gap(GapNotice(GapStatus(row["state"]), *ids, *times), state.seen)
            )
        for ticker, first, last, first_ns, last_ns in runs:
            state = self._tickers[ticker]
            ends = (first, first_ns), (last, last_ns)
            # Nothing can be missing before a run that continues the checked ids.
            is_next = state.finder.floor is not None and first == state.finder.checked + 1 and first_ns <= last_ns
            for number, time_ns in ends[1:] if is_next else ends:
                if found := state.finder.on_progress(number, time_ns, state.seen):
                    self._add_holes(ticker, found)
        for ticker in self._tickers_with_holes:
            state = self._tickers[ticker]
            state.holes = [one for one in state.holes if not state.finder.is_settled(one.first, one.last, state.seen)]
        self._tickers_with_holes = {ticker for ticker in self._tickers_with_holes if self._tickers[ticker].holes}
        return [(ticker, *hole) for ticker in sorted(self._tickers_with_holes) for hole in self._tickers[ticker].holes]

    def _add_holes(self, ticker: str, found: list[IdGap]) -> None:
        holes = self._tickers[ticker].holes
        for hole in found:
            if not any(one.first <= hole.first and hole.last <= one.last for one in holes):
                holes[:] = [*holes, hole][-_HOLES_MAX:]
                self._tickers_with_holes.add(ticker)
