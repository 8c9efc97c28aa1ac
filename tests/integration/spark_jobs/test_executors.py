"""The steps in Spark's own tasks: routing, broadcast state, and the archive's commit of files that tasks wrote."""

from __future__ import annotations

import random
import threading
from dataclasses import replace
from unittest.mock import Mock

import pytest

from relay.errors import RetryableError
from relay.tables.catalog import open_catalog, open_table
from relay.tables.commits.transaction import LeanTransaction
from relay.tables.upkeep.compaction import CompactionRules, compact
from spark_jobs.bars.engine.values import BarTrade, GapNotice
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.executors import SparkBatch
from spark_jobs.runtime.records import NO_RECORDS
from tests.support.feeds.sharded_feeds import FeedLog, check_bars, check_triggers
from tests.support.seeds import seeds
from tests.support.stored.lake import contents
from tests.support.stored.stream_jobs import DrivenJob
from tests.unit.spark_jobs.runtime.test_sharding import PAIRS

pytestmark = [pytest.mark.spark, pytest.mark.timeout(600)]
SEEDS = seeds(5, new=10)


@pytest.mark.parametrize("seed", SEEDS)
def test_bars_are_those_of_one_builder(spark, tmp_path, seed):
    check_bars(tmp_path, seed, session=spark[0], batches=4)


@pytest.mark.parametrize("seed", SEEDS)
def test_events_of_triggers_over_two_tickers_are_those_of_one_evaluator(spark, tmp_path, seed):
    assert check_triggers(tmp_path, seed, PAIRS, session=spark[0], batches=4) > 0


@pytest.mark.release
def test_the_default_heap_carries_a_large_state_through_many_micro_batches(spark, tmp_path):
    """Ten minutes of one-second bars of 200 tickers are about 40 MB."""
    feeds = FeedLog(tmp_path, random.Random(0))
    job = STREAMING_JOBS["bars"](feeds.context())
    states = job.states = [feeds.rng.randbytes(20 * 10**6) for _ in range(2)]
    job.step = lambda state, parameters, records: (state, None)
    frame = spark[0].createDataFrame(NO_RECORDS).selectExpr("*", "now() AS timestamp")
    for _ in range(20):
        job.states = [output.state for output in SparkBatch(frame, {"topic": {0: 0}}).run(job, [None, None])]
    assert job.states == states


class Archive:
    """A feed and the archive job on it."""

    def __init__(self, folder, session=None):
        self.feeds, self.records, self.seconds = FeedLog(folder, random.Random(1)), [], 0
        self.driven, self.catalog = self.start(session), open_catalog(self.feeds.settings.tables())

    def start(self, session=None):
        return DrivenJob(lambda: STREAMING_JOBS["ticks"](self.feeds.context()), session)

    def feed(self):
        self.records += [record for _ in range(5) for record in self.feeds.next_second()]
        self.seconds += 5

    def assert_stored_once(self):
        tables = self.feeds.settings.tables()
        rows = contents(tables, "ticks", key=("ticker", "trade_number")).to_pylist()
        trades = {
            (r.ticker, r.payload.number, r.payload.price) for r in self.records if isinstance(r.payload, BarTrade)
        }
        assert [(row["ticker"], row["trade_number"], row["price"]) for row in rows] == sorted(trades)
        assert len(contents(tables, "gaps", key=("ticker",))) == sum(
            isinstance(r.payload, GapNotice) for r in self.records
        )
        assert len(contents(tables, "quarantine", key=("offset",))) == self.seconds


def test_executors_write_one_file_for_each_partition_and_quarantine_bad_records(spark, tmp_path):
    archive = Archive(tmp_path, spark[0])
    for cores in (6, 0, 2):
        archive.feed()
        archive.driven.turn(cores=cores)
    archive.assert_stored_once()
    for snapshot in open_table(archive.catalog, "ticks").snapshots():
        assert snapshot.summary["added-data-files"] == snapshot.summary["changed-partition-count"]


@pytest.mark.parametrize("cores", [0, 1])
def test_a_slow_sink_commits_a_backlog_in_parts(spark, tmp_path, monkeypatch, cores):
    monkeypatch.setattr("spark_jobs.runtime.pace.BatchSizer.measure", Mock())
    archive = Archive(tmp_path, spark[0])
    runner = archive.driven.runner
    archive.feed()
    [topic] = runner.cursors
    runner._pace.records_max = sum(runner.job.context.log.end_offsets(topic)) // 3
    archive.driven.turn(cores=cores)
    archive.assert_stored_once()
    assert len(open_table(archive.catalog, "ticks").snapshots()) >= 2


def test_a_large_batch_is_stored_a_bucket_at_a_time_with_the_same_rows(tmp_path, monkeypatch):
    monkeypatch.setattr("spark_jobs.sink.step._WHOLE_BYTES_MAX", 100)
    archive = Archive(tmp_path)
    for cores in (2, 0, 4):
        archive.feed()
        archive.driven.turn(cores=cores)
    archive.assert_stored_once()


@pytest.mark.parametrize("shards", [1, 2])
def test_shards_without_records_get_their_parameters(spark, tmp_path, shards):
    job = STREAMING_JOBS["bars"](FeedLog(tmp_path, random.Random(0)).context())
    job.states = [b""] * shards
    job.step = lambda state, parameters, records: (state, parameters)
    frame = spark[0].createDataFrame(NO_RECORDS).selectExpr("*", "now() AS timestamp")
    outputs = SparkBatch(frame, {"topic": {0: 0}}).run(job, range(shards))
    assert [output.result for output in outputs] == list(range(shards))


@pytest.mark.parametrize(("rows", "is_cluster", "calls"), [(1, False, 1), (1, True, 0), (100_000, False, 0)])
def test_only_a_large_commit_on_one_machine_makes_the_jobs_give_way(tmp_path, monkeypatch, rows, is_cluster, calls):
    monkeypatch.setattr("spark_jobs.sink.job._BUSY_ROWS", rows)
    archive = Archive(tmp_path)
    job = archive.driven.job
    job.context = replace(job.context, is_cluster=is_cluster, on_busy=Mock())
    archive.feed()
    archive.driven.turn(cores=2)
    assert job.context.on_busy.call_count == calls


def test_retried_tasks_and_a_race_lost_to_compaction_double_nothing(tmp_path, monkeypatch):
    archive, commit, compacted = Archive(tmp_path), LeanTransaction.commit_transaction, []

    def overtaken(transaction):
        if transaction._table.name()[-1] == "ticks":
            monkeypatch.undo()
            rules = CompactionRules(small_files_min=2)
            compacted.append(
                compact(archive.catalog, "ticks", rules, closed_before_ns=2**63, stopping=threading.Event())
            )
        return commit(transaction)

    for turn in range(3):
        if turn == 2:
            monkeypatch.setattr(LeanTransaction, "commit_transaction", overtaken)
        archive.feed()
        archive.driven.turn(cores=2)
    assert compacted[0].commits == 1
    archive.assert_stored_once()


def test_a_second_writer_is_refused(tmp_path):
    archive = Archive(tmp_path)
    second = archive.start()
    archive.feed()
    archive.driven.turn(cores=2)
    archive.feed()
    with pytest.raises(RetryableError, match="another ticks job"):
        second.turn(cores=2)
    archive.driven.turn(cores=2)
    archive.assert_stored_once()
