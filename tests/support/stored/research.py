"""A made-up market whose truth is known, with holes in what is stored of it."""

import json
import os
import random
import re
import subprocess
import sys
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from itertools import pairwise
from pathlib import Path

import pyarrow as pa

from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.protocol.v1.market_pb2 import Market as Listing
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.listings import merge_listings
from relay.tables.rows.markets import row_of_market
from relay.tables.schema import SYMBOL_CHANGES_TABLE, SYMBOL_COLUMNS
from relay.tables.store.bulk import BulkWriter
from relay.tables.writer import open_writable_tables
from tests.support.feeds.books import table_of
from tests.support.stored.lake import FIRST_DAY_NS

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


def proved_quote(market, time_ns):
    """The true quote before a time, if it and the quote that replaced it are both stored."""
    index = bisect_left([quote["time_ns"] for quote in market.quotes], time_ns) - 1
    pair = market.quotes[index : index + 2] if index >= 0 else []
    return pair[0] if len(pair) == 2 and all(one in market.stored_quotes for one in pair) else {}


def quote_of(market, trade, offset_ns=0):
    if market.quotes[0]["time_ns"] != market.quotes[0]["received_ns"]:
        return proved_quote(market, trade["time_ns"] + offset_ns), "exchange"
    received_ns = estimated_receipt(market, trade["time_ns"] + offset_ns)
    return ({} if received_ns is None else proved_quote(market, received_ns)), "estimated"


def estimated_receipt(market, time_ns):
    """The rule of the manual in plain loops, for a market without a book."""
    live = [trade for trade in market.stored_trades if not trade["backfill"]]

    def delay(at_ns):
        for length_ms, margin_ms, seconds_min in ((60_000, 1, 30), (3_600_000, 5, 1)):
            near = [one for one in live if abs(one["time_ns"] // (length_ms * MS) - at_ns // (length_ms * MS)) <= 1]
            if len({one["time_ns"] // 10**9 for one in near}) >= seconds_min:
                return min(one["received_ns"] - one["time_ns"] for one in near) - margin_ms * MS
        return None

    next_ns = (time_ns // (60_000 * MS) + 1) * 60_000 * MS
    return None if delay(time_ns) is None else min(time_ns + delay(time_ns), next_ns + delay(next_ns))


def mid(quote):
    return (quote["bid_price"] + quote["ask_price"]) / 2 if "bid_price" in quote else None


def expected_bars(trades, measure, size):
    """Return the trades of each bar, and what closed it."""
    bars, open_bar = [], []
    for trade, following in pairwise([*trades, None]):
        open_bar.append(trade)
        if sum(map(measure, open_bar)) >= size:
            bars.append((open_bar, "size"))
            open_bar = []
        elif following is None or following["trade_number"] != trade["trade_number"] + 1:
            bars.append((open_bar, "hole"))
            open_bar = []
    return bars


@dataclass
class BookState:
    """The exchange's levels after one update, best first. ``run`` changes at each outage."""

    time_ns: int
    received_ns: int
    bids: list[tuple[Decimal, Decimal]]
    asks: list[tuple[Decimal, Decimal]]
    run: int


@dataclass
class BookMarket:
    """A book's true states, and the rows that a journal has made of them."""

    ticker: str
    states: list[BookState]
    rows: pa.Table

    def at(self, time_ns):
        """Return the state at a time; None outside the runs."""
        index = bisect_right(self.states, time_ns, key=lambda state: state.time_ns) - 1
        if index < 0:
            return None
        state = self.states[index]
        goes_on = index + 1 < len(self.states) and self.states[index + 1].run == state.run
        return state if goes_on or time_ns == state.time_ns else None


def made_up_book(ticker, seed, *, delay_ms=5, has_receipts=True, count=200):
    """The feed has outages and a pause of 20 minutes. It is known only from 95 to 105, and has levels beyond."""
    chance = random.Random(seed)
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    journal.set_clock_lead(-delay_ms * MS)
    states = []
    sides = ({}, {})
    time_ns = START_NS
    received_ns = 0
    for step in range(count):
        time_ns += 1_200_000 * MS if step == count // 2 else chance.choice([1, 70, 300]) * MS
        received_ns = max(received_ns + 1, time_ns + (delay_ms + chance.randrange(200)) * MS)
        changes = [{}, {}]
        for changed, sign in zip(changes, (-1, 1), strict=True):
            changed[100 + Decimal(sign * chance.randrange(2, 30)) / 4] = Decimal(chance.choice([0, 1, 15, 70])) / 10
            changed[100 + Decimal(sign) / 4] = Decimal(step + 1) / 100
        for side, changed in zip(sides, changes, strict=True):
            side.update(changed)
        if not step or (step != count // 2 and chance.random() < 0.03):
            journal.invalidate("the connection ended", received_ns)
            levels = PriceLevels(2, 2)
            levels.apply_json(*map(_json_levels, sides), 0)
            journal.snapshot(levels, time_ns, received_ns, step, (9_500, 10_500))
        else:
            journal.advance(time_ns)
            journal.levels.apply_json(*map(_json_levels, changes), 0)
            journal.delta(journal.levels, time_ns, received_ns, step)
        bids, asks = (sorted(one for one in side.items() if one[1] and 95 <= one[0] <= 105) for side in sides)
        states.append(BookState(time_ns, received_ns, bids[::-1], asks, journal.runs))
    rows = table_of(bodies)
    if not has_receipts:
        at = rows.schema.get_field_index("received_ns")
        rows = rows.set_column(at, rows.schema.field(at), pa.repeat(0, len(rows)))
    return BookMarket(ticker, states, rows)


def _json_levels(side):
    return json.dumps([[str(price), str(amount)] for price, amount in side.items()]).encode()


def store_books(tables, books, *, files=4):
    """Write each book as several files."""
    writer = BulkWriter(tables)
    view = writer.view(BOOK.storage.table, books[0].ticker)
    written = []
    for book in books:
        step = len(book.rows) // files + 1
        for start in range(0, len(book.rows), step):
            written += view.write(book.rows.slice(start, step))
    writer.commit(view, written)


def store_listings(tables, listings):
    """Store market lists, each a time and the facts of one exchange's tickers, as the history job does."""
    present = SYMBOL_COLUMNS.empty_table()
    writer = open_writable_tables(tables)
    for number, (time_ns, facts) in enumerate(listings):
        common = {"updated_at": time_ns, "listing_id": str(number), "listing_count": len(facts), "status": "ACTIVE"}
        markets = [
            Listing(market_id=name, exchange_id=name.rpartition(".")[2], **common | facts[name]) for name in facts
        ]
        place = {"log_partition": 0, "log_offset": number}
        rows = pa.Table.from_pylist([row_of_market(market) | place for market in markets], SYMBOL_COLUMNS)
        merged = merge_listings(present, rows)
        present = merged.present
        reached = SourceOffsets("history", "cluster", "symbols", {0: number + 1})
        writer.append(SYMBOL_CHANGES_TABLE, merged.changes, reached=reached, batch_id=number)
        writer.merge_markets(rows, reached=reached, batch_id=number)


def order_price(levels, *, size=1, is_inverse=False, **wanted):
    """Return the mean price of an order by ``amount``, ``base`` or ``value`` as a fraction; None if not filled."""
    [(measure, left)] = ((name, Fraction(str(number))) for name, number in wanted.items())
    base = value = 0
    for price, amount in (map(Fraction, level) for level in levels):
        sized = amount * Fraction(size)
        whole = {"base": sized / price, "value": sized} if is_inverse else {"base": sized, "value": sized * price}
        whole["amount"] = amount
        share = min(1, left / whole[measure])
        base += share * whole["base"]
        value += share * whole["value"]
        left -= share * whole[measure]
        if not left:
            return value / base
    return None


def rounded(fraction):
    """Return a fraction with 18 decimals."""
    return None if fraction is None else Decimal(f"{round(fraction * 10**18)}e-18")


def manuals_join(client, ticker):
    """Return the rows of the manual's SQL join, in the order of the trades."""
    page = Path(__file__).resolve().parents[3] / "docs" / "research.md"
    [query] = re.findall(r"```sql\n(.*?)```", page.read_text(), re.DOTALL)
    return client.sql(f"{query} ORDER BY t.time_ns, t.trade_number", tickers=ticker)


def run_example(world, *arguments):
    """Run the example of markouts and slippage against a world's gateway, and return what it prints."""
    ports = {f"RELAY_CLIENT_{name.upper()}_PORT": str(world.ports[name]) for name in ("request", "subscribe")}
    script = Path(__file__).resolve().parents[3] / "examples" / "markouts_and_slippage.py"
    return subprocess.check_output([sys.executable, script, *arguments], env=os.environ | ports, text=True)
