"""A day of a market with a book of 1,000 levels, in which each minute brings one change, one quote and one trade.

As in a live feed, the journal is told each second how far a busy connection has come, and the rows share their
partitions of the log with other markets.
"""

from __future__ import annotations

import json
import random
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.tables import TableSettings
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.files import plain_path
from relay.tables.schema import SPANS_TABLE
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.support.feeds.books import table_of
from tests.support.stored.feed_rows import SECOND_NS, feed_spans
from tests.support.stored.lake import FIRST_DAY_NS
from tests.support.stored.stored_files import compact_all, stored_paths

TICKER = "QUIET/USDT.BINANCE"
_MARGIN_NS = 5 * SECOND_NS
_COMMITS = 4


def store_quiet_day(lake: TableSettings, *, resolution_ns: int) -> None:
    """Store the day of an exchange whose timestamps are so fine, and let maintenance finish it."""
    chance = random.Random(1)
    tables = open_writable_tables(lake)
    for kind, rows in zip((BOOK, QUOTE, TICK), _day(chance, resolution_ns), strict=True):
        offsets = pa.array(np.cumsum([chance.randrange(1, 200) for _ in range(len(rows))]))
        logged = rows.set_column(rows.column_names.index("log_offset"), rows.schema.field("log_offset"), offsets)
        name = kind.storage.table
        for part in logged.to_batches(len(rows) // _COMMITS + 1):
            tables.commit_series(name, [store(FeedBatch(tables.version(name), pa.table(part)), Policy.APPEND)])
            last = part[kind.storage.number][-1].as_py()
            tables.merge_spans(feed_spans(kind.name, [TICKER], last, part["time_ns"][-1].as_py()))
    compact_all(lake)


def day_bytes(lake: TableSettings) -> dict[str, int]:
    """Return the bytes of each table's files, and the day's share of the manifests, each of which is for 16 days."""
    names = [*(kind.storage.table for kind in (BOOK, QUOTE, TICK)), SPANS_TABLE]
    sizes = {name: sum(path.stat().st_size for path in stored_paths(lake, name)) for name in names}
    with open_catalog(lake) as catalog:
        manifests = [one for name in names for one in head_manifests(existing_table(catalog, name))]
    live = [one for one in manifests if one.has_added_files() or one.has_existing_files()]
    return sizes | {"manifests": sum(Path(plain_path(one.manifest_path)).stat().st_size for one in live) // 16}


def _day(chance: random.Random, resolution_ns: int) -> tuple[pa.Table, pa.Table, pa.Table]:
    def amount() -> Decimal:
        return Decimal(int(chance.lognormvariate(9, 2)) + 1) / 1_000

    def stamp(second: int, spread_ns: int) -> int:
        return (FIRST_DAY_NS + second * SECOND_NS + chance.randrange(spread_ns)) // resolution_ns * resolution_ns

    steps = [np.cumsum([chance.randrange(1, 30) for _ in range(500)]).tolist() for _ in range(2)]
    bids = {Decimal(50_000 - step) / 10_000: amount() for step in steps[0]}
    asks = {Decimal(50_000 + step) / 10_000: amount() for step in steps[1]}
    bodies: list[bytes] = []
    journal = BookJournal(TICKER, store=bodies.append)
    levels = PriceLevels(4, 3)
    levels.apply_json(_json(bids), _json(asks), 0)
    journal.snapshot(levels, FIRST_DAY_NS, FIRST_DAY_NS + 10**7, 0)
    quotes = []
    trades = []
    for second in range(1, 86_400):
        journal.quiet(stamp(second, SECOND_NS // 10) - _MARGIN_NS)
        if second % 60 != 30:
            continue
        time_ns = stamp(second, SECOND_NS)
        received_ns = time_ns + chance.randrange(5 * 10**6, 30 * 10**6)
        side = chance.choice([bids, asks])
        price = list(side)[min(int(chance.expovariate(0.1)), len(side) - 1)]
        side[price] = amount()
        change = _json({price: side[price]})
        journal.advance(time_ns, received_ns)
        levels.apply_json(*((change, b"[]") if side is bids else (b"[]", change)), 0)
        journal.delta(levels, time_ns, received_ns, second // 60 + 1)
        row: dict[str, Any] = {"ticker": TICKER, "time": time_ns // 1_000, "time_ns": time_ns}
        row |= {"received_ns": received_ns, "log_partition": 0, "log_offset": 0, "sequence": second // 60 + 1}
        best = {"bid_price": max(bids), "bid_amount": amount(), "ask_price": min(asks), "ask_amount": asks[min(asks)]}
        quotes.append(row | best | {"number": FIRST_DAY_NS // 1_000 + len(quotes)})
        traded = amount()
        row |= {"price": price, "amount": traded, "quote_amount": price * traded, "taker_buy": side is asks}
        trades.append(row | {"trade_number": len(trades), "backfill": False})
    return (
        table_of(bodies),
        pa.Table.from_pylist(quotes, QUOTE.storage.columns),
        pa.Table.from_pylist(trades, TICK.storage.columns),
    )


def _json(side: dict[Decimal, Decimal]) -> bytes:
    return json.dumps([[str(price), str(amount)] for price, amount in side.items()]).encode()
