"""Flows that verify stored days, and that read the verdicts which the platform has stored."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

from relay.errors import RelayError
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS, align_up_ns
from relay.model.ranges import Range, intersect
from relay.tables.check_results import CheckResult
from relay.tables.port import StoredSeries, TableReader
from relay.tables.verify.days import batch_markets_by_day, verify_days
from relay.tables.verify.plan import MarketDay, plan_days, unmatched_error
from relay.tables.verify.probable_conventions import decided, stored_peers
from relay.tables.verify.units import DayVolume
from relay.tables.verify.verdicts import VerifiedDay
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.market_flows import read_statistics
from relay_client.stored.flows import history, history_query
from relay_client.stored.inventory import read_series
from relay_client.stored.result import History
from relay_client.values.statistics import TickerStatistics
from relay_client.values.verification import Verification

__all__ = ["verify"]

_DAY_CANDLES_SECONDS = 900
"""Every exchange has candles of this period, and a day of them is one request."""
_DAY_CANDLES_NS = DAY_NS + 2 * HOUR_NS


def verify(
    context: ClientContext, patterns: Sequence[str], span: Range, *, fetch: bool, timeout_s: float | None
) -> Flow[Verification]:
    """Verify each day of a range in which a ticker has rows.

    A ticker or pattern whose rows all lie outside the range gets the verdict ``unchecked``.

    Raises:
        PeerError: UNKNOWN_SYMBOL; a pattern matches nothing that is stored.
    """
    days: dict[tuple[Range, str], MarketDay] = {}
    traded: dict[str, StoredSeries] = {}
    found = []
    for pattern in patterns:
        stored = yield from read_series(context, pattern, timeout_s=timeout_s)
        if not stored:
            raise unmatched_error(pattern)
        traded |= {one.ticker: one for one in stored if one.kind == TICK.name}
        plan = partial(plan_days, stored=stored, span=span, now_ns=time.time_ns())
        planned = yield from context.read(plan, timeout_s=timeout_s)
        days |= {(one.span, one.ticker): one for one in planned}
        if not planned:
            found.append(VerifiedDay(pattern, TICK.name, span, 0, None, (CheckResult.skipped("files", "no rows"),)))
    fetcher = _WitnessFetcher(context, timeout_s)
    if fetch:
        for series in traded.values():
            yield from fetcher.fetch(series, span)
    # One step for each batch, so that an asynchronous caller can cancel in between.
    for batch in batch_markets_by_day([days[key] for key in sorted(days)]):
        found += yield from context.read(partial(_verify_batch, batch=batch, fetcher=fetcher), timeout_s=timeout_s)
    peers = yield from context.read(partial(stored_peers, days=found), timeout_s=timeout_s)
    verification = Verification(sorted(decided(found, peers), key=lambda one: (one.ticker, one.span)))
    verification.warnings = tuple(fetcher.warnings)
    return verification


def _verify_batch(tables: TableReader, *, batch: Sequence[MarketDay], fetcher: _WitnessFetcher) -> list[VerifiedDay]:
    """Verify a batch, and add the stored results for raw messages and daily files, which only the server checks."""
    days = verify_days(tables, batch, fetcher.volumes)
    try:
        rows = tables.read_verdicts(batch[0].ticker if len(batch) == 1 else "*", within=batch[0].span)
    except RelayError as error:
        fetcher.warnings.append(f"stored verdicts: {error}")
        return days
    stored = {(one.ticker, one.kind, one.span): one for one in map(VerifiedDay.of_row, rows.to_pylist())}
    return [one.recalling(stored.get((one.ticker, one.kind, one.span))) for one in days]


class _WitnessFetcher:
    """Fetches the candles and 24 h volumes that trades are compared with. A failure only gives a warning."""

    def __init__(self, context: ClientContext, timeout_s: float | None) -> None:
        self._context = context
        self._timeout_s = timeout_s
        self._statistics: dict[str, dict[str, TickerStatistics]] = {}
        self.volumes: dict[str, DayVolume] = {}
        self.warnings: list[str] = []

    def fetch(self, trades: StoredSeries, span: Range) -> Flow[None]:
        """Fetch the candles for the part of ``span`` that has stored trades, and the 24 h volume if it is recent."""
        for both in intersect(span, [trades.span]):
            try:
                if align_up_ns(both.start_ns, 60) < both.end_ns:
                    yield from self._fetch_candles(trades.ticker, both, 60)
                if both.end_ns > time.time_ns() - 2 * DAY_NS:
                    yield from self._fetch_day_volume(trades.ticker)
            except RelayError as error:
                self.warnings.append(f"witnesses of {trades.ticker}: {error}")

    def _fetch_day_volume(self, ticker: str) -> Flow[None]:
        exchange = ticker.rpartition(".")[2]
        if exchange not in self._statistics:
            # Set before the request, so that an exchange that fails is not asked again for each ticker.
            self._statistics[exchange] = {}
            rows = yield from read_statistics(self._context, exchange, timeout_s=self._timeout_s, contracts=True)
            self._statistics[exchange] = {row.ticker: row for row in rows}
        if (row := self._statistics[exchange].get(ticker)) is None:
            return
        end_ns = int(row.time.timestamp()) * SECOND_NS
        candles = yield from self._fetch_candles(ticker, Range(end_ns - _DAY_CANDLES_NS, end_ns), _DAY_CANDLES_SECONDS)
        if not candles.warning:
            self.volumes[ticker] = DayVolume(end_ns, row.volume, row.quote_volume, candles.to_arrow())

    def _fetch_candles(self, ticker: str, span: Range, period: int) -> Flow[History]:
        query = history_query(
            self._context, ticker, start=span.start_ns, end=span.end_ns, last=None, period=period, limit=None, unit="ns"
        )
        candles = yield from history(self._context, query, timeout_s=self._timeout_s, on_progress=None)
        if candles.warning:
            self.warnings.append(f"candles of {ticker}: {candles.warning}")
        return candles
