"""Spark and PyIceberg on the same tables: one name, one instant, and a merge in the session of its batch."""

from __future__ import annotations

import shutil
from dataclasses import replace

import duckdb
import pyarrow as pa
import pytest

from benchmarks.trades import invented
from relay.model.ranges import Range
from relay.observability import Counters
from relay.supervisor.folder.moved_tables import adopt_moved_tables
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg import data_files
from relay.tables.iceberg.checked_reads import ChecksumProtection
from relay.tables.offsets import SourceOffsets
from relay.tables.reader import open_tables
from relay.tables.schema import OHLC_COLUMNS, OHLC_TABLE, TABLE_COLUMNS
from relay.tables.store.bulk import BulkWriter
from relay.tables.writer import open_writable_tables
from spark_jobs.fetch.bars.contradictions import ContradictionLog
from spark_jobs.fetch.bars.writers import SparkBarsWriter
from tests.support.servers.postgres import running_postgres
from tests.support.servers.spark import session_on
from tests.support.stored.batches import BASE_NS, BTC, MINUTE_NS, batch, record
from tests.support.stored.lake import bars, contents, lake_in
from tests.support.stored.research import made_up_book
from tests.support.stored.spark_lake import SparkLake
from tests.support.stored.stored_files import compact_all, flip, stored_paths
from tests.support.stored.stream_jobs import history_batch

pytestmark = [pytest.mark.spark, pytest.mark.timeout(600)]

TOPIC = "market-ohlc"
COLUMNS = "topic string, partition int, offset bigint, key binary, value binary"
KNOWN = SourceOffsets("history", "c", "t")


@pytest.fixture
def lake(spark, tmp_path) -> SparkLake:
    return SparkLake(spark, tmp_path)


def test_tables_of_either_side_are_seen_by_the_other_under_the_one_name_case_132(lake):
    seen = {row["tableName"] for row in lake.session.sql(f"SHOW TABLES IN {lake.name}.market").collect()}
    assert seen == set(TABLE_COLUMNS)


def test_both_read_the_same_instant_whoever_wrote_it_case_46(lake, spark, tmp_path):
    lake.tables.merge_bars(bars(range(2)), reached=KNOWN.advanced({0: 1}), batch_id=0)
    columns = ", ".join(OHLC_COLUMNS.names[1:])
    table = f"{lake.name}.market.ohlc"
    lake.session.sql(f"INSERT INTO {table} SELECT 'ETH/USDT.BINANCE' AS ticker, {columns} FROM {table}")
    found = contents(lake.settings, OHLC_TABLE, key=("ticker", "start"))
    starts = found["start"].cast("int64").to_pylist()
    assert starts[:2] == starts[2:]
    rows = lake.session.sql(f"SELECT unix_micros(start) FROM {table} ORDER BY ticker, start").collect()
    assert [row[0] for row in rows] == starts
    adopt_moved_tables(lake.settings, report=pytest.fail)
    # Manifests of both writers survive a move of the folder.
    lake.tables.sync(OHLC_TABLE)
    checksum, moved = lake.checksum(OHLC_TABLE), shutil.copytree(tmp_path, tmp_path.with_name("moved"))
    shutil.rmtree(tmp_path / "warehouse")
    settings = replace(lake_in(moved), catalog_name=lake.name)
    adopt_moved_tables(settings, report=print)
    assert contents(settings, OHLC_TABLE, key=("ticker", "start")) == found
    lake.session = session_on(spark, settings)
    assert lake.checksum(OHLC_TABLE) == checksum


def test_spark_logs_in_to_postgres_with_a_password_that_needs_quoting(spark, tmp_path):
    with running_postgres() as uri:
        settings = replace(lake_in(tmp_path), catalog_uri=uri)
        open_writable_tables(settings)
        assert len(session_on(spark, settings).sql("SHOW TABLES IN lake.market").collect()) == len(TABLE_COLUMNS)


def test_a_merge_works_in_the_session_that_its_batch_belongs_to_case_142(lake):
    """What a micro-batch is made into lives in its own session; the one that began the query cannot see it."""
    other = lake.session.newSession()
    for key, value in lake.properties.items():
        other.conf.set(key, value)
        lake.session.conf.unset(key)
    try:
        frame = other.createDataFrame([(TOPIC, 0, 0, BTC.encode(), bytearray(record(batch(range(3)))))], COLUMNS)
        micro = history_batch(frame.toArrow(), batch_id=0, frame=frame)
        writer = SparkBarsWriter(lake.name, ContradictionLog(Counters()))
        assert writer.merge(micro, TOPIC, KNOWN, KNOWN.advanced({0: 1}))
        assert not [view for view in lake.session.catalog.listTables() if view.isTemporary]
    finally:
        for key, value in lake.properties.items():
            lake.session.conf.set(key, value)
    starts = contents(lake.settings, OHLC_TABLE, key=("start",))["start"].cast("int64").to_pylist()
    assert starts == [(BASE_NS + minute * MINUTE_NS) // 1000 for minute in range(3)]


def test_spark_duckdb_and_pyiceberg_read_the_encodings_of_tick_files(lake):
    rows = invented(BTC, 50_000, first=1, start_ns=BASE_NS, span_ns=MINUTE_NS)
    sequences = pa.array([None if n % 7 == 0 else n * 2**40 for n in range(len(rows))], pa.int64())
    rows = rows.set_column(rows.column_names.index("sequence"), "sequence", sequences)
    lake.tables.append_ticks(rows, reached=SourceOffsets("ticks", "c", "t"), batch_id=0)
    assert contents(lake.settings, "ticks", key=("trade_number",)).cast(rows.schema) == rows
    by_spark = lake.session.table(f"{lake.name}.market.ticks").toArrow()
    assert by_spark.sort_by("trade_number").cast(rows.schema) == rows
    files = f"{lake.settings.warehouse.removeprefix('file://')}/market/ticks/data/**/*.parquet"
    by_duckdb = pa.table(duckdb.read_parquet(files, hive_partitioning=False).order("trade_number"))
    assert by_duckdb.cast(rows.schema) == rows


@pytest.mark.parametrize("turn", [1, 2])
def test_spark_and_duckdb_read_the_other_encodings_that_compaction_may_choose(lake, monkeypatch, turn):
    def forced(_rows, candidates, _options):
        return {path: list(own)[turn % len(own)] for path, own in candidates.items()}

    monkeypatch.setattr(data_files, "smallest_encodings", forced)
    stored = {"ticks": invented(BTC, 9_000, first=1, start_ns=BASE_NS, span_ns=MINUTE_NS)}
    stored["books"] = made_up_book(BTC, 1).rows
    writer = BulkWriter(lake.settings)
    for name, rows in stored.items():
        view = writer.view(name, BTC)
        writer.commit(view, view.write(rows))
    compact_all(lake.settings)
    for name, rows in stored.items():
        by_spark = lake.session.table(f"{lake.name}.market.{name}").toArrow()
        files = list(map(str, stored_paths(lake.settings, name)))
        for found in (by_spark, pa.table(duckdb.read_parquet(files, hive_partitioning=False))):
            assert found.sort_by(rows.column_names[1]).cast(rows.schema) == rows


@pytest.mark.release
def test_a_merge_writes_page_checksums_and_copies_no_damage(lake):
    frame = lake.session.createDataFrame([(TOPIC, 0, 0, BTC.encode(), bytearray(record(batch(range(3)))))], COLUMNS)
    micro = history_batch(frame.toArrow(), batch_id=0, frame=frame)
    writer = SparkBarsWriter(lake.name, ContradictionLog(Counters()), check_bars=lake.tables.check_bars)
    assert writer.merge(micro, TOPIC, KNOWN, KNOWN.advanced({0: 1}))
    [verdict] = open_tables(lake.settings).check_files("ohlc", BTC, within=Range(BASE_NS, BASE_NS + 1))
    assert verdict.protection is ChecksumProtection.PAGES
    [path] = stored_paths(lake.settings, OHLC_TABLE)
    flip(path)
    with pytest.raises(DamagedFileError, match=path.name):
        writer.merge(micro, TOPIC, KNOWN, KNOWN.advanced({0: 1}))
