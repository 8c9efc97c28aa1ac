"""A job that stores nothing shows in its gauges, and the shipped rules read those of every job."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from relay.errors import RetryableError
from relay.observability import Counters
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime import supervised_query
from spark_jobs.runtime.progress import QueryProgress
from spark_jobs.runtime.supervised_query import SupervisedQuery

RULES = Path(__file__).resolve().parents[4] / "docker" / "monitoring" / "alerts.yml"


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(
        supervised_query, "time", SimpleNamespace(monotonic=lambda: clock.now_s, time=lambda: clock.now_s)
    )
    return clock


def idle_query():
    return SimpleNamespace(lag={"market-quote": 0}, error=None, progress=None, is_active=True, newest_ms=0)


def gauges(query, counters, clock, *, after_s):
    clock.now_s += after_s
    query.poll()
    return counters.get("quotes.lag.market-quote"), counters.get("quotes.stuck_seconds")


def test_a_micro_batch_that_does_not_end_shows_as_lag_and_as_stuck_time(clock):
    counters = Counters()
    running = idle_query()
    query = SupervisedQuery("quotes", lambda: running, counters)
    query.poll()
    assert gauges(query, counters, clock, after_s=1_000) == (0, 0)
    running.lag = {"market-quote": 11_921}
    assert gauges(query, counters, clock, after_s=720) == (11_921, 720)
    running.progress = object()
    assert gauges(query, counters, clock, after_s=1) == (11_921, 0)
    assert gauges(query, counters, clock, after_s=5) == (11_921, 5)


def test_a_jobs_lag_is_the_age_of_its_newest_row_also_during_a_micro_batch(clock):
    def lag(after_s):
        clock.now_s += after_s
        query.poll()
        return [query.describe()[name] for name in ("newest_age_seconds", "waiting", "is_behind")]

    running = idle_query()
    query = SupervisedQuery("quotes", lambda: running, Counters())
    query.poll()
    assert lag(10) == [None, 0, False]
    running.newest_ms = 10_000
    running.progress = QueryProgress(0, 1, 1, 5, 5, {"market-quote": 0}, "")
    assert lag(3_600) == [3_600, 0, False], "a quiet topic"
    running.lag = {"market-quote": 500}
    assert lag(1) == [3_601, 500, False], "its first records"
    assert lag(197) == [3_798, 500, True]
    running.newest_ms = 3_611_000
    running.progress = QueryProgress(1, 500, 3, 197_000, 197_000, {"market-quote": 0}, "")
    assert lag(1) == [198, 500, True], "the next micro-batch has just begun"


def test_a_job_that_cannot_start_is_stuck(clock):
    def start():
        raise RetryableError("the tables cannot be reached")

    counters = Counters()
    query = SupervisedQuery("quotes", start, counters)
    query.poll()
    assert gauges(query, counters, clock, after_s=400) == (0, 400)


@pytest.mark.parametrize("job", STREAMING_JOBS)
def test_a_rule_reads_each_sign_of_trouble(job):
    patterns = re.findall(r'__name__=~"([^"]+)"', RULES.read_text())
    for sign in ("lag_market_any", "stuck_seconds", "query_failures", "records_lost_to_retention"):
        assert any(re.fullmatch(pattern, f"market_{job}_{sign}") for pattern in patterns), sign
