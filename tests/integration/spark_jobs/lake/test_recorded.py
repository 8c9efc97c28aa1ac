"""The library's results on real traffic of Binance equal the SDK's, in one process and with two workers."""

import os
import subprocess
import sys

import pyarrow as pa
import pytest
from pyspark.sql import SparkSession

from relay_client import Client, ClientSettings
from spark_jobs.batch.tick_sums import BAR_COLUMNS
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.lake import open_lake, spark_options
from tests.support.client_world import ready_world
from tests.support.manual import ROOT
from tests.support.servers.spark_cluster import SparkCluster
from tests.support.stored.own_spark import assert_same_rows, lake_on, write_config

pytestmark = [pytest.mark.spark, pytest.mark.timeout(1_200)]
SPOT = "BTC/USDT.BINANCE"
PERPETUAL = "BTC/USDT:USDT.BINANCE"
FILES = "binance-spot-btcusdt-2024.gz", "binance-usdm-btcusdt-2024.gz", "binance-usdm-alts-2021.gz"
SPAN = {"start": "2024-08-08T23:55:00Z", "end": "2024-08-08T23:59:00Z"}
TRADE = "ticker", "trade_number"
ROW = "ticker", "number"
RANGE = "ticker", "kind", "start_ns"


def check_calls(lake, client):
    joined = {"markouts": ["1s", "-100ms"], "mid_of": PERPETUAL, **SPAN}
    assert_same_rows(
        lake.quoted_trades(SPOT, **joined), client.ticks(SPOT, with_quote=True, **joined).to_arrow(), *TRADE
    )
    sized = {"by": "value", "size": 250_000, **SPAN}
    assert_same_rows(lake.trade_bars(SPOT, **sized), client.trade_bars(SPOT, **sized).to_arrow(), "first_trade_id")
    bars = client.history(SPOT, period="10s", fetch=False, **SPAN).to_arrow()
    assert_same_rows(lake.bars("BTC/USDT.*", period="10s", **SPAN), bars.select(BAR_COLUMNS), "start")
    sampled = {"every": "2s", "depth": 3, **SPAN}
    samples = pa.concat_tables(client.book_samples(one, **sampled).to_arrow() for one in (SPOT, PERPETUAL))
    assert_same_rows(lake.book_samples("BTC/*", **sampled), samples, "ticker", "time_ns")


def check_views(lake, client):
    lake.create_views(markouts="1s")
    queries = {
        "FROM ticks": TRADE,
        "FROM quotes": ROW,
        "FROM books": ROW,
        "SELECT ticker, trade_number, bid_price, ask_amount, mid_1s, quote_clock FROM quoted_ticks": TRADE,
        "FROM grades": RANGE,
    }
    for query, key in queries.items():
        assert_same_rows(lake.spark.sql(query), client.sql(query), *key)
    assert_same_rows(
        lake.across("BTC", every="10s", **SPAN),
        client.across("BTC", every="10s", **SPAN).to_arrow(),
        "ticker",
        "time_ns",
    )


@pytest.fixture(scope="module")
def world(tmp_path_factory, recorded_data):
    folder = tmp_path_factory.mktemp("recorded")
    with ready_world(folder) as world:
        for name in FILES:
            run_import(ImportRequest([recorded_data / "books" / name], None), world.tables)
        world.config = write_config(folder, world.tables)
        yield world


@pytest.mark.parametrize("check", [check_calls, pytest.param(check_views, marks=pytest.mark.release)])
def test_in_one_process(spark, world, check):
    with world.client() as client:
        check(lake_on(spark, world.config), client)


@pytest.mark.release
def test_with_two_workers(world, tmp_path):
    cluster = SparkCluster(tmp_path)
    try:
        # A process has only one Spark, and this one's is the shared local session.
        ports = [str(world.ports[name]) for name in ("request", "subscribe")]
        command = [sys.executable, "-m", __name__, world.config, cluster.url, *ports]
        subprocess.run(command, env=os.environ | cluster.environment, cwd=ROOT, check=True)
        assert min(cluster.tasks(0), cluster.tasks(1)) > 0
    finally:
        cluster.close()


def check_on_cluster(config, master, request_port, subscribe_port):
    options = {"spark.ui.enabled": "false", "spark.executor.memory": "600m", "spark.sql.shuffle.partitions": "4"}
    builder = SparkSession.builder.master(master).config(map=options | spark_options(config=config))
    lake = open_lake(config=config, spark=builder.getOrCreate(), exact=True)
    with Client(settings=ClientSettings(request_port=int(request_port), subscribe_port=int(subscribe_port))) as client:
        check_calls(lake, client)
        check_views(lake, client)
    lake.spark.stop()


if __name__ == "__main__":
    check_on_cluster(*sys.argv[1:])
