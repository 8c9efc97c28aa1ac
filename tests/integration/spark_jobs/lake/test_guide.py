"""The examples of docs/spark.md, each run in a process that starts its own session."""

import os
import subprocess
import sys
import uuid
from contextlib import closing

import pytest
import tomlkit

from relay.eventlog import TICK_TOPIC, platform_topics
from relay.eventlog.kafka import KafkaEventLog
from relay.model.tickers import parse_ticker
from relay.model.times import parse_iso_ns
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import market_pb2
from relay.supervisor.java import find_java
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.manual import ROOT, blocks_of
from tests.support.stored.batches import BTC
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import lake_in
from tests.support.stored.own_spark import book_stored_twice, write_config
from tests.support.stored.research import made_up_market, store, store_books

pytestmark = [pytest.mark.spark, pytest.mark.timeout(900)]
PEPE = "PEPE/USDT.BINANCE"
BLOCKS = blocks_of("docs/spark.md")
NEW_SESSION, OWN_SESSION, VWAP, MISSING, *LATER = (code for language, code in BLOCKS if language == "python")
SHOWN = [code for language, code in BLOCKS if language == "text"]
LOOPBACK = {"SPARK_LOCAL_IP": "127.0.0.1", "AWS_EC2_METADATA_DISABLED": "true"}


def import_cheap_trades(folder, tables):
    """Store trades whose VWAP Spark's decimals would round to 0.000001, with a hole between them."""
    rows = [f"{n},2024-03-05T12:{n:02}:00Z,0.00000149,{n}000000,buy" for n in (1, 2, 3, 4, 41, 42, 43, 44)]
    (folder / "trades.csv").write_text("\n".join(["id,time,price,amount,side", *rows, ""]))
    run_import(ImportRequest([folder / "trades.csv"], parse_ticker(PEPE)), tables)


def printed_by(folder, *blocks, **environment):
    command = [sys.executable, "-c", "\n".join(blocks)]
    done = subprocess.run(
        command, cwd=folder, env=os.environ | LOOPBACK | environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr[-5_000:]
    return done.stdout


@pytest.mark.kafka
def test_the_guide_and_the_example_print_what_is_shown(kafka, tmp_path):
    data = tmp_path / ".data"
    data.mkdir()
    tables = lake_in(data)
    copied_tables(tables)
    import_cheap_trades(tmp_path, tables)
    store(tables, [made_up_market(BTC, 0)], files=1)
    store_books(tables, [book_stored_twice(BTC)], files=1)
    prefix = f"{uuid.uuid4().hex[:8]}-"
    write_config(data, tables, log_bootstrap_servers=kafka.bootstrap_servers, topic_prefix=prefix)
    with closing(KafkaEventLog(kafka.bootstrap_servers, client_id="test")) as log:
        log.ensure_topics(platform_topics(prefix=prefix, partitions=2, retention_hours=1))
        for number in (1, 2, 2, 3):
            time_ns = parse_iso_ns("2024-03-05T13:00:00Z") + number
            tick = market_pb2.Tick(
                ticker=PEPE, trade_id=str(number), timestamp=time_ns, price=149, price_decimals=8, amount=number
            )
            log.append(prefix + TICK_TOPIC, key=PEPE.encode(), value=encode_record(tick)).result(30)
    rounded = VWAP.replace("FROM ticks", "FROM lake.market.ticks")
    example = (ROOT / "examples" / "spark_tables.py").read_text()

    printed = printed_by(tmp_path, NEW_SESSION, VWAP, MISSING, *LATER, rounded, example)

    assert [shown for shown in SHOWN if "…" not in shown and shown not in printed] == []
    assert "|0.0000010000|" in printed
    counts = dict(line.split() for line in printed.splitlines() if line.startswith(("books ", "lake.market.books ")))
    assert 0 < int(counts["books"]) < int(counts["lake.market.books"])
    [markouts] = (line for line in printed.splitlines() if line.startswith(f"|{BTC}|"))
    assert "NULL" not in markouts


@pytest.mark.release
def test_an_own_session_reads_postgres_and_s3_with_the_read_only_account_of_the_store(team_tables, tmp_path):
    import_cheap_trades(tmp_path, team_tables.settings)
    [settings] = (tomlkit.parse(code) for language, code in BLOCKS if language == "toml")
    job = settings["job"]
    assert set(job["catalog_properties"]) == set(team_tables.reader_properties)
    job.update(catalog_uri=team_tables.settings.catalog_uri, warehouse=team_tables.settings.warehouse)
    job["catalog_properties"].update(team_tables.reader_properties)
    (tmp_path / "compose.toml").write_text(tomlkit.dumps(settings))
    printed = printed_by(tmp_path, OWN_SESSION.replace('".data"', 'config="compose.toml"'), VWAP, MISSING)
    assert SHOWN[0] in printed
    assert SHOWN[1] in printed


@pytest.mark.release
def test_a_session_without_the_connectors_is_told_how_to_get_them(tmp_path):
    tables = lake_in(tmp_path)
    copied_tables(tables)
    script = """
import pytest
from pyspark.sql import SparkSession
from relay.errors import SettingsError
from spark_jobs.lake import open_lake

with pytest.raises(SettingsError, match="spark_options"):
    open_lake(spark=SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false").getOrCreate())
"""
    variables = {"RELAY_JOB_CATALOG_URI": tables.catalog_uri, "RELAY_JOB_WAREHOUSE": tables.warehouse}
    printed_by(tmp_path, script, JAVA_HOME=str(find_java().home), **variables)
