"""Jobs store while Spark starts, and their queries go on from there."""

import threading
from contextlib import closing
from unittest.mock import Mock

import pytest

from relay.eventlog import TICK_TOPIC
from relay.observability import Counters
from spark_jobs.run import create_supervised_query
from spark_jobs.runtime import query
from spark_jobs.runtime.head_start import StartupJobRunner
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext
from tests.support.memory_log import MemoryEventLog
from tests.unit.spark_jobs.runtime.test_runner import OffsetsJob


@pytest.fixture
def job(tmp_path):
    settings = JobSettings(topic_partitions=1, checkpoint_folder=str(tmp_path))
    log = MemoryEventLog()
    log.ensure_topics(settings.topics())
    return OffsetsJob(JobContext(settings, log, None, Counters()), [])


def after_a_turn(job, records):
    def make():
        made.set()
        return job

    for _ in range(records):
        job.context.log.append(TICK_TOPIC, key=b"k", value=b"v")
    made = threading.Event()
    head_start = StartupJobRunner({"job": make}, interval_s=600)
    with head_start.running():
        assert made.wait(60)
    return head_start


def test_the_query_begins_after_what_was_stored_and_does_not_restore_again(job, monkeypatch):
    head_start = after_a_turn(job, 3)
    assert job.seen == [0, 1, 2]
    monkeypatch.setattr(job, "restore", lambda _: pytest.fail("it would forget what it has noticed"))
    monkeypatch.setattr(query, "start_query", start := Mock())
    running = create_supervised_query("job", None, job.context, head_start)
    running.poll()
    running.stop()
    assert start.call_args.args[3][TICK_TOPIC].offsets == {0: 3}
    assert head_start.take("job") is None


def test_a_backlog_is_left_to_spark(job):
    with closing(after_a_turn(job, 11).take("job")) as runner:
        assert (job.seen, runner.lag) == ([], {TICK_TOPIC: 11})


def test_a_job_that_has_failed_is_not_handed_over(job, monkeypatch):
    monkeypatch.setattr(job, "publish", Mock(side_effect=OSError("no space")))
    assert after_a_turn(job, 3).take("job") is None
