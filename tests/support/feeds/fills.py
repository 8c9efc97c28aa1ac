"""Made-up fills, and the trades and candles that exchanges publish of them. It shares no code with the product."""

import random
from decimal import Decimal
from typing import NamedTuple

import pyarrow as pa

from relay.model.kinds.registry import TICK
from relay.tables.offsets import SourceOffsets
from relay.tables.schema import COVERAGE_COLUMNS, OHLC_COLUMNS
from relay.tables.store.bulk import BulkWriter
from relay.tables.writer import open_writable_tables
from spark_jobs.fetch.bars.tick_bars import tick_bars_table

MS = 10**6
MINUTE = 60_000 * MS
_PLACE = {"log_partition": 0, "log_offset": 0}


class Fill(NamedTuple):
    time_ns: int
    price: Decimal
    amount: Decimal
    taker_buy: bool
    is_block: bool = False


def made_up_fills(seed, start_ns, minutes, *, bursts=8, at_ends=0.5):
    """Bursts of fills. The share ``at_ends`` of the minutes ends within one."""
    chance = random.Random(seed)
    starts = [start_ns + chance.randrange(minutes * 60_000) * MS for _ in range(bursts * minutes)]
    starts += [start_ns + at * MINUTE - 40 * MS for at in range(1, minutes) if chance.random() < at_ends]
    fills = []
    bid = 50_000
    for time_ns in sorted(starts):
        bid += chance.randint(-9, 9)
        for step in range(4):
            is_buy = chance.random() < 0.5
            amount = Decimal(chance.randint(1, 9_999)) / 1_000
            fills.append(Fill(time_ns + 25 * step * MS, Decimal(bid + is_buy) / 10, amount, is_buy))
    return sorted(fills, key=lambda one: one.time_ns)


def aggregated(fills):
    """Join the fills of 100 ms at one price and side, under the time of the first."""
    trades = []
    places = {}
    for fill in fills:
        at = places.get((fill.price, fill.taker_buy))
        if at is not None and fill.time_ns - trades[at].time_ns < 100 * MS:
            trades[at] = trades[at]._replace(amount=trades[at].amount + fill.amount)
        else:
            places[fill.price, fill.taker_buy] = len(trades)
            trades.append(fill)
    return trades


def delayed(fills, by_ns):
    return [one._replace(time_ns=one.time_ns + by_ns) for one in fills]


def with_blocks(fills):
    blocks = [one._replace(price=one.price - 50, amount=Decimal(900), is_block=True) for one in fills[::37]]
    return sorted([*fills, *blocks], key=lambda one: one.time_ns)


def candles_of(fills, *, opens_at_close=False, has_noise=False):
    """Return them by their start."""
    minutes = {}
    for fill in fills:
        minutes.setdefault(fill.time_ns // MINUTE * MINUTE, []).append(fill)
    candles = {}
    prices = []
    for start_ns, own in minutes.items():
        prices = (prices[-1:] if opens_at_close else []) + [one.price for one in own]
        candle = {"open": prices[0], "high": max(prices), "low": min(prices), "close": prices[-1]}
        candle["volume"] = sum(one.amount for one in own)
        if has_noise:
            candle["volume"] = Decimal(repr(sum(float(one.amount) for one in own)))
        candle["buy_volume"] = sum(one.amount for one in own if one.taker_buy)
        candle["quote_volume"] = sum(one.amount * one.price for one in own)
        candles[start_ns] = candle
    return candles


CONVENTIONS = {
    "ABC/USDT:USDT.BINANCE": lambda fills: (aggregated(fills), candles_of(fills)),
    "ABC/USD:ABC.DERIBIT": lambda fills: (with_blocks(fills), candles_of(fills)),
    "ABC/USDT.BYBIT": lambda fills: (with_blocks(fills), candles_of(with_blocks(fills), opens_at_close=True)),
    "ABC/USD.COINBASE": lambda fills: (fills, candles_of(fills, has_noise=True)),
}
"""By ticker, what its exchange publishes of some fills: trades and candles."""


def trade_rows(ticker, trades):
    first = trades[0].time_ns // MS
    rows = []
    for number, one in enumerate(trades, first):
        times = {"time": one.time_ns // 1_000, "received_ns": one.time_ns + MS}
        rows.append(one._asdict() | _PLACE | times | {"ticker": ticker, "trade_number": number, "backfill": False})
    return pa.Table.from_pylist(rows, TICK.storage.columns)


def bar_rows(ticker, candles, *, is_fetched=True):
    fixed = _PLACE | {"ticker": ticker, "period_seconds": 60, "fetched_at_ns": max(candles) + 60 * MINUTE}
    fixed |= {"is_final": True, "incomplete": False, "revision": 0, "is_fetched": is_fetched}
    fixed["source"] = "EXCHANGE" if is_fetched else "TICKS"
    return pa.Table.from_pylist([fixed | one | {"start": at // 1_000} for at, one in candles.items()], OHLC_COLUMNS)


def store_trades(settings, markets):
    """Store the trades of each ticker in two files."""
    writer = BulkWriter(settings)
    view = writer.view(TICK.storage.table, next(iter(markets)))
    rows = [trade_rows(*one) for one in markets.items()]
    halves = pa.concat_tables(one[:50] for one in rows), pa.concat_tables(one[50:] for one in rows)
    writer.commit(view, [file for half in halves for file in view.write(half)])


def store_candles(settings, markets):
    """Store the settled candles of each ticker."""
    _append(settings, "ohlc", pa.concat_tables(bar_rows(*one) for one in markets.items()))
    rows = []
    for ticker, candles in markets.items():
        start_ns, end_ns = min(candles), max(candles) + MINUTE
        row = _PLACE | {"ticker": ticker, "period_seconds": 60, "fetched_at_ns": end_ns + 60 * MINUTE}
        row |= {"job_id": ticker, "attempt": 1, "batch_index": 0, "is_last": True, "status": "OK", "source": "EXCHANGE"}
        row |= {"covered": [{"start_ns": start_ns, "end_ns": end_ns}], "settling_seconds": 300, "is_bracketed": True}
        row |= {"covered_from": start_ns // 1_000, "covered_to": end_ns // 1_000}
        rows.append(row | dict.fromkeys(("rows", "total_rows"), len(candles)))
    _append(settings, "coverage", pa.Table.from_pylist(rows, COVERAGE_COLUMNS))


def store_markets(settings, markets):
    """Store the trades and the candles of each ticker, and the bars that the bars job would make."""
    store_trades(settings, {ticker: trades for ticker, (trades, _) in markets.items()})
    store_candles(settings, {ticker: candles for ticker, (_, candles) in markets.items()})
    made = (bar_rows(ticker, candles_of(trades), is_fetched=False) for ticker, (trades, _) in markets.items())
    _append(settings, "tick_bars", tick_bars_table(pa.concat_tables(made)))


def published_markets(start_ns):
    """Twelve minutes of a sound market for each convention, and of a ``WRONG`` one with too much in minute 4."""
    markets = {}
    for ticker, publish in CONVENTIONS.items():
        trades, candles = markets[ticker] = publish(made_up_fills(1, start_ns, 12, at_ends=1))
        wrong = next(one for one in trades if one.time_ns > start_ns + 4 * MINUTE + 999 * MS and not one.is_block)
        altered = [one._replace(amount=one.amount + 70) if one is wrong else one for one in trades]
        markets[ticker.replace("ABC", "WRONG")] = altered, candles
    return markets


def _append(settings, name, rows):
    reached = SourceOffsets("history", "cluster", "topic", {0: 10})
    open_writable_tables(settings).append(name, rows, reached=reached, batch_id=1)
