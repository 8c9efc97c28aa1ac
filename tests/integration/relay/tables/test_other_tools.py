"""The manual's ways to open the tables with other tools read each row once, also beside uncommitted files."""

import os
import re
import subprocess
from pathlib import Path

import pyarrow.compute as pc
import pytest

from benchmarks.trades import START_NS, invented
from relay.supervisor.java import find_java
from relay.tables import TableSettings
from relay.tables.schema import TICKS_TABLE
from relay.tables.store.bulk import BulkWriter
from tests.support.other_programs import installed
from tests.support.stored.lake import lake_in
from tests.support.stored.research import made_up_book, store_books
from tests.support.stored.stored_files import compact_all, stored_paths

PAGE = Path(__file__).resolve().parents[4] / "docs/tables.md"
SUMS = (
    "SELECT count(*), sum(trade_number), max(time_ns), sum(price) FROM {ticks} UNION ALL "
    "SELECT count(*), sum(sequence), max(time_ns), max({best_bid}) FROM {books} ORDER BY 1"
)
DUCKDB = """
import duckdb, sys
for row in duckdb.sql(sys.argv[1]).fetchall():
    print("row", *(int(cell) for cell in row))
"""
SPARK = """
import sys
from pyspark.sql import SparkSession
builder = SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false")
for line in sys.argv[2].strip().splitlines():
    builder = builder.config(*line.split())
for row in builder.getOrCreate().sql(sys.argv[1]).collect():
    print("row", *(int(cell) for cell in row))
"""


def test_pyiceberg_polars_and_duckdb_count_the_same_trades(tmp_path, monkeypatch, capsys):
    lake = tmp_path / ".data/lake"
    lake.mkdir(parents=True)
    writer = BulkWriter(TableSettings(f"sqlite:///{lake}/catalog.db", f"file://{lake}/warehouse"))
    for ticker, count in (("BTC/USDT.BINANCE", 700), ("ETH/USDT.BINANCE", 300)):
        view = writer.view(TICKS_TABLE, ticker)
        rows = invented(ticker, count, first=1, start_ns=START_NS, span_ns=10**9)
        view.write(rows)
        writer.commit(view, view.write(rows))
    monkeypatch.chdir(tmp_path)
    capsys.readouterr()
    exec("\n".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)), {})
    assert capsys.readouterr().out.split() == ["700"] * 3


@pytest.fixture
def expected(tmp_path):
    """Store trades and a book, and return what ``SUMS`` prints of them."""
    (tmp_path / "lake").mkdir()
    tables = TableSettings(f"sqlite:///{tmp_path}/lake/catalog.db", f"file://{tmp_path}/lake/warehouse")
    writer = BulkWriter(tables)
    view = writer.view(TICKS_TABLE, "BTC/USDT.BINANCE")
    trades = invented(view.ticker, 50_000, first=1, start_ns=START_NS, span_ns=10**9)
    writer.commit(view, view.write(trades))
    book = made_up_book(view.ticker, 1)
    store_books(tables, [book], files=1)
    compact_all(tables)
    bids = pc.list_flatten(book.rows["bid_prices"])
    rows = (
        (len(book.rows), pc.sum(book.rows["sequence"]), pc.max(book.rows["time_ns"]), pc.max(bids)),
        (len(trades), pc.sum(trades["trade_number"]), pc.max(trades["time_ns"]), pc.sum(trades["price"])),
    )
    return [" ".join(["row", str(count), *(str(int(cell.as_py())) for cell in cells)]) for count, *cells in rows]


def printed(package, *arguments):
    environment = os.environ | {"JAVA_HOME": str(find_java().home), "SPARK_LOCAL_IP": "127.0.0.1", "PYTHONPATH": ""}
    # These old releases do not run on Python 3.14.
    output = subprocess.check_output([installed(package, "3.11"), "-c", *arguments], env=environment, text=True)
    return [line for line in output.splitlines() if line.startswith("row ")]


def oldest(reader):
    return re.search(rf"^\| {reader} \| ([\d.]+\d)", PAGE.read_text(), re.MULTILINE)[1]


@pytest.mark.release
@pytest.mark.timeout(600)
def test_the_oldest_duckdb_of_the_manual_reads_the_files(tmp_path, expected):
    paths = {name: list(map(str, stored_paths(lake_in(tmp_path / "lake"), name))) for name in ("ticks", "books")}
    files = {name: f"read_parquet({own})" for name, own in paths.items()}
    query = SUMS.format(**files, best_bid="list_max(bid_prices)")
    assert printed(f"duckdb=={oldest('DuckDB')}", DUCKDB, query) == expected


@pytest.mark.release
@pytest.mark.timeout(1_800)
def test_the_oldest_iceberg_runtime_of_the_manual_reads_the_tables(tmp_path, expected):
    [settings] = re.findall(r"```text\n(.*?)```", PAGE.read_text().replace("FOLDER", str(tmp_path)), re.DOTALL)
    version = oldest("Iceberg's Spark runtime")
    jars = f"org.apache.iceberg:iceberg-spark-runtime-3.5_2.12:{version},org.xerial:sqlite-jdbc:3.53.4.0"
    query = SUMS.format(ticks="lake.market.ticks", books="lake.market.books", best_bid="array_max(bid_prices)")
    assert printed("pyspark==3.5.7", SPARK, query, f"{settings}spark.jars.packages {jars}") == expected
