"""Checks of an exchange's REST side: clock, candles, the start of history, statistics, and a minute from trades."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

from ingestors.clock import Clock
from ingestors.doctor.findings import REPORT, FindingStatus, ok, unknown, warning, wrong
from ingestors.doctor.minute import compare_candle_with_trades
from ingestors.engine.outcomes import ExchangeError, OutcomeKind
from ingestors.engine.values import FetchedBar, Listing, Trade
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.past.files.source import FileSource
from ingestors.exchanges.past.port import PastTask
from ingestors.exchanges.past.trades import PastSide
from ingestors.exchanges.trade_paging import LiveFiller
from ingestors.fetch.engine.rows import BucketedRows, assign_rows_to_buckets
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from ingestors.fetch.statistics import fetch_statistics
from relay.model.candles.conventions import conventions_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import KINDS
from relay.model.periods import MINUTE_NS, SECOND_NS, align_down_ns
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay.model.sources import API
from relay.model.times import format_ns
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["HistoryChecks", "check_clock_offset"]

_BEFORE_ALL_NS = 1_262_304_000 * SECOND_NS
"""2010, before any market was listed."""
_CLOCK_OFF_MAX_NS = 2 * SECOND_NS
_ROWS = 60
_PAST_ROWS = 48
_PAGES_MAX = 20
_PAGE_ROWS = 1_000


def check_clock_offset(before_ns: int, server_ns: int, after_ns: int) -> FindingStatus:
    """Judge the local clock, given that the exchange read its own between two local times, maybe in whole seconds."""
    ahead_ns = before_ns - server_ns - SECOND_NS
    behind_ns = server_ns - after_ns
    if max(ahead_ns, behind_ns) <= _CLOCK_OFF_MAX_NS:
        return ok(f"the exchange's time arrived {(after_ns - server_ns) / SECOND_NS:.2f} s old by the local clock")
    off = f"{max(ahead_ns, behind_ns) / SECOND_NS:.0f} s {'ahead of' if ahead_ns > 0 else 'behind'}"
    return wrong(f"the local clock is at least {off} the exchange's", "synchronise it by NTP")


class HistoryChecks:
    """The checks of one market; ``now_ns`` is the exchange's time, so that a wrong local clock fails only its check."""

    def __init__(self, exchange: Exchange, listing: Listing, *, now_ns: int, clock: Clock) -> None:
        self._exchange = exchange
        self._adapter = exchange.adapter
        self._listing = listing
        self._now_ns = now_ns
        self._clock = clock
        self._periods = exchange.adapter.capabilities.native_periods
        self._period = min((one for one in self._periods if one >= 60), default=60)
        self._bars: dict[int, FetchedBar] = {}

    async def bars(self) -> FindingStatus:
        """Check one page of the newest candles, and the age of the last one."""
        if not self._periods:
            return ok("the exchange has no candles; bars are built from trades")
        placed = await self._fetch_bar_page(self._period, self._now_ns + self._period * SECOND_NS)
        self._bars = placed.bars
        if problems := [*placed.bad.values(), *placed.unplaced]:
            return wrong(f"{len(problems)} candles cannot be stored: {problems[0]}")
        if not placed.bars:
            return wrong(f"expected recent candles of {self._listing.ticker}, got none")
        age_seconds = max(0, (self._now_ns - max(placed.bars)) // SECOND_NS - self._period)
        text = f"{len(placed.bars)} candles of {self._period} s; the newest ended {age_seconds} s ago"
        if placed.off_grid or placed.doubled:
            return warning(f"{text}; {placed.off_grid} are off the grid, {placed.doubled} repeated", REPORT)
        if age_seconds > self._exchange.settling.bars_seconds:
            return warning(text, "the exchange's candles are late; if that lasts, raise ingestor.bar_settling_seconds")
        return ok(text)

    async def past(self, kind: Kind, perpetual: Listing) -> FindingStatus:
        """Check that the sources of a kind's history return recent rows."""
        records: list[PastRows] = []

        async def keep(record: PastRows) -> None:
            records.append(record)

        task = PastTask(self._exchange, perpetual, lambda call: call(), keep)
        within = Range(self._now_ns - _PAST_ROWS * kind.row_seconds * SECOND_NS, self._now_ns)
        for source in self._exchange.sources[kind.name]:
            plan = await source.plan(task, [within])
            await plan.run()
        rows: list[Any] = [kind.message.FromString(one) for record in records for one in record.messages]
        if not rows:
            return wrong(f"expected rows of {perpetual.ticker} since {format_ns(within.start_ns)}, got none")
        newest_ns = max(row.timestamp for row in rows)
        return ok(f"{len(rows)} rows of {perpetual.ticker}; the newest is of {format_ns(newest_ns)}")

    def archives(self, perpetual: Listing | None) -> Iterator[tuple[str, Callable[[], Awaitable[FindingStatus]]]]:
        """Yield a named check for each kind of each archive that is switched on. None downloads a file."""
        for kind, sources in self._exchange.sources.items():
            listing = perpetual if KINDS[kind].of_contracts else self._listing
            if listing is None:
                continue
            for source in sources:
                if isinstance(source, FileSource):
                    yield f"{kind} archive", partial(self._check_archive_files, source, listing)
                elif isinstance(source, PastSide) and (source.archive or source.source != API):
                    yield f"{kind} archive", partial(self._check_trade_archive, source)

    async def _check_archive_files(self, source: FileSource, listing: Listing) -> FindingStatus:
        task = PastTask(self._exchange, listing, _call_without_retry, _discard)
        return ok(f"{await source.check(task, now_ns=self._now_ns)} is there")

    async def _check_trade_archive(self, side: PastSide) -> FindingStatus:
        if side.archive is not None:
            return ok(f"{await side.archive.check(self._listing, now_ns=self._now_ns)} is there")
        if (number := await side.trades.newest(self._listing)) is None:
            return wrong(f"expected trades of {self._listing.ticker}, got none")
        return ok(f"it has the trades of {self._listing.ticker} up to number {number}")

    async def oldest(self) -> FindingStatus:
        """Check that the oldest bar is found, and that none precedes it."""
        start_ns = await self._adapter.history_start_ns(
            self._listing, before_ns=_BEFORE_ALL_NS, period_seconds=self._period
        )
        if start_ns is None:
            return unknown("the start of the history was not found", REPORT)
        if self._periods and (earlier := (await self._fetch_bar_page(self._period, start_ns)).bars):
            return wrong(f"history should begin at {format_ns(start_ns)}, but {len(earlier)} candles lie before that")
        return ok(f"bars of {self._period} s begin at {format_ns(start_ns)}; the range before has none")

    async def periods(self) -> FindingStatus:
        """Check each period once, for an adapter that gets its periods from a library's tables."""
        unusable = []
        # An exchange may omit the seconds without trades, so those periods are asked for a minute that had some.
        ends_ns = (start_ns + self._period * SECOND_NS for start_ns, bar in self._bars.items() if bar.volume)
        traded_until_ns = max((end_ns for end_ns in ends_ns if end_ns <= self._now_ns), default=self._now_ns)
        for period in self._periods:
            try:
                placed = await self._fetch_bar_page(period, traded_until_ns if period < 60 else self._now_ns)
            except ExchangeError as error:
                if error.outcome.kind is not OutcomeKind.BAD_INTERVAL:
                    raise
                unusable.append(f"{period} s is refused")
                continue
            if placed.off_grid or not placed.bars:
                unusable.append(f"{period} s is {'off the UTC grid' if placed.off_grid else 'empty'}")
        if unusable:
            return warning(", ".join(unusable), "none is needed if a shorter period works: bars are built from it")
        return ok(f"all {len(self._periods)} periods answer")

    async def statistics(self) -> FindingStatus:
        """Check the 24 h statistics of all markets."""
        rows, bad_count = await fetch_statistics(self._exchange, _call_without_retry, now_ns=self._clock.wall_ns)
        text = f"{len(rows)} markets, {bad_count} left out"
        if rows and not any(row.ticker == self._listing.ticker and row.last for row in rows):
            return wrong(f"{text}; {self._listing.ticker} has no last price")
        return ok(text)

    async def minute(self, filler: LiveFiller | None) -> FindingStatus:
        """Build a closed minute from REST trades, and compare it with the exchange's candle."""
        if not self._periods:
            return ok("the exchange has no candles to compare with")
        closed = [at for at, bar in self._bars.items() if bar.is_traded and at + 2 * MINUTE_NS <= self._now_ns]
        if self._period != 60 or not closed:
            return unknown("there is no closed candle of a minute with trades")
        span = Range(max(closed), max(closed) + MINUTE_NS)
        candle = self._bars[max(closed)]
        conventions = conventions_of(str(self._listing.ticker))
        wider = Range(span.start_ns - conventions.aggregate_ns, span.end_ns)
        # Only paging by id identifies block trades.
        is_by_time = self._adapter.capabilities.trades_by_time and not conventions.omits_blocks
        blocks = set[str]()
        if filler is None or is_by_time:
            found = await self._trades_by_time(wider)
        else:
            found = await self._trades_by_id(wider, filler, blocks)
        if found is None:
            return unknown(f"the trades of {format_ns(span.start_ns)} are not within {_PAGES_MAX} pages")
        return compare_candle_with_trades(span, candle, found, blocks, conventions)

    async def _fetch_bar_page(self, period: int, until_ns: int) -> BucketedRows:
        end_ns = align_down_ns(until_ns, period)
        rows = min(_ROWS, self._adapter.capabilities.page_rows_max)
        window = Range(end_ns - rows * period * SECOND_NS, end_ns)
        return assign_rows_to_buckets(
            await self._adapter.fetch_bars_page(self._listing, BarsWanted(period, window, rows)), window, period
        )

    async def _trades_by_time(self, span: Range) -> list[Trade] | None:
        trades: list[Trade] = []
        cursor = None
        for _ in range(_PAGES_MAX):
            page = await self._adapter.fetch_trades_page(self._listing, TradesWanted(span.start_ns, cursor))
            trades = [*trades, *page.trades]
            cursor = page.cursor
            if page.is_end or any(one.time_ns >= span.end_ns for one in page.trades):
                return trades
        return None

    async def _trades_by_id(self, span: Range, filler: LiveFiller, blocks: set[str]) -> list[Trade] | None:
        """Fetch a range's trades by paging backwards through ids. Add the ids of block trades to ``blocks``."""
        trades: list[Trade] = []
        last = await filler.newest(self._listing) or 0
        for _ in range(_PAGES_MAX):
            first = max(1, last - _PAGE_ROWS + 1)
            async for page in filler.fill(self._listing, first=first, last=last, after_time_ns=0):
                for one in page:
                    price = from_scaled(one.price, one.price_decimals)
                    amount = from_scaled(one.amount, one.amount_decimals)
                    trades.append(Trade(str(one.number), one.time_ns, price, amount, one.taker_buy))
                    if one.is_block:
                        blocks.add(str(one.number))
            if first == 1 or any(one.time_ns < span.start_ns for one in trades):
                return trades
            last = first - 1
        return None


def _call_without_retry[T](ask: Callable[[], Awaitable[T]], /) -> Awaitable[T]:
    return ask()


async def _discard(_record: PastRows) -> None:
    """Drop a record, because checks store nothing."""
