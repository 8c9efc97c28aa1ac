"""Where a micro-batch runs, and that each record reaches the step once whoever reads it."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pyarrow.compute as pc
import pytest

from relay.errors import RetryableError
from relay.eventlog import TICK_TOPIC
from relay.observability import Counters
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext, StreamJob, StreamSpec
from tests.support.feeds.sharded_feeds import append_bundled
from tests.support.memory_log import MemoryEventLog
from tests.support.stored.stream_jobs import DrivenJob


class OffsetsJob(StreamJob):
    """Collects the offsets of its records."""

    def __init__(self, context: JobContext, seen: list[int], trigger_ms: int = 0) -> None:
        spec = StreamSpec("job", (TICK_TOPIC,), trigger_ms, batch_records_max=20, driver_records_max=10)
        super().__init__(context, spec, lambda state, _, records: (state, records["offset"].to_pylist()))
        self.seen = seen

    def restore(self, identities):
        return {TICK_TOPIC: {0: max(self.seen, default=-1) + 1}}

    def parameters(self, control, executor_cores):
        return [None]

    def publish(self, results, end):
        self.seen += sorted(results[0])


@pytest.fixture
def driven() -> DrivenJob:
    context, seen = JobContext(JobSettings(topic_partitions=1), MemoryEventLog(), None, Counters()), []
    return DrivenJob(lambda: OffsetsJob(context, seen))


def append(driven: DrivenJob, count: int) -> None:
    for _ in range(count):
        driven.job.context.log.append(TICK_TOPIC, key=b"k", value=b"v")


def counted(driven: DrivenJob, *names: str) -> list[int]:
    return [driven.job.context.counters.get(f"job.{name}") for name in names]


def test_a_backlog_goes_to_executors_and_its_rest_returns_to_the_driver(driven):
    append(driven, 10)
    driven.runner.process(0, lambda _: pytest.fail("a small micro-batch needs no Spark task"))
    append(driven, 45)
    for _ in range(4):
        driven.turn(cut=lambda start, end: min(start + 20, end))
    assert driven.job.seen == list(range(55))
    assert counted(driven, "batches.in_driver", "batches.in_executors", "records.followed", "records") == [2, 2, 15, 55]


@pytest.mark.parametrize(
    ("trigger_ms", "left", "has_backlog"), [(25_000, 0, False), (5_000, 2, False), (5_000, 11, True), (250, 1, True)]
)
def test_with_rare_commits_a_small_rest_waits_for_the_next_one(trigger_ms, left, has_backlog):
    context = JobContext(JobSettings(topic_partitions=1), MemoryEventLog(), None, Counters())
    seen = []
    driven = DrivenJob(lambda: OffsetsJob(context, seen, trigger_ms))
    append(driven, 20 + left)
    driven.turn(cut=lambda start, _: start + 20)
    assert driven.runner.has_backlog == has_backlog
    driven.turn()
    assert seen == list(range(20 + left))
    assert not driven.runner.has_backlog


@pytest.mark.parametrize("count", [5, 45], ids=["in the driver", "on executors"])
def test_the_newest_processed_record_is_dated_also_after_a_restart(count):
    clock = iter(range(10**9, 10**15, 10**9))
    context = JobContext(JobSettings(topic_partitions=1), MemoryEventLog(clock=clock.__next__), None, Counters())
    seen = []
    driven = DrivenJob(lambda: OffsetsJob(context, seen))
    append(driven, count)
    driven.turn(cut=lambda start, end: min(start + 20, end))
    [newest] = context.log.read(TICK_TOPIC, partition=0, from_offset=seen[-1], limit=1)
    assert driven.runner.newest_ms == newest.timestamp_ns // 1_000_000
    append(driven, 3)
    restarted = DrivenJob(lambda: OffsetsJob(context, seen)).runner
    restarted.load_newest_record_time()
    assert restarted.newest_ms == newest.timestamp_ns // 1_000_000


def test_spark_reads_a_small_micro_batch_that_the_driver_cannot(driven, monkeypatch):
    def refuse(_, **_options):
        raise RetryableError("the log is unavailable")

    append(driven, 5)
    with monkeypatch.context() as patch:
        patch.setattr(driven.job.context.log, "follow", refuse)
        driven.turn(cut=lambda start, _: start + 3)
    driven.turn()
    assert driven.job.seen == list(range(5))
    assert counted(driven, "follower.failures", "records.followed", "batches.in_executors") == [1, 2, 0]


def test_records_that_retention_has_removed_are_counted_and_the_job_continues(driven, monkeypatch):
    append(driven, 15)
    monkeypatch.setattr(driven.job.context.log, "start_offsets", lambda _: [3])
    driven.turn()
    assert driven.job.seen == list(range(3, 15))
    assert counted(driven, "records.skipped_by_the_log", "records.lost_to_retention") == [3, 3]


def test_offsets_for_which_tasks_find_no_record_are_counted_as_lost(driven):
    def open_without_two(starts):
        batch = driven.batch_opener(cores=1)(starts)
        batch.records = batch.records.filter(~pc.field("offset").isin([0, 7]))
        return batch

    append(driven, 15)
    driven.runner.process(0, open_without_two)
    assert len(driven.job.seen) == 13
    assert counted(driven, "records.skipped_by_the_log", "batches.in_executors") == [2, 1]


def test_a_closed_job_reads_nothing(driven, monkeypatch):
    append(driven, 5)
    driven.close()
    monkeypatch.setattr(driven.job.context.log, "follow", lambda _: pytest.fail("the log is read"))
    with pytest.raises(RetryableError, match="interrupted"):
        driven.turn()


def test_the_ticks_in_its_records_decide_where_a_micro_batch_runs(driven):
    driven.job.spec = replace(driven.job.spec, driver_ticks_max=250)
    full = HEADER.pack(BATCH_PREFIX, 1) + bytes(100 * ROW.size)
    for value, count in ((full, 2), (full, 3), (full, 2), (b"v", 1), (b"v", 10)):
        for _ in range(count):
            driven.job.context.log.append(TICK_TOPIC, key=b"k", value=value)
        driven.turn()
    assert driven.job.seen == list(range(18))
    assert counted(driven, "ticks.in_driver", "ticks.in_executors") == [411, 300]


def test_a_job_on_tasks_reads_nothing_itself_and_spreads_only_large_micro_batches(driven, monkeypatch):
    driven.job.spec = replace(driven.job.spec, is_on_tasks=True)
    monkeypatch.setattr(driven.job, "parameters", asked := Mock(return_value=[None]))
    for count in (10, 11):
        append(driven, count)
        driven.runner._spec = driven.job.spec
        driven.runner.process(0, driven.batch_opener(cores=2))
    assert driven.job.seen == list(range(21))
    assert counted(driven, "records.followed", "batches.in_driver", "batches.in_executors") == [0, 0, 2]
    assert [call.args[1] > 0 for call in asked.call_args_list] == [False, True]


def test_heartbeats_in_every_other_micro_batch_do_not_send_it_to_executors(driven):
    driven.job.spec = replace(driven.job.spec, driver_ticks_max=250)
    full = HEADER.pack(BATCH_PREFIX, 1) + bytes(100 * ROW.size)
    for heartbeats in (9, 0, 9, 0, 9):
        for value in [full, *[b"v"] * heartbeats]:
            driven.job.context.log.append(TICK_TOPIC, key=b"k", value=value)
        driven.turn()
    assert counted(driven, "ticks.in_driver", "ticks.in_executors") == [527, 0]


@pytest.mark.parametrize("is_cluster", [False, True])
def test_sinks_run_on_executors_and_one_setting_sends_every_job_there(is_cluster):
    assert JobContext(JobSettings(), None, None, Counters(), is_cluster=is_cluster).driver_limits("sink") == (0, 0)
    forced = JobContext(JobSettings(driver_ticks_max=0), None, None, Counters())
    assert {forced.driver_limits(job) for job in ("sink", "bars", "triggers")} == {(0, 0)}


def test_an_idle_job_skips_any_backlog_unread_and_gets_the_records_that_come_with_its_parameters(driven, monkeypatch):
    monkeypatch.setattr(OffsetsJob, "is_idle", True, raising=False)
    append(driven, 45)
    driven.runner.process(0, lambda _: pytest.fail("skipping needs no Spark task"))
    append(driven, 2)
    monkeypatch.setattr(
        OffsetsJob, "parameters", lambda *_: monkeypatch.setattr(OffsetsJob, "is_idle", False) or [None]
    )
    driven.turn()
    assert driven.job.seen == [45, 46]
    assert counted(driven, "records.followed", "records") == [2, 47]


def test_a_backlog_of_bundles_is_processed_in_parts_that_are_limited_by_their_members(driven, monkeypatch):
    append_bundled(driven.job.context.log, TICK_TOPIC, [(b"%d" % number, b"v") for number in range(2_000)])
    parts = []
    monkeypatch.setattr(driven.job, "publish", lambda results, _: parts.append(results[0]))
    driven.turn()
    assert sorted(offset for part in parts for offset in part) == sorted([*range(20)] * 100)
    assert max(map(len, parts)) <= 300
    assert counted(driven, "records") == [20]


def test_the_timer_verifies_a_topic_only_if_no_micro_batch_has(driven, monkeypatch):
    log = driven.job.context.log
    append(driven, 1)
    driven.turn()
    monkeypatch.setattr(log, "identity", Mock(wraps=log.identity))
    for calls in range(3):
        driven.runner.verify_periodically()
        assert log.identity.call_count == calls


def test_the_lag_counts_the_members_of_bundles(driven):
    append_bundled(driven.job.context.log, TICK_TOPIC, [(b"%d" % number, b"v") for number in range(400)])
    driven.runner.process(0, None)
    assert driven.runner.lag == {TICK_TOPIC: 200}


def test_a_consumer_is_patient_while_its_job_lets_records_collect_and_misses_none(driven, monkeypatch):
    log = driven.job.context.log
    monkeypatch.setattr(log, "follow", follow := Mock(wraps=log.follow))
    for linger_ms in (0, 5_000, 5_000, 0, 0):
        monkeypatch.setattr(OffsetsJob, "linger_ms", linger_ms)
        append(driven, 2)
        driven.turn()
    assert [call.kwargs["is_patient"] for call in follow.call_args_list] == [False, True, False]
    assert driven.job.seen == list(range(10))
