"""On a cluster, the state of bars stays in the executors' block stores between micro-batches."""

from __future__ import annotations

import os
import random
from dataclasses import replace

import pytest

from relay.errors import RetryableError
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.executors import ExecutorState, SparkBatch
from spark_jobs.runtime.records import NO_RECORDS
from tests.support.feeds.sharded_feeds import FeedLog, check_bars
from tests.support.seeds import seeds

pytestmark = [pytest.mark.spark, pytest.mark.timeout(600)]


@pytest.fixture(autouse=True)
def _as_on_a_cluster(monkeypatch):
    context = FeedLog.context
    monkeypatch.setattr(FeedLog, "context", lambda feeds: replace(context(feeds), is_cluster=True))


@pytest.fixture
def job(tmp_path):
    """A job whose step appends its parameters to its state."""
    job = STREAMING_JOBS["bars"](FeedLog(tmp_path, random.Random(0)).context())
    job.step = lambda state, parameters, records: (state + parameters, None)
    return job


def run(session, job, parameters):
    frame = session.createDataFrame(NO_RECORDS).selectExpr("*", "now() AS timestamp")
    outputs = SparkBatch(frame, {"topic": {0: 0}}).run(job, [parameters] * len(job.states))
    job.states = [output.state for output in outputs]


def stored_rdds(session):
    return set(session.sparkContext._jsc.getPersistentRDDs())


@pytest.mark.parametrize("shards", [1, 3])
def test_the_driver_gets_the_state_only_when_it_asks_and_old_states_are_freed(spark, job, shards):
    others = stored_rdds(spark[0])
    first = job.states = [os.urandom(100_000) for _ in range(shards)]
    handles = []
    for letter in (b"a", b"b", b"c"):
        run(spark[0], job, letter)
        handles += job.states
    assert all(isinstance(one, ExecutorState) and not one.blocks.is_fetched for one in handles)
    assert len(stored_rdds(spark[0]) - others) == 1
    assert [one.encode() for one in job.states] == [one + b"abc" for one in first]
    assert stored_rdds(spark[0]) <= others
    run(spark[0], job, b"d")
    assert [one.encode() for one in job.states] == [one + b"abcd" for one in first]


def test_a_lost_state_fails_the_job_and_is_never_taken_for_an_empty_one(spark, job):
    run(spark[0], job, b"a")
    job.states[0].blocks.release()
    master = spark[0].sparkContext._jsc.sc().env().blockManager().master()
    master.removeRdd(job.states[0].blocks.frame._jdf.logicalPlan().rdd().id(), True)
    with pytest.raises(RetryableError, match="lost the job's state"):
        job.states[0].encode()
    with pytest.raises(Exception, match="CHECKPOINT_RDD_BLOCK_ID_NOT_FOUND"):
        run(spark[0], job, b"b")


@pytest.mark.parametrize("seed", seeds(2, new=5))
def test_bars_are_those_of_one_builder_wherever_their_state_is(spark, tmp_path, seed):
    check_bars(tmp_path, seed, session=spark[0], batches=8)
