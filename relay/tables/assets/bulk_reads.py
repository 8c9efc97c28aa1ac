"""Reads what an overview needs of many markets at once. Reading each by itself would take ten times as long."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.settlements import SETTLEMENT_REACH_NS, Settlements
from relay.tables.assets.states import CONTRACT_VALUES, Readings, StateSampler, float_column, settlement_arrays
from relay.tables.assets.stored_markets import batches
from relay.tables.port import LAST_ROWS_NS_MAX, SETTLEMENTS_NS_MAX
from relay.tables.read.quote_joins import ProvedTime
from relay.tables.read.rows_before import Times
from relay.tables.rows.tickers import rows_by_ticker

__all__ = ["PreparedSampler", "read_bars_by_ticker", "read_last_tickers", "read_settlements"]

_FIRST_LOOK_BACK_NS = 10 * SECOND_NS
_TIMES = ("time_ns", "received_ns")


class PreparedSampler(StateSampler):
    """Samples one time from rows that have been read already, and reads only what those lack.

    Args:
        ticker: the derivative ticker of that time, with its age.
    """

    def __init__(
        self,
        reads: AssetReads,
        market: AssetMarket,
        time_ns: int,
        ticker: Mapping[str, float] | None,
        settlements: Settlements | None,
    ) -> None:
        super().__init__(reads.of(market), market, "exchange")
        self._time_ns = time_ns
        self._ticker = ticker
        self._settlements = settlements

    def last_rows(self, kind: Kind, names: Sequence[str], times: Times) -> Readings:
        if kind is DERIVATIVE and self._ticker is not None and (times == self._time_ns).all():
            return {name: np.full(len(times), self._ticker[name]) for name in (*names, "age_ns")}
        return super().last_rows(kind, names, times)

    def settlements(self, within: Range) -> Settlements | None:
        return self._settlements or super().settlements(within)


def read_last_tickers(reads: AssetReads, markets: Sequence[AssetMarket], time_ns: int) -> dict[str, dict[str, float]]:
    """Return the derivative tickers at a time, of the markets whose last row is recent and needs no estimated clock."""
    found = {}
    waiting = {market.ticker: market for market in markets if DERIVATIVE.name in market.series}
    names = ("ticker", DERIVATIVE.storage.number, *_TIMES, *CONTRACT_VALUES)
    for look_back_ns in (_FIRST_LOOK_BACK_NS, LAST_ROWS_NS_MAX):
        within = Range(max(0, time_ns + 1 - look_back_ns), time_ns + 1)
        read = partial(reads.tables.read_last_rows_of, DERIVATIVE, within=within, names=names)
        for rows in _read_in_batches(read, list(waiting)):
            values = np.stack([float_column(rows, name) for name in CONTRACT_VALUES], axis=1).tolist()
            heads = zip(*(rows[name].to_pylist() for name in ("ticker", *_TIMES)), strict=True)
            for (ticker, row_ns, received_ns), own in zip(heads, values, strict=True):
                market = waiting.pop(ticker)
                is_estimated = row_ns == received_ns and not market.series.keys().isdisjoint((TICK.name, BOOK.name))
                proved_ns = ProvedTime(market.series[DERIVATIVE.name].covered).end_after(np.array([row_ns]))[0]
                if time_ns < proved_ns and not is_estimated:
                    found[ticker] = dict(zip(CONTRACT_VALUES, own, strict=True)) | {"age_ns": time_ns - row_ns}
    return found


def read_settlements(reads: AssetReads, markets: Sequence[AssetMarket], within: Range) -> dict[str, Settlements]:
    """Return the settlements that the times of a range need, of the markets that have any."""
    funded = {market.ticker: market.series[FUNDING.name] for market in markets if FUNDING.name in market.series}
    start_ns = max(
        within.start_ns - SETTLEMENT_REACH_NS, min((one.span.start_ns for one in funded.values()), default=0)
    )
    end_ns = min(within.end_ns, max((one.span.end_ns for one in funded.values()), default=0))
    parts: dict[str, list[tuple[np.ndarray, ...]]] = {}
    for from_ns in range(start_ns, end_ns, SETTLEMENTS_NS_MAX):
        span = Range(from_ns, min(end_ns, from_ns + SETTLEMENTS_NS_MAX))
        for rows in _read_in_batches(partial(reads.tables.read_settlements_of, within=span), list(funded)):
            arrays = settlement_arrays(rows)
            for ticker, own in rows_by_ticker(rows):
                parts.setdefault(ticker, []).append(tuple(array[own] for array in arrays))
    by_ticker = {market.ticker: market for market in markets}
    found = {}
    for ticker, own_parts in parts.items():
        times, rates, seconds, is_special = map(np.concatenate, zip(*own_parts, strict=True))
        found[ticker] = Settlements(times, rates, seconds, is_special, by_ticker[ticker].funded)
    return found


def read_bars_by_ticker(
    reads: AssetReads, tickers: Sequence[str], period_seconds: int, within: Range
) -> dict[str, Readings]:
    """Return the start in nanoseconds, the prices and the volumes of each market's finished bars."""
    found: dict[str, Readings] = {}
    read = partial(reads.tables.read_bars_of, period_seconds=period_seconds, within=within)
    for rows in _read_in_batches(read, tickers):
        finished = rows.filter(rows["is_final"].to_numpy() & ~rows["incomplete"].to_numpy())
        columns = {name: float_column(finished, name) for name in ("low", "high", "close", "volume", "quote_volume")}
        is_stated = pc.and_(pc.equal(finished["source"], "EXCHANGE"), finished["imported_from"].is_null())
        columns["is_stated"] = is_stated.to_numpy()
        columns["start_ns"] = finished["start"].cast(pa.int64()).to_numpy() * 1_000
        found |= {ticker: {name: one[own] for name, one in columns.items()} for ticker, own in rows_by_ticker(finished)}
    return found


def _read_in_batches(read: Callable[[Sequence[str]], pa.Table], tickers: Sequence[str]) -> Iterator[pa.Table]:
    """Yield nothing if the reader process is too old for the read."""
    try:
        yield from map(read, batches(tickers))
    except PeerError as error:
        if error.code != ErrorCode.NOT_IMPLEMENTED:
            raise
