"""Numbers the new trades of a market whose ids have restarted, so that they fit the stored ones (decision 0073)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from relay.model.evidence import LOCAL_NUMBERS, REACH_NS
from relay.model.id_series import SERIES_STEP, series_base_between
from relay.model.kinds.tick.matching import has_exchange_ids
from relay.model.ranges import Range
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["neighbor_trades", "renumber_to_stored_series"]

_Trade = tuple[int, int]


def renumber_to_stored_series(records: Sequence[PastRows], stored: SeriesSnapshot) -> int | None:
    """Renumber an attempt's records in place, and clip their spans if trades of an earlier listing are stored.

    Returns:
        The offset added to the ids. None if the trades belong to a series before the first stored one, for which no
        numbers are left.
    """
    ticker = records[0].ticker
    listed_ns = max(record.listed_at for record in records)
    if listed_ns and stored.having_rows([(ticker, Range(0, listed_ns))]):
        for record in records:
            _clip_spans(record, listed_ns)
    trade = next(filter(None, map(_first_trade, records)), None)
    if trade is None or trade[0] >= SERIES_STEP:
        return 0
    before, after = neighbor_trades(stored, ticker, trade[1])
    base = series_base_between(trade, before, after)
    if base:
        for record in records:
            _renumber(record, base)
    return base


def _first_trade(record: PastRows) -> _Trade | None:
    if record.taker_buys:
        return record.first_number, int(np.frombuffer(record.times, "<i8", count=1)[0])
    return next(((span.last_number, span.start) for span in record.spans if span.HasField("last_number")), None)


def neighbor_trades(stored: SeriesSnapshot, ticker: str, time_ns: int) -> tuple[_Trade | None, _Trade | None]:
    """Return the number and time of the last stored trade with an id up to a time, and of the first one after it.

    Local and generated numbers say nothing about the exchange's ids, so the search goes on behind them.
    """
    rows = stored.neighbors(ticker, Range(time_ns + 1, time_ns + 1))
    has_id = has_exchange_ids(rows["trade_number"].to_numpy())
    trades = [(row["trade_number"], row["time_ns"]) for row in rows.filter(has_id).to_pylist()]
    if not has_id.all():
        around = Range(max(0, time_ns - REACH_NS), time_ns + REACH_NS)
        for run in stored.summarized_runs(ticker, around).get(ticker, ()):
            if run.first not in LOCAL_NUMBERS:
                trades += [(run.first, run.first_ns), (run.last, run.last_ns)]
    before = max((one for one in trades if one[1] <= time_ns), key=_time_sort_key, default=None)
    after = min((one for one in trades if one[1] > time_ns), key=_time_sort_key, default=None)
    return before, after


def _time_sort_key(trade: _Trade) -> _Trade:
    return trade[1], trade[0]


def _clip_spans(record: PastRows, start_ns: int) -> None:
    """Clip a record's spans to start at ``start_ns``: the exchange no longer serves the market's earlier trades."""
    for span in list(record.spans):
        if span.end <= start_ns:
            record.spans.remove(span)
        else:
            span.start = max(span.start, start_ns)


def _renumber(record: PastRows, base: int) -> None:
    if record.taker_buys:
        record.first_number += base
    for span in record.spans:
        if span.HasField("first_number"):
            span.first_number += base
        if span.HasField("last_number"):
            span.last_number += base
