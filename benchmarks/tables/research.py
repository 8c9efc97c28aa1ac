"""How fast are SQL, joins of trades with quotes, and bars, beside DuckDB and Polars on the same files?"""

from __future__ import annotations

import importlib
import json
import logging
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import polars as pl
import pyarrow as pa

from benchmarks.processes import RELAY, endpoint, running
from benchmarks.report import Report
from benchmarks.server import many_assets
from benchmarks.tables.research_assets import across_by_duckdb, across_by_sdk, store_asset, summarize
from benchmarks.tables.research_overview import measure_overview
from benchmarks.trades import DAY_NS, START_NS, announced, invented
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.kinds.storage import STORED_NUMBER, STORED_TIME, stored_numbers
from relay.tables import TableSettings
from relay.tables.filters import stored_time
from relay.tables.iceberg.files import plain_path
from relay.tables.rows.trade_sums import trade_quote_amounts
from relay.tables.schema import conform_to_schema
from relay.tables.store.bulk import BulkWriter
from relay_client import Client, ClientSettings

__all__ = ["invented_quotes", "run"]

_TICKERS = ("BTC/USDT.BINANCE", "ETH/USDT.BINANCE")
_DAYS = 10
_QUOTES_PER_TRADE = 3
_RANGE: dict[str, Any] = {"start": stored_time(START_NS), "end": stored_time(START_NS + _DAYS * DAY_NS)}
_MINUTE_NS = START_NS + 3 * DAY_NS + 10**13
_QUERIES = {
    "count": "SELECT count(*) FROM ticks",
    "volume_by_hour": "SELECT date_trunc('hour', time) AS hour, sum(amount) FROM ticks GROUP BY hour",
    "ten_largest": "SELECT ticker, time, price, amount FROM ticks ORDER BY amount DESC LIMIT 10",
    "one_minute": f"SELECT * FROM ticks WHERE ticker = '{_TICKERS[0]}' "
    f"AND time_ns >= {_MINUTE_NS} AND time_ns < {_MINUTE_NS + 60 * 10**9}",
    "vwap_by_ticker": "SELECT ticker, sum(quote_amount) / sum(amount) FROM ticks GROUP BY ticker",
    "spread_by_minute": "SELECT date_trunc('minute', time) AS minute, avg(ask_price - bid_price) FROM quotes "
    "GROUP BY minute",
}
_BARS = """
    SELECT ticker, time_ns // 60000000000 AS minute, arg_min(price, trade_number), max(price), min(price),
           arg_max(price, trade_number), sum(amount), sum(quote_amount), sum(amount) FILTER (taker_buy), count(*)
    FROM ticks GROUP BY ALL ORDER BY ALL
"""
_PEAK = """
import json, re, sys
from relay_client import Client, ClientSettings
with Client(settings=ClientSettings(**json.loads(sys.argv[1]))) as client:
    span = {"start": int(sys.argv[3]), "end": int(sys.argv[4]), "unit": "ns"}
    sum(map(len, client.batches(sys.argv[2], **span, with_quote=True, markouts=["1s"])))
    sum(map(len, client.trade_bars(sys.argv[2], by="value", size=10**6, **span)))
# Not ru_maxrss, which a process inherits from its parent.
print(int(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1]) // 1024)
"""
_PEER = "chdb"
_Files = Mapping[str, list[str]]


def run(*, quick: bool) -> Report:
    """Store ten million trades and thirty million quotes of two tickers, and ask the usual questions."""
    trades, rounds = (400_000, 1) if quick else (10_000_000, 3)
    report = Report(
        "research",
        str(__doc__),
        layout="the SDK with a gateway that names the tables; `relay reader` over loopback; a warm page cache; "
        "a new connection of DuckDB for each query",
        durability="nothing is written while it is measured",
    )
    logging.getLogger("relay_client").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        where = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
        files = _store(BulkWriter(where), trades // len(_TICKERS) // _DAYS)
        address = endpoint()
        given = {"ENDPOINT": address, "CATALOG_URI": where.catalog_uri, "WAREHOUSE": where.warehouse}
        environment = {f"RELAY_READER_{key}": value for key, value in (given | {"STATUS_PORT": "0"}).items()}
        with (
            announced(where, folder) as settings,
            running([*RELAY, "reader"], log=folder / "reader.log", environment=environment),
            Client(settings=settings) as client,
            Client(settings=settings.model_copy(update={"reader_endpoint": address})) as remote,
        ):
            _queries(report, client, remote, files, rounds)
            _join(report, client, files, rounds)
            _bars(report, client, files, rounds)
            _memory(report, settings)
            if not quick:
                # ClickHouse reads the tables' folders, so it must run before more markets are stored there.
                _clickhouse(report, files, folder, rounds)
            _across(report, client, remote, where, quick=quick)
        measure_overview(report, folder / "overview", quick=quick)
        if not quick:
            many_assets.measure(report, folder)
    return report


def _store(writer: BulkWriter, daily: int) -> dict[str, list[str]]:
    paths = {}
    for kind, rows_of, count in ((TICK, _trades, daily), (QUOTE, invented_quotes, _QUOTES_PER_TRADE * daily)):
        view = writer.view(kind.storage.table, _TICKERS[0])
        files = [file for day in range(_DAYS) for one in _TICKERS for file in view.write(rows_of(one, day, count))]
        writer.commit(view, files)
        paths[kind.storage.table] = [plain_path(file.file_path) for file in files]
    return paths


def _trades(ticker: str, day: int, count: int) -> pa.Table:
    rows = invented(ticker, count, first=1 + day * count, start_ns=START_NS + day * DAY_NS, span_ns=DAY_NS)
    values = trade_quote_amounts(rows).cast(STORED_NUMBER)
    return rows.set_column(rows.schema.get_field_index("quote_amount"), "quote_amount", values)


def invented_quotes(ticker: str, day: int, count: int, *, span_ns: int = DAY_NS) -> pa.Table:
    """Return the quotes of a day, or of a shorter span. The best price moves with one in ten, an amount with each."""
    draw = np.random.default_rng([day, *ticker.encode()])
    times = START_NS + day * span_ns + np.sort(draw.integers(0, span_ns // 10**6, count)) * 10**6
    bids = 4_000_000 + (draw.integers(-3, 4, count) * (draw.random(count) < 0.1)).cumsum()
    columns = {"ticker": pa.repeat(ticker, count), "number": np.arange(count) + 1 + day * count}
    columns |= {"time": pa.array(times // 1_000, STORED_TIME), "time_ns": times, "received_ns": times + 3 * 10**6}
    columns |= {name: pa.repeat(-1, count) for name in ("log_partition", "log_offset")}
    for side, prices in (("bid", bids), ("ask", bids + 1)):
        amounts = draw.lognormal(9, 2, count).astype(np.int64) + 1
        columns[f"{side}_price"] = stored_numbers(prices, np.full(count, 2), None)
        columns[f"{side}_amount"] = stored_numbers(amounts, np.full(count, 5), None)
    return conform_to_schema(pa.table(columns), QUOTE.storage.columns)


def _seconds(report: Report, works: Mapping[str, Callable[[], int]], rounds: int) -> list[float]:
    """Take turns, after one round that is not counted. Each work returns its rows, which must agree."""
    times: dict[str, list[float]] = {name: [] for name in works}
    rows = {}
    for _ in range(rounds + 1):
        for name, work in works.items():
            started_s = time.perf_counter()
            rows[name] = work()
            times[name].append(time.perf_counter() - started_s)
    if len(set(rows.values())) > 1:
        raise AssertionError(f"expected the same number of rows, got {rows}")
    medians = [statistics.median(taken[1:]) for taken in times.values()]
    for name, seconds in zip(works, medians, strict=True):
        report.add(name, seconds=round(seconds, 3), rows=rows[name])
    return medians


def _across(report: Report, client: Client, remote: Client, tables: TableSettings, *, quick: bool) -> None:
    days, rounds = (2, 1) if quick else (30, 2)
    files = store_asset(tables, days, thinned=100 if quick else 1)
    began_s = time.process_time()
    market_days = summarize(tables, days)
    report.add("summarizing a market's day", cpu_seconds=round((time.process_time() - began_s) / market_days, 3))
    works = {
        "one asset on ten exchanges, across()": partial(across_by_sdk, client, days),
        "one asset on ten exchanges, through the reader": partial(across_by_sdk, remote, days),
        "one asset on ten exchanges, DuckDB": partial(across_by_duckdb, files),
    }
    direct_s, _, duckdb_s = _seconds(report, works, rounds)
    report.ratio("across_to_duckdb", direct_s / duckdb_s, goal_max=0.1)


def _duckdb(query: str, files: _Files) -> int:
    with duckdb.connect() as database:
        database.execute("SET TimeZone = 'UTC'")
        table = "quotes" if "FROM quotes" in query else "ticks"
        database.read_parquet(files[table], hive_partitioning=False).create_view(table)
        return len(database.sql(query).to_arrow_table())


def _sql(client: Client, query: str) -> int:
    return len(client.sql(query))


def _queries(report: Report, client: Client, remote: Client, files: _Files, rounds: int) -> None:
    for name, query in _QUERIES.items():
        works = {
            f"{name}: DuckDB": partial(_duckdb, query, files),
            f"{name}: sql()": partial(_sql, client, query),
            f"{name}: sql() through the reader": partial(_sql, remote, query),
        }
        plain, direct, through = _seconds(report, works, rounds)
        report.ratio(f"{name}_less_0.1_s_to_duckdb", max(0, direct - 0.1) / plain, goal_max=1.5)
        report.ratio(f"{name}_by_reader_less_0.2_s_to_duckdb", max(0, through - 0.2) / plain, goal_max=4)


def _join(report: Report, client: Client, files: _Files, rounds: int) -> None:
    def polars() -> int:
        rows = 0
        for ticker in _TICKERS:
            own = pl.col("ticker") == ticker
            trades = pl.scan_parquet(files["ticks"], hive_partitioning=False).filter(own)
            quotes = pl.scan_parquet(files["quotes"], hive_partitioning=False).filter(own)
            joined = trades.join_asof(quotes.select("time_ns", *QUOTE_NUMBERS), on="time_ns", allow_exact_matches=False)
            rows += len(joined.collect())
        return rows

    def ours() -> int:
        return sum(len(client.ticks(ticker, **_RANGE, with_quote=True).to_arrow()) for ticker in _TICKERS)

    plain, joined = _seconds(report, {"join_asof of Polars": polars, "ticks(with_quote=True)": ours}, rounds)
    report.ratio("trades_with_quotes_to_polars", joined / plain, goal_max=1)


def _bars(report: Report, client: Client, files: _Files, rounds: int) -> None:
    def by_minute() -> int:
        return sum(len(client.history(ticker, **_RANGE, period="1m", fetch=False)) for ticker in _TICKERS)

    def trades() -> int:
        return sum(len(batch) for ticker in _TICKERS for batch in client.batches(ticker, **_RANGE))

    def by_value() -> int:
        bars = (client.trade_bars(ticker, by="value", size=10**6, **_RANGE).to_arrow() for ticker in _TICKERS)
        return sum(int(one["trades"].to_numpy().sum()) for one in bars)

    works: dict[str, Callable[[], int]] = {"1m bars: DuckDB": partial(_duckdb, _BARS, files)}
    works["1m bars: history()"] = by_minute
    plain, ours = _seconds(report, works, rounds)
    report.ratio("bars_of_a_minute_to_duckdb", ours / plain, goal_max=1.2)
    read, made = _seconds(report, {"reading the trades": trades, "bars by value": by_value}, rounds)
    report.ratio("bars_by_value_to_reading", made / read, goal_max=1.5)


def _memory(report: Report, settings: ClientSettings) -> None:
    ports = json.dumps(settings.model_dump(include={"request_port", "subscribe_port", "transport"}))
    peaks = []
    for days in (1, _DAYS):
        arguments = [ports, _TICKERS[0], str(START_NS), str(START_NS + days * DAY_NS)]
        peaks.append(int(subprocess.check_output([sys.executable, "-c", _PEAK, *arguments])))
        report.add(f"join and bars of {days} days, in batches", peak_mebibytes=peaks[-1])
    report.ratio("memory_at_ten_times_the_range", peaks[1] / peaks[0], goal_max=1.3)


def _clickhouse(report: Report, files: _Files, folder: Path, rounds: int) -> None:
    """It is no dependency of the product. What this environment has already comes first on the path."""
    uv = [str(Path(sys.executable).with_name("uv")), "pip", "install", "-q", f"--python={sys.executable}"]
    subprocess.run([*uv, f"--target={folder / 'peer'}", _PEER], check=True)
    sys.path.append(str(folder / "peer"))
    chdb = importlib.import_module(_PEER)

    def ask(query: str) -> int:
        for table, paths in files.items():
            pattern = Path(paths[0]).parents[2] / "*" / "*" / "*.parquet"
            query = query.replace(f"FROM {table}", f"FROM file('{pattern}', Parquet)")
        return len(chdb.query(f"{query} SETTINGS use_hive_partitioning = 0", "ArrowTable"))

    for name, query in _QUERIES.items():
        _seconds(report, {f"{name}: ClickHouse": partial(ask, query)}, rounds)
