"""Fits fetched trades into what is stored of a market whose ids have started again (decision 0073)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from relay.model.id_series import SERIES_STEP, series_base_between
from relay.model.ranges import Range
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["fit_to_stored"]

_Trade = tuple[int, int]


def fit_to_stored(records: Sequence[PastRows], stored: SeriesSnapshot) -> int | None:
    """Give an attempt's records the numbers of their series, and drop the claims that stored trades refute.

    Returns:
        What was added to the ids. None if the trades belong to a series before the first stored one, for which no
        numbers are left.
    """
    ticker = records[0].ticker
    listed_ns = max(record.listed_at for record in records)
    if listed_ns and stored.having_rows([(ticker, Range(0, listed_ns))]):
        for record in records:
            _claim_from(record, listed_ns)
    trade = next(filter(None, map(_first_trade, records)), None)
    if trade is None or trade[0] >= SERIES_STEP:
        return 0
    base = series_base_between(trade, *_neighbors(stored, ticker, trade[1]))
    if base:
        for record in records:
            _renumber(record, base)
    return base


def _first_trade(record: PastRows) -> _Trade | None:
    if record.taker_buys:
        return record.first_number, int(np.frombuffer(record.times, "<i8", count=1)[0])
    return next(((span.last_number, span.start) for span in record.spans if span.HasField("last_number")), None)


def _neighbors(stored: SeriesSnapshot, ticker: str, time_ns: int) -> tuple[_Trade | None, _Trade | None]:
    rows: pa.Table = stored.neighbors(ticker, Range(time_ns + 1, time_ns + 1))
    trades = [(row["trade_number"], row["time_ns"]) for row in rows.to_pylist() if row["trade_number"] >= 0]
    before = max((one for one in trades if one[1] <= time_ns), key=_by_time, default=None)
    after = min((one for one in trades if one[1] > time_ns), key=_by_time, default=None)
    return before, after


def _by_time(trade: _Trade) -> _Trade:
    return trade[1], trade[0]


def _claim_from(record: PastRows, start_ns: int) -> None:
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
