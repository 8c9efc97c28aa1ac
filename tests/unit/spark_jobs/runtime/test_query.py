"""When the driver goes on reading the log itself, and when it hands back to Spark."""

from __future__ import annotations

from contextlib import closing
from unittest.mock import Mock

import pytest

from relay.errors import RetryableError
from relay.eventlog import TICK_TOPIC
from relay.observability import Counters
from spark_jobs.runtime import query
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext
from tests.support.memory_log import MemoryEventLog
from tests.unit.spark_jobs.runtime.test_runner import OffsetsJob


@pytest.fixture
def call_back(tmp_path, monkeypatch):
    """Return a function that calls the query as Spark does. After each micro-batch, the next records arrive."""
    log, arrivals = MemoryEventLog(), []
    settings = JobSettings(topic_partitions=1, checkpoint_folder=str(tmp_path))

    def arrive():
        if not arrivals:
            running._closing.set()
        elif isinstance(count := arrivals.pop(0), Exception):
            raise count
        else:
            for _ in range(count):
                log.append(TICK_TOPIC, key=b"k", value=b"v")

    class FedJob(OffsetsJob):
        def publish(self, results, end):
            super().publish(results, end)
            arrive()

    def call(*counts):
        arrivals[:] = counts
        arrive()
        start.call_args.args[-1](None, 0)
        return job.seen

    monkeypatch.setattr(query, "start_query", start := Mock())
    job = FedJob(JobContext(settings, log, None, Counters()), [])
    with closing(query.JobQuery(None, job)) as running:
        yield call


def test_small_micro_batches_follow_each_other_until_the_query_closes(call_back):
    assert call_back(3, 1, 2) == list(range(6))


def test_a_burst_is_left_to_spark(call_back):
    assert call_back(3, 1, 11) == list(range(4))


def test_spark_catches_up_when_the_driver_is_a_quarter_of_a_micro_batch_ahead(call_back):
    assert call_back(3, 4, 1, 2) == list(range(8))
    assert call_back(0, 1) == list(range(11))


def test_a_failure_in_the_driver_ends_the_query(call_back):
    with pytest.raises(RetryableError, match="no space"):
        call_back(1, 1, OSError("no space"))


def test_a_record_of_the_control_topic_ends_the_wait_of_a_job_that_lets_records_collect(call_back, monkeypatch):
    monkeypatch.setattr(query, "linger_seconds", Mock(return_value=3_600))
    monkeypatch.setattr(query.StreamRunner, "has_control_records", asked := Mock(side_effect=[False, True]))
    assert call_back(3, 1) == list(range(4))
    assert asked.call_count == 2


@pytest.mark.parametrize(("records", "seconds"), [(1, 5), (48, 1), (480, 0.1)])
def test_records_collect_no_longer_than_a_micro_batch_has_room(records, seconds):
    assert query.linger_seconds(5_000, records=records, seconds=1, records_max=64) == seconds
