"""The tick archive as a real process on a real Kafka: every trade once, whatever dies."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import sys
from unittest import mock

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from relay.errors import RetryableError
from relay.eventlog import TICK_TOPIC
from relay.model.ranges import Range
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import market_pb2
from relay.tables.catalog import open_catalog
from spark_jobs.runtime import query
from spark_jobs.runtime.kafka_query import start_query
from tests.integration.spark_jobs.conftest import wait_until
from tests.support.stored.batches import batch
from tests.support.stored.lake import contents

pytestmark = [pytest.mark.spark, pytest.mark.kafka, pytest.mark.timeout(600)]

BTC = "BTC/USDT.BINANCE"
T0 = 1_700_000_000 * 10**9
EVERYTHING = Range(0, 4 * 10**18)


def tick(number: int) -> bytes:
    return encode_record(
        market_pb2.Tick(trade_id=str(number), ticker=BTC, timestamp=T0 + number * 10**6, price=number + 1, amount=1)
    )


@pytest.mark.release
def test_ticks_are_archived_once_over_a_kill_and_a_lost_checkpoint_case_129(history_job):
    job = history_job()
    topic = job.prefix + TICK_TOPIC
    command = [sys.executable, "-c", "from relay.cli import main; main()", "job", "ticks"]

    def put(*values: bytes) -> None:
        for value in values:
            job.log.append(topic, key=BTC.encode(), value=value)
        assert job.log.flush(30) == 0

    def stored() -> list[int]:
        return job.lake().read_ticks(BTC, within=EVERYTHING)["trade_number"].to_pylist()

    gap = market_pb2.Gap(ticker=BTC, from_trade_id="500", to_trade_id="509", state=market_pb2.Gap.OPEN)
    put(*map(tick, range(500)), b"\x02poison", encode_record(gap), *map(tick, range(510, 600)))
    job.start(command, RELAY_JOB_TICKS_TRIGGER_SECONDS="1")
    wait_until(lambda: len(stored()) == 590, what="the first ticks", deadline_s=180)
    os.killpg(job.process.pid, signal.SIGKILL)
    shutil.rmtree(job.folder / "checkpoints")
    put(*map(tick, range(580, 620)), *map(tick, range(500, 510)))
    job.start(command, RELAY_JOB_TICKS_TRIGGER_SECONDS="1")
    wait_until(lambda: len(stored()) >= 620, what="what came after", deadline_s=180)
    put(tick(3), tick(605), tick(620))
    wait_until(lambda: 620 in stored(), what="the last one", deadline_s=60)
    assert stored() == list(range(621))
    prices = job.lake().read_ticks(BTC, within=EVERYTHING)["price"].to_pylist()
    assert prices == [n + 1 for n in range(621)]
    gaps = job.lake().read_gaps(BTC).to_pylist()
    assert [(g["state"], g["first_number"], g["last_number"]) for g in gaps] == [("OPEN", 500, 509)]

    def quarantined() -> list[str]:
        table = open_catalog(job.settings.tables()).load_table(("market", "quarantine"))
        return list(table.scan().to_arrow()["reason"].to_pylist())

    # Quarantine is committed after the ticks.
    wait_until(quarantined, what="the quarantined record", deadline_s=60)
    assert quarantined() == ["wrong_version"]


def append_ticks(job, numbers: range) -> None:
    for number in numbers:
        job.log.append(job.prefix + TICK_TOPIC, key=BTC.encode(), value=tick(number))
    assert job.log.flush(120) == 0


def wait_for_ticks(job, count: int) -> None:
    lake = job.lake()
    wait_until(
        lambda: len(lake.read_ticks(BTC, within=EVERYTHING)["trade_number"]) >= count, what="the ticks", deadline_s=180
    )
    assert lake.read_ticks(BTC, within=EVERYTHING)["trade_number"].to_pylist() == list(range(count))


def test_sparks_progress_counts_each_record_once_and_a_backlog_does_not_wait_for_the_interval(history_job, spark):
    job = history_job()
    # The first micro-batch is stored in two parts, and the next trigger would come long after the test's deadline.
    append_ticks(job, range(4_500))
    started = []
    with mock.patch.object(query, "start_query", lambda *a, **k: started.append(start_query(*a, **k)) or started[-1]):
        job.start_shared(spark, "ticks", RELAY_JOB_TICKS_TRIGGER_SECONDS="600", RELAY_JOB_TICKS_PER_BATCH_MAX="1500")
        wait_for_ticks(job, 4_500)

    def counted():
        return [progress.numInputRows for one in started for progress in one.recentProgress if progress.numInputRows]

    wait_until(lambda: len(counted()) >= 3, what="Spark's progress")
    assert counted() == [1_500] * 3
    assert [one.name for one in started] == ["ticks", "ticks"]
    counters = job.counters()
    assert (counters["ticks.ticks.in_executors"], counters.get("ticks.ticks.in_driver", 0)) == (4_500, 0)
    assert counters["ticks.batches.in_executors"] > 3
    assert counters["ticks.query.failures"] == 0


def test_a_backlog_runs_on_executors_and_a_recreated_topic_is_read_from_its_beginning(history_job, spark, kafka):
    job, connection = history_job(), {"bootstrap.servers": kafka.bootstrap_servers}
    foreign = Producer(connection)
    foreign.produce(job.prefix + TICK_TOPIC, key=None, value=None)
    assert foreign.flush(60) == 0
    append_ticks(job, range(200))
    limits = {"RELAY_JOB_DRIVER_TICKS_MAX": "50", "RELAY_JOB_TICKS_PER_BATCH_MAX": "180"}
    job.start_shared(spark, "ticks", RELAY_JOB_TICKS_TRIGGER_SECONDS="1", **limits)
    wait_for_ticks(job, 200)
    wait_until(
        lambda: job.process.status["queries"]["ticks"]["batches"] == {"in_executors": 1, "in_driver": 1}, what="status"
    )
    assert contents(job.settings.tables(), "quarantine", key=("offset",))["key"].to_pylist() == [None]
    admin = AdminClient(connection)
    admin.delete_topics([job.prefix + TICK_TOPIC])[job.prefix + TICK_TOPIC].result(60)

    def is_recreated() -> bool:
        job.log.ensure_topics(job.settings.topics())
        return sum(job.log.end_offsets(job.prefix + TICK_TOPIC)) == 0

    wait_until(lambda: unless_unavailable(is_recreated), what="the new topic")
    append_ticks(job, range(200, 500))
    wait_for_ticks(job, 500)


def unless_unavailable(call):
    with contextlib.suppress(RetryableError):
        return call()


def test_a_table_that_cannot_be_opened_stops_only_its_own_job_until_it_is_restored(history_job, spark):
    job = history_job()
    [metadata] = (job.folder / "warehouse" / "market" / "ticks" / "metadata").glob("*.json")
    backup = metadata.read_bytes()
    metadata.write_bytes(b"")
    append_ticks(job, range(5))
    job.log.append(job.topic, key=BTC.encode(), value=encode_record(batch(range(3))))
    job.start_shared(spark, "history", "ticks")
    wait_until(lambda: job.process.status.get("ready"), what="the driver", deadline_s=120)
    assert "market.ticks cannot be opened" in job.process.status["queries"]["ticks"]["error"]
    wait_until(lambda: job.lake().count_bars(BTC, 60, within=EVERYTHING) == 3, what="history", deadline_s=120)
    metadata.write_bytes(backup)
    wait_for_ticks(job, 5)
