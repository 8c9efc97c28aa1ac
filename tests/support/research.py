"""A made-up market whose truth is known, with holes in what is stored of it."""

import random
from dataclasses import dataclass
from decimal import Decimal

import pyarrow as pa

from relay.protocol.kinds.registry import QUOTE, TICK
from relay.tables.bulk import BulkWriter
from tests.support.lake import FIRST_DAY_NS

MS = 10**6
START_NS = FIRST_DAY_NS + 86_400 * 10**9 - 20_000 * MS
"""Twenty seconds before midnight, so that a series has several files."""
SPAN = {"start": START_NS - 1_000 * MS, "end": START_NS + 10**7 * MS, "unit": "ns"}


@dataclass
class Market:
    """All rows that the exchange sent, and those of them that are stored."""

    ticker: str
    quotes: list[dict]
    trades: list[dict]
    stored_quotes: list[dict]
    stored_trades: list[dict]


def made_up_market(ticker, seed, *, has_quote_times=True, count=300):
    """Rows share milliseconds, sides are sometimes empty, and the market pauses for minutes."""
    chance = random.Random(seed)
    quotes, trades = [], []
    time_ns = START_NS
    for _ in range(4 * count):
        time_ns += chance.choices([0, 1, 70, 900, 400_000], [30, 30, 30, 9, 0.3])[0] * MS
        row = {"ticker": ticker, "time_ns": time_ns, "received_ns": time_ns + 3 * MS + len(quotes) + len(trades)}
        row |= {"log_partition": 0, "log_offset": 0}
        price = Decimal(chance.randrange(9_000, 11_000)) / 100
        amount = Decimal(chance.randrange(1, 5_000)) / 1_000
        if chance.random() < 0.75:
            row |= {"number": len(quotes) + 1, "ask_price": price + Decimal("0.01"), "ask_amount": amount + 1}
            row |= {"bid_price": price, "bid_amount": amount} if chance.random() < 0.95 else {}
            quotes.append(row if has_quote_times else row | {"time_ns": row["received_ns"]})
        else:
            row |= {"trade_number": len(trades) + 1, "price": price, "amount": amount}
            row |= {"taker_buy": chance.random() < 0.5, "backfill": chance.random() < 0.05}
            trades.append(row | ({"quote_amount": price * amount} if seed % 2 else {}))
    return Market(ticker, quotes, trades, _with_holes(quotes, chance), _with_holes(trades, chance))


def _with_holes(rows, chance):
    lost = set()
    for _ in range(4):
        first = chance.randrange(len(rows))
        lost.update(range(first, first + chance.choice([1, 3, 20])))
    return [row for index, row in enumerate(rows) if index not in lost]


def store(tables, markets, *, files=5):
    """Write each series as several files."""
    writer = BulkWriter(tables)
    for kind, name in ((QUOTE, "stored_quotes"), (TICK, "stored_trades")):
        view = writer.view(kind.storage.table, markets[0].ticker)
        written = []
        for market in markets:
            rows = [row | {"time": row["time_ns"] // 1_000} for row in getattr(market, name)]
            table = pa.Table.from_pylist(rows, kind.storage.columns)
            step = len(table) // files + 1
            for start in range(0, len(table), step):
                written += view.write(table.slice(start, step))
        writer.commit(view, written)
