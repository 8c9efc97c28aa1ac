"""Every way to make bars of trades gives the bars that plain decimal arithmetic gives."""

import random
from decimal import Context, Decimal, localcontext
from itertools import groupby
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pytest

from ingestors.engine.values import Trade
from ingestors.fetch.engine.trade_bars import TradeBarBuilder
from ingestors.fetch.engine.values import ReadCounts
from relay.model.ranges import Range
from relay.model.scaled import decimals_needed, from_scaled, is_storable
from relay.tables.rows.trade_sums import merge_trade_sums, run_starts, sums_to_bar_columns, trade_sums
from spark_jobs.bars.engine.accumulator import Accumulator
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.values import BarTrade
from spark_jobs.bars.stored_bar import bar_of_ticks
from spark_jobs.batch.tick_sums import bucket_sums, quote_volume

MINUTE_NS = 60 * 10**9
START_NS = 1_700_000_040 * 10**9
TICKER = "A/B.BINANCE"
NUMBER = pa.decimal128(38, 18)
EXACT = Context(prec=100)
MARKETS = {
    "ordinary": ((2, 7), (8, 9)),
    "a price of ten decimals": ((10, 2), (0, 7)),
    "products of more than 18 decimals": ((12, 4), (11, 3)),
    "amounts beyond 64 bits": ((14, 3), (1, 18)),
    "a large price": ((0, 13), (6, 5)),
    "products that no table holds": ((0, 12), (0, 12)),
}
"""Of price and amount: the decimals, and the most digits."""


class Bar(NamedTuple):
    open: Decimal
    high: Decimal
    low: Decimal
    close: Decimal
    volume: Decimal
    buy_volume: Decimal
    sell_volume: Decimal
    quote_volume: Decimal | None
    trades: int
    first_trade_id: int
    last_trade_id: int


def made_up_trades():
    """Three minutes of each market in turn, with trades of equal time and on the minutes' borders."""
    chance = random.Random(41)
    trades = []
    for index, (price, amount) in enumerate(MARKETS.values()):
        offsets = [0, MINUTE_NS - 1, MINUTE_NS, MINUTE_NS, *(chance.randrange(3 * MINUTE_NS) for _ in range(40))]
        for offset_ns in sorted(offsets):
            numbers = [from_scaled(chance.randrange(1, 10**digits), decimals) for decimals, digits in (price, amount)]
            time_ns = START_NS + index * 3 * MINUTE_NS + offset_ns
            trades.append(Trade(str(len(trades) + 1), time_ns, *numbers, chance.random() < 0.5))
    return trades


def by_minute(trades):
    return [list(run) for _, run in groupby(trades, lambda trade: trade.time_ns // MINUTE_NS)]


def storable(number):
    return number if number is not None and is_storable(number) else None


def expected_bar(trades):
    prices = [trade.price for trade in trades]
    with localcontext(EXACT):
        bought = sum(trade.amount for trade in trades if trade.taker_buy)
        sold = sum(trade.amount for trade in trades if not trade.taker_buy)
        value = storable(sum(trade.price * trade.amount for trade in trades))
        ids = int(trades[0].trade_id), int(trades[-1].trade_id)
        return Bar(
            prices[0], max(prices), min(prices), prices[-1], bought + sold, bought, sold, value, len(trades), *ids
        )


def sent_value(trade):
    """Every third trade has no quote amount, as imported ones may not."""
    return storable(EXACT.multiply(trade.price, trade.amount)) if int(trade.trade_id) % 3 else None


def table_of(trades):
    return pa.table(
        {
            "ticker": [TICKER] * len(trades),
            "time_ns": [trade.time_ns for trade in trades],
            "trade_number": [int(trade.trade_id) for trade in trades],
            "price": pa.array([trade.price for trade in trades], NUMBER),
            "amount": pa.array([trade.amount for trade in trades], NUMBER),
            "quote_amount": pa.array(map(sent_value, trades), NUMBER),
            "taker_buy": [trade.taker_buy for trade in trades],
        }
    )


def bar_of_row(row):
    ids = {name: int(row[name]) for name in ("first_trade_id", "last_trade_id")}
    return Bar(**{name: row[name] for name in Bar._fields} | ids)


def bar_of_made(made):
    prices = [from_scaled(units, made.price_decimals) for units in (made.open, made.high, made.low, made.close)]
    amounts = [from_scaled(units, made.amount_decimals) for units in (made.buy + made.sell, made.buy, made.sell)]
    value = storable(from_scaled(made.quote, made.quote_decimals))
    return Bar(*prices, *amounts, value, made.trades, made.first_number, made.last_number)


def from_pages(trades, _request, page_rows=17):
    table = table_of(trades)
    pages = [table.slice(start, page_rows) for start in range(0, len(table), page_rows)]
    sums = pa.concat_tables(trade_sums(page, run_starts(page["time_ns"].to_numpy() // MINUTE_NS)) for page in pages)
    bars = sums_to_bar_columns(merge_trade_sums(sums, run_starts(sums["first_ns"].to_numpy() // MINUTE_NS)))
    return [bar_of_row(row) for row in pa.table(bars).to_pylist()]


def from_the_store_in_the_bars_job(trades, _request):
    bucket = {"ticker": TICKER, "period_seconds": 60, "start_ns": 0}
    return [bar_of_made(bar_of_ticks(table_of(run), GapTimeline(), **bucket)) for run in by_minute(trades)]


def live_trade(trade):
    def scaled(number):
        decimals = decimals_needed([number])
        return int(number.scaleb(decimals, EXACT)), decimals

    value = (None, 0) if sent_value(trade) is None else scaled(sent_value(trade))
    return BarTrade(
        int(trade.trade_id), trade.time_ns, *scaled(trade.price), *scaled(trade.amount), *value, trade.taker_buy, 0
    )


def live(trades, _request):
    bars = []
    for run in by_minute(trades):
        first, *others = map(live_trade, random.Random(1).sample(run, len(run)))
        sums = Accumulator.of(first)
        for trade in others:
            sums.add(trade)
        bars.append(bar_of_made(sums.bar(TICKER, 60, 0, incomplete=False, is_final=True, revision=0)))
    return bars


def fetched(trades, _request):
    span = Range(START_NS, START_NS + 3 * len(MARKETS) * MINUTE_NS)
    builder = TradeBarBuilder(span, period_seconds=60, counts=ReadCounts())
    for trade in reversed(trades):
        builder.add(trade)
    return [bar_of_row({name: getattr(bar, name) for name in Bar._fields}) for bar in builder.settle(span.end_ns).bars]


def on_spark(trades, request):
    session, _ = request.getfixturevalue("spark")
    rows = bucket_sums(session.createDataFrame(table_of(trades)), 60).toArrow().sort_by("start_ns").to_pylist()
    return [bar_of_row(row | {"quote_volume": quote_volume(row["quoted"], row["unquoted"])}) for row in rows]


@pytest.mark.parametrize(
    "make", [from_pages, from_the_store_in_the_bars_job, live, fetched, pytest.param(on_spark, marks=pytest.mark.spark)]
)
def test_bars_are_exact(make, request):
    trades = made_up_trades()
    expected = [expected_bar(run) for run in by_minute(trades)]
    assert {bar.quote_volume is None for bar in expected} == {True, False}
    assert make(trades, request) == expected


@pytest.mark.parametrize("page_rows", [1, 44, 10_000])
def test_a_bar_does_not_depend_on_what_else_its_page_holds(page_rows):
    trades = made_up_trades()
    assert from_pages(trades, None, page_rows) == from_pages(trades, None)


def test_negative_prices_unknown_sides_and_sums_beyond_the_column():
    huge = Decimal(9 * 10**19)
    trades = [Trade("1", 0, Decimal("-1.5"), huge, True), Trade("2", 1, Decimal(-2), Decimal(1), None)]
    trades += [Trade("3", 2, Decimal("0.5"), huge, False)]
    [bar] = pa.table(sums_to_bar_columns(trade_sums(table_of(trades), np.zeros(1, np.int64)))).to_pylist()
    assert (bar["high"], bar["low"]) == (Decimal("0.5"), Decimal(-2))
    assert (bar["volume"], bar["buy_volume"], bar["sell_volume"]) == (None, None, None)
    assert bar["quote_volume"] == -huge - 2
