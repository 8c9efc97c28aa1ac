"""A daily verification that fails, is killed or hangs reaches the notifier with its cause."""

import time
from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.model.kinds.registry import FUNDING
from relay.model.ranges import Range
from relay.observability import Counters
from relay.observability.next_verification import read_next_verification
from relay.observability.verdict_note import VerdictNote, write_note
from relay.tables.store.pending import PendingWrite
from relay.tables.verify.files import may_have_rows
from relay.tables.writer import open_writable_tables
from relay_client.notify.verdict_watch import VerdictWatch
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.verify.daily import DailyVerification
from tests.support.processes import wait_until
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, add_ticks, lake_in

NOW_S = int(time.time())


def settings_in(folder, **more):
    tables = lake_in(folder)
    checkpoints = str(folder / "checkpoints")
    return JobSettings(
        catalog_uri=tables.catalog_uri, warehouse=tables.warehouse, checkpoint_folder=checkpoints, **more
    )


@pytest.fixture
def daily(tmp_path):
    write_note(tmp_path / "checkpoints", VerdictNote(summary="1970-01-01: earlier"))
    with closing(DailyVerification(settings_in(tmp_path), Counters(), now_s=NOW_S - 600)) as opened:
        yield opened


def notice_in(folder):
    watch = VerdictWatch(folder, is_daily=False)
    [(notice, _)] = wait_until(lambda: list(watch.poll("")), what="the notice", deadline_s=300)
    return notice.body


def test_days_with_only_fetched_funding_need_no_run(tmp_path):
    tables = lake_in(tmp_path)
    writer = open_writable_tables(tables)
    row = dict.fromkeys(("number", "log_partition", "log_offset", "received_ns"), 0) | {
        "rate": Decimal(0),
        "rate_text": "0",
    }
    row |= {"ticker": "BTC/USDT:USDT.OKX", "time": FIRST_DAY_NS // 1_000, "time_ns": FIRST_DAY_NS}
    rows = pa.Table.from_pylist([row], FUNDING.storage.columns)
    writer.commit_series("funding", [PendingWrite(files=writer.version("funding").write(rows))])
    day = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS)
    assert not may_have_rows(tables, day)
    add_ticks(writer, range(3))
    assert may_have_rows(tables, day)


def test_a_killed_run_is_called_killed(daily, tmp_path):
    daily.poll(NOW_S)
    daily._process.kill()
    assert "was killed (signal 9), perhaps for lack of memory" in notice_in(tmp_path)


def test_a_run_that_does_not_end_is_stopped(daily, tmp_path, monkeypatch):
    monkeypatch.setattr("spark_jobs.verify.daily._RUN_HOURS_MAX", 0)
    daily.poll(NOW_S)
    assert "did not end within" in notice_in(tmp_path)


def test_a_run_that_fails_gives_its_error(daily, tmp_path):
    (tmp_path / "checkpoints" / "verify-scratch").touch()
    daily.poll(NOW_S)
    assert "File exists" in notice_in(tmp_path)


def test_a_stop_of_the_jobs_is_no_failure(daily, tmp_path):
    daily.poll(NOW_S)
    daily.close()
    daily._waiter.join()
    assert read_next_verification(tmp_path / "checkpoints").failure == ""


@pytest.mark.usefixtures("daily")
def test_no_day_is_awaited_once_verification_is_switched_off(tmp_path):
    DailyVerification(settings_in(tmp_path, maintenance_verify_days=0), Counters(), now_s=NOW_S)
    assert read_next_verification(tmp_path / "checkpoints") is None
