"""The largest micro-batch of tick batches, on executors with the default heap."""

import sys
import time

import numpy as np
import pytest

from relay.eventlog import TICK_TOPIC, platform_topics
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW, ROWS_MAX, TickRow
from tests.integration.spark_jobs.conftest import wait_until

pytestmark = [pytest.mark.spark, pytest.mark.kafka, pytest.mark.release, pytest.mark.timeout(900)]
JOBS, TICKERS = ("ticks", "bars"), 200


def append_full_batches(job, count):
    chance, start_ns = np.random.default_rng(0), time.time_ns() - 100 * 10**9
    rows = np.zeros(ROWS_MAX, list(zip(TickRow._fields, ROW.format[1:], strict=True)))
    for index in range(count):
        turn, ticker = divmod(index, TICKERS)
        rows["number"] = rows["topic_sequence"] = np.arange(1, ROWS_MAX + 1) + turn * ROWS_MAX
        rows["time_ns"] = rows["received_ns"] = rows["published_ns"] = start_ns + rows["number"] * 5 * 10**6
        rows["price"], rows["amount"] = chance.integers(1, 10**6, (2, ROWS_MAX))
        value = HEADER.pack(BATCH_PREFIX, 1) + rows.tobytes()
        job.log.append(job.prefix + TICK_TOPIC, key=b"T%d/USDT.BINANCE" % ticker, value=value)
        if index % 2_000 == 0 or index == count - 1:
            assert job.log.flush(60) == 0


def test_archive_and_bars_in_one_driver_work_off_a_full_micro_batch(history_job):
    job = history_job()
    job.prefix += "wide-"
    job.settings = job.settings.model_copy(update={"topic_prefix": job.prefix, "topic_partitions": 6})
    job.log.ensure_topics(platform_topics(prefix=job.prefix, partitions=6, retention_hours=1))
    count = job.settings.ticks_per_batch_max
    append_full_batches(job, count)
    job.start([sys.executable, "-c", "from relay.cli import main; main()", "job", *JOBS])

    def is_done():
        assert "OutOfMemory" not in (job.folder / "job.log").read_text()
        counters = job.counters()
        return counters.get("ticks.rows", 0) >= count * ROWS_MAX and counters.get("bars.records", 0) >= count

    wait_until(is_done, what="the backlog", deadline_s=600)
    counters = job.counters()
    assert (counters["ticks.rows"], counters["bars.records"]) == (count * ROWS_MAX, count)
    assert all(counters.get(f"{name}.batches.in_executors") for name in JOBS)
