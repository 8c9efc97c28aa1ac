"""One asset on ten exchanges by the hour, beside a query of the same files that knows neither units nor holes."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing

import duckdb
import numpy as np
import pyarrow as pa

from benchmarks.trades import DAY_NS, START_NS
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION, QUOTE, TICK
from relay.model.kinds.storage import STORED_TIME, stored_numbers
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.assets.listings import Evidence, Listing
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.stored_markets import read_markets_of
from relay.tables.assets.summary_shards import SummaryJob, plan_summaries, store_summaries
from relay.tables.assets.writer import AssetWriter
from relay.tables.iceberg.files import plain_path
from relay.tables.pinned import open_pinned, pin_tables
from relay.tables.schema import conform_to_schema
from relay.tables.store.bulk import BulkWriter
from relay_client import Client

__all__ = ["across_by_duckdb", "across_by_sdk", "invented_rows", "store_asset", "summarize", "with_ticker"]

_TICKERS = [f"PEPE/USDT:USDT.VENUE{number}" for number in range(10)]
_DAILY_ROWS = {QUOTE: 20 * 86_400, DERIVATIVE: 2 * 86_400, TICK: 3 * 86_400, LIQUIDATION: 200}
_HOUR = "ticker, (time_ns - 1) // 3600000000000 + 1 AS hour"
_QUERY = f"""
    WITH q AS (SELECT {_HOUR}, arg_max(bid_price, time_ns) bid, arg_max(ask_price, time_ns) ask
               FROM quotes GROUP BY ALL),
    d AS (SELECT {_HOUR}, arg_max(index_price, time_ns) spot, arg_max(funding_rate, time_ns) funding,
                 arg_max(open_interest, time_ns) interest FROM derivative_tickers GROUP BY ALL),
    t AS (SELECT {_HOUR}, sum(amount) volume, sum(quote_amount) quote_volume FROM ticks GROUP BY ALL),
    l AS (SELECT {_HOUR}, sum(amount) FILTER (position_side = 'long') longs,
                 sum(amount) FILTER (position_side = 'short') shorts FROM liquidations GROUP BY ALL)
    SELECT *, (bid + ask) / 2 mid, (ask - bid) / mid spread, mid / spot - 1 basis
    FROM q LEFT JOIN d USING (ticker, hour) LEFT JOIN t USING (ticker, hour) LEFT JOIN l USING (ticker, hour)
    ORDER BY hour, ticker
"""


def store_asset(tables: TableSettings, days: int, *, thinned: int = 1) -> dict[str, list[str]]:
    """Store ten perpetuals, and return the files of each table."""
    writer = BulkWriter(tables)
    paths = {}
    for kind, daily in _DAILY_ROWS.items():
        count = max(200, daily // thinned)
        view = writer.view(kind.storage.table, _TICKERS[0])
        files = []
        for day in range(days):
            rows = invented_rows(
                kind, count, Range(START_NS + day * DAY_NS, START_NS + (day + 1) * DAY_NS), day * count
            )
            files += [file for ticker in _TICKERS for file in view.write(with_ticker(rows, ticker))]
        writer.commit(view, files)
        paths[kind.storage.table] = [plain_path(file.file_path) for file in files]
    with closing(AssetWriter(tables)) as assets:
        for ticker in _TICKERS:
            assets.correct(ticker, Listing(ticker, "PEPE", 1, Evidence.USER, contract_size=1))
    return paths


def summarize(tables: TableSettings, days: int) -> int:
    """Make the summaries that a running platform would have, and return their days. The last day has none."""
    job = SummaryJob(pin_tables(tables))
    with closing(open_pinned(job.tables)) as reader, closing(AssetWriter(tables)) as writer:
        stored = read_markets_of(reader, AssetQuery("PEPE"))
        shards = plan_summaries(stored, [], closed_ns=START_NS + days * DAY_NS)
        return store_summaries(writer, list(map(job.run, shards)))


def across_by_sdk(client: Client, days: int) -> int:
    """Return the rows of ``across``."""
    return len(
        client.across("PEPE", start=START_NS + 1, end=START_NS + days * DAY_NS + 1, unit="ns", every="1h").to_arrow()
    )


def across_by_duckdb(files: Mapping[str, list[str]]) -> int:
    """Return the rows of the query."""
    with duckdb.connect() as database:
        for table, paths in files.items():
            database.read_parquet(paths, hive_partitioning=False).create_view(table)
        return len(database.sql(_QUERY).to_arrow_table())


def with_ticker(rows: pa.Table, ticker: str) -> pa.Table:
    """Return the same rows for another market."""
    index = rows.schema.get_field_index("ticker")
    return rows.set_column(index, rows.schema.field(index), pa.repeat(ticker, len(rows)))


def invented_rows(kind: Kind, count: int, span: Range, earlier: int = 0) -> pa.Table:
    """Return rows at random times, which are numbered after some earlier ones."""
    draw = np.random.default_rng([earlier, count])
    times = span.start_ns + np.sort(draw.integers(1, (span.end_ns - span.start_ns) // 10**6, count)) * 10**6
    prices = 1_000_000 + draw.integers(-3, 4, count).cumsum()
    amounts = draw.lognormal(9, 2, count).astype(np.int64) + 1
    numbers = {
        **dict.fromkeys(("price", "bid_price", "mark_price", "index_price"), (prices, 8)),
        **dict.fromkeys(("amount", "bid_amount", "ask_amount"), (amounts, 0)),
        "ask_price": (prices + 1, 8),
        "quote_amount": (prices * amounts, 8),
        **dict.fromkeys(("funding_rate", "rate"), (prices // 100, 8)),
        "open_interest": (10**10 + amounts.cumsum(), 0),
    }
    columns = {
        name: stored_numbers(units, np.full(count, decimals), None)
        for name, (units, decimals) in numbers.items()
        if name in kind.storage.columns.names
    }
    columns |= {kind.storage.number: np.arange(count) + 1 + earlier, "taker_buy": amounts % 2 == 0}
    columns |= {"time": pa.array(times // 1_000, STORED_TIME), "time_ns": times, "received_ns": times + 3 * 10**6}
    constants = {"ticker": "", "log_partition": 0, "log_offset": 0, "funding_interval_seconds": 28_800}
    constants |= {
        "position_side": "long",
        "is_sample": False,
        "backfill": False,
        "interval_seconds": 28_800,
        "rate_text": "0.0001",
    }
    columns |= {name: pa.repeat(value, count) for name, value in constants.items()}
    return conform_to_schema(pa.table(columns), kind.storage.columns)
