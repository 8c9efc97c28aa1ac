"""All jobs on a standalone cluster of two workers, with every micro-batch on executors."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from relay.eventlog import CONTROL_TOPIC, TICK_TOPIC, TRIGGER_TOPIC
from relay.protocol.envelope import decode_record, encode_record
from relay.protocol.v1 import market_pb2, trigger_pb2
from relay_client.pattern_builder import when
from tests.integration.spark_jobs import test_bars_job as recorded
from tests.integration.spark_jobs import test_jobs_kill_matrix as matrix
from tests.integration.spark_jobs.conftest import HistoryProcess
from tests.support.processes import wait_until
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark_cluster import SparkCluster
from tests.support.stored.lake import contents

pytestmark = [pytest.mark.spark, pytest.mark.kafka, pytest.mark.timeout(2_000)]

JOBS = ("history", "ticks", "bars", "triggers")
ON_EXECUTORS = {"RELAY_JOB_DRIVER_RECORDS_MAX": "0", "RELAY_JOB_DRIVER_TICKS_MAX": "0"}
TRIGGER = "11111111-1111-4111-8111-111111111111"
LEVEL = 1_050


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[SparkCluster]:
    cluster = SparkCluster(tmp_path)
    yield cluster
    cluster.close()


def register(job: HistoryProcess, ticker: str) -> None:
    request = trigger_pb2.CEPTriggerRequest(
        trigger_id=TRIGGER, pattern=when(ticker).crosses_above(f"{LEVEL}.5").build()
    )
    job.log.append(job.prefix + CONTROL_TOPIC, key=TRIGGER.encode(), value=encode_record(request)).result(30)


@pytest.mark.release
def test_recorded_trades_give_the_recorded_candles(recorded_data: Path, history_job, cluster: SparkCluster):
    job, messages = history_job(), recorded.records(recorded_data)
    trades = [one for one in messages if isinstance(one, market_pb2.Tick)]
    register(job, recorded.TICKER)
    limits = {"RELAY_JOB_RECORDS_PER_BATCH_MAX": "10000", "RELAY_JOB_BARS_PERIODS": "[60, 300]"}
    job.start(
        [*recorded.COMMAND, "triggers"], RELAY_JOB_MASTER=cluster.url, **limits | ON_EXECUTORS | cluster.environment
    )
    for value in (b"\x02bad", *map(encode_record, [*messages, recorded.beat(trades[-1].timestamp + 600 * 10**9)])):
        job.log.append(job.prefix + TICK_TOPIC, key=recorded.TICKER.encode(), value=value)
    expected = {period: recorded.candles(recorded_data, period) for period in recorded.PERIODS}

    def is_done() -> bool:
        counters = job.counters()
        return counters.get("history.records", 0) >= sum(map(len, expected.values())) and "triggers.records" in counters

    wait_until(is_done, what="every bar", deadline_s=900, every_s=0.5)
    assert {period: recorded.stored(job, period) for period in expected} == expected
    assert recorded.archived(job) == sorted({int(trade.trade_id) for trade in trades})
    assert contents(job.settings.tables(), "quarantine", key=("offset",))["reason"].to_pylist() == ["wrong_version"]
    counted = [name for name, count in job.counters().items() if count]
    names = [name for name in counted if ".batches.in_" in name or name.endswith("failures")]
    assert set(names) == {f"{name}.batches.in_executors" for name in JOBS}
    assert min(cluster.tasks(0), cluster.tasks(1)) > 0


def fired(job: HistoryProcess) -> list[int]:
    """When the trigger has fired, in trades of the feed."""
    records = job.log.read(job.prefix + TRIGGER_TOPIC, key=TRIGGER.encode(), limit=10_000)
    return [(decode_record(r.value)[1].fired_at - matrix.T0_NS) * 5 // matrix.SECOND_NS for r in records]


@pytest.mark.release
def test_a_kill_during_each_job_loses_and_doubles_no_bar_tick_or_trigger_event_case_145(
    kafka: RunningKafka, tmp_path: Path, cluster: SparkCluster, monkeypatch: pytest.MonkeyPatch
):
    # A trigger sees nothing from before its registration.
    monkeypatch.setattr(matrix, "T0_NS", (time.time_ns() // matrix.SECOND_NS + 60) * matrix.SECOND_NS)
    jobs = matrix.Jobs(kafka, tmp_path)
    job, jobs.deadline_s, jobs.every_s = jobs.job, 600.0, 1.0
    register(job, matrix.TICKER)

    def start() -> None:
        environment = cluster.environment | ON_EXECUTORS
        jobs.start(
            command=[*matrix.COMMAND, "triggers"],
            environment=environment,
            MASTER=cluster.url,
            MAINTENANCE_EXPIRY_SECONDS="15",
            # Without a snapshot, only the executors hold the state of bars when they are killed.
            BARS_STATE_SECONDS="3600",
            TRIGGERS_STATE_SECONDS="1",
        )

    def all_jobs_are_in_a_micro_batch() -> bool:
        counters = job.counters()
        return all(counters.get(f"{name}.batch.running") for name in JOBS)

    try:
        start()
        for turn, victim in enumerate(("executor", "worker", "driver")):
            jobs.put(*matrix.said(range(6 * turn, 6 * turn + 3)))
            jobs.wait(lambda bars=6 * turn + 3: job.counters().get("bars.final", 0) >= bars, what="bars")
            jobs.wait(lambda: cluster.executors(0) and cluster.executors(1), what="executors")
            # Frozen executors hold every job inside a micro-batch until the kill.
            frozen = [cluster.executors(worker)[0] for worker in (0, 1)]
            for executor in frozen:
                executor.suspend()
            job.log.append(job.symbol_topic, key=b"k", value=b"\x02bad")
            jobs.put(*matrix.said(range(6 * turn + 3, 6 * turn + 6)))
            jobs.wait(all_jobs_are_in_a_micro_batch, what="every job to wait for its tasks")
            {"executor": frozen[0].kill, "worker": lambda: cluster.restart_worker(1), "driver": jobs.kill}[victim]()
            for executor in frozen:
                with contextlib.suppress(psutil.NoSuchProcess):
                    executor.resume()
        start()
        jobs.put(*matrix.said(range(18, matrix.ALL)))
        prices = [matrix.trade(number).price for number in range(5 * matrix.ALL)]
        crossed = [n for n in range(1, len(prices)) if prices[n - 1] <= LEVEL < prices[n]]
        jobs.wait(lambda: len(fired(job)) >= len(crossed) > 3, what="the trigger events")
        jobs.wait(lambda: len(contents(job.settings.tables(), "quarantine", key=("offset",))) == 3, what="quarantine")
        jobs.is_whole()
        assert fired(job) == crossed
    finally:
        jobs.job.close()
