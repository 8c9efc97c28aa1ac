"""Asks an exchange for a bar that has not closed yet, or for a bar as it was at one trade."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from functools import partial

from ingestors.engine.values import BarOrigin, FetchedBar, Listing
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.trade_paging import PastTradeSource
from ingestors.feeds.engine.values import LiveTrade
from ingestors.fetch.engine.plan import divisor_period
from ingestors.fetch.engine.rollup import merge_bars
from ingestors.fetch.engine.rows import assign_rows_to_buckets
from ingestors.fetch.engine.values import BarsWanted
from ingestors.fetch.statistics import RetryingCaller
from relay.errors import PeerError
from relay.model.contracts import AmountUnit
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, format_period
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay.protocol.codes import ErrorCode

__all__ = ["RunningBarFetcher"]

_PAGES_MAX = 20
_TRADES_MAX = 100_000
_STEPS_SECONDS = (86_400, 3_600, 60)


class RunningBarFetcher:
    """Fetches the unfinished bar of one bucket, without storing it."""

    def __init__(self, exchange: Exchange, listing: Listing, bucket: Range, *, ask: RetryingCaller) -> None:
        self._exchange = exchange
        self._listing = listing
        self._bucket = bucket
        self._ask = ask
        self._period_seconds = (bucket.end_ns - bucket.start_ns) // SECOND_NS
        self._native = exchange.adapter.capabilities.native_periods

    async def now(self, now_ns: int) -> FetchedBar | None:
        """Return the exchange's own running candle, or the sum of its shorter ones; None if it has none.

        Raises:
            PeerError: the exchange failed, or has neither such candles nor past trades.
        """
        if (period := divisor_period(self._period_seconds, self._native)) is None:
            return self._merge_parts(await self._fetch_trades_as_bars(self._bucket.start_ns, None))
        # The local clock may be behind the exchange's.
        end_ns = min(self._bucket.end_ns, align_up_ns(now_ns + 5 * SECOND_NS, period))
        candles = await self._fetch_candles(period, Range(self._bucket.start_ns, end_ns))
        return candles[0] if period == self._period_seconds and candles else self._merge_parts(candles)

    async def until(self, number: int) -> FetchedBar | None:
        """Return the bar of the trades up to an id: closed candles up to that trade's minute, and trades from there.

        Raises:
            PeerError: the exchange failed, or lacks some of the trades.
        """
        found = await self._ask(partial(self._fetch_trades_by_id, number, number, 0))
        if not found or not self._bucket.start_ns <= found[0].time_ns < self._bucket.end_ns:
            raise PeerError(f"expected trade {number} in this bar, but it is not", code=ErrorCode.NO_DATA)
        parts = list[FetchedBar]()
        at_ns = self._bucket.start_ns
        for period in (step for step in _STEPS_SECONDS if step in self._native):
            if align_down_ns(at_ns, period) == at_ns < (end_ns := align_down_ns(found[0].time_ns, period)):
                parts = parts + await self._fetch_candles(period, Range(at_ns, end_ns), is_closed=True)
                at_ns = end_ns
        return self._merge_parts([*parts, *await self._fetch_trades_as_bars(at_ns, number)])

    def _merge_parts(self, parts: Sequence[FetchedBar]) -> FetchedBar | None:
        return merge_bars(self._bucket.start_ns, parts) if parts else None

    async def _fetch_candles(self, period: int, within: Range, *, is_closed: bool = False) -> list[FetchedBar]:
        capabilities = self._exchange.adapter.capabilities
        period_ns = period * SECOND_NS
        rows_max = min(capabilities.page_rows_max, capabilities.window_rows_max or capabilities.page_rows_max)
        count = (within.end_ns - within.start_ns) // period_ns
        if count > min(_PAGES_MAX * rows_max, capabilities.history_rows or count):
            text = f"a running bar of {format_period(self._period_seconds)} takes {count} of the exchange's candles"
            raise PeerError(f"{text}; choose a multiple of a longer period", code=ErrorCode.UNSUPPORTED_PERIOD)
        bars: list[FetchedBar] = []
        for start_ns in range(within.start_ns, within.end_ns, rows_max * period_ns):
            window = Range(start_ns, min(start_ns + rows_max * period_ns, within.end_ns))
            fetch = partial(self._exchange.adapter.fetch_bars_page, self._listing, BarsWanted(period, window, rows_max))
            placed = assign_rows_to_buckets(await self._ask(fetch), window, period)
            if problems := [*placed.bad.values(), *placed.unplaced]:
                raise PeerError(f"the exchange sent an invalid candle: {problems[0]}", code=ErrorCode.BAD_ANSWER)
            bars += [placed.bars[start] for start in sorted(placed.bars)]
        is_lagging = capabilities.sends_empty_buckets and bars and bars[-1].start_ns + period_ns < within.end_ns
        if is_closed and is_lagging:
            raise PeerError("the exchange does not show its newest candles yet", code=ErrorCode.NO_PROGRESS)
        return bars

    async def _fetch_trades_as_bars(self, start_ns: int, last: int | None) -> list[FetchedBar]:
        first = await self._ask(partial(self._source.first_at, self._listing, start_ns))
        if first is not None and last is None:
            last = await self._ask(partial(self._source.newest, self._listing))
        if first is None or last is None:
            return []
        if last - first[0] >= _TRADES_MAX:
            text = f"expected at most {_TRADES_MAX:,} trades for a running bar; choose a multiple of a minute"
            raise PeerError(text, code=ErrorCode.TOO_MANY_ROWS)
        trades = await self._ask(partial(self._fetch_trades_by_id, first[0], last, first[1]))
        if len(trades) < last - first[0] + 1:
            raise PeerError("the exchange did not send all trades of the running bar", code=ErrorCode.NO_DATA)
        return [_trade_to_bar(trade, self._listing.unit) for trade in trades if trade.time_ns < self._bucket.end_ns]

    @property
    def _source(self) -> PastTradeSource:
        if self._exchange.past is None:
            text = f"{self._exchange.name} serves no trades from which to make a bar of this period"
            raise PeerError(text, code=ErrorCode.UNSUPPORTED_PERIOD)
        return self._exchange.past.trades

    async def _fetch_trades_by_id(self, first: int, last: int, after_ns: int) -> list[LiveTrade]:
        pages = self._source.fill(self._listing, first=first, last=last, after_time_ns=after_ns)
        return [trade async for page in pages for trade in page]


def _trade_to_bar(trade: LiveTrade, unit: AmountUnit) -> FetchedBar:
    price = from_scaled(trade.price, trade.price_decimals)
    amount = from_scaled(trade.amount, trade.amount_decimals)
    sides = (amount, Decimal(0)) if trade.taker_buy else (Decimal(0), amount)
    quote = unit.quote_amount(amount, price)
    number = str(trade.number)
    return FetchedBar(
        trade.time_ns, price, price, price, price, amount, quote, *sides, 1, BarOrigin.TICKS, number, number
    )
