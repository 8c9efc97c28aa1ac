"""A job that stores nothing shows in its gauges, and the shipped rules read those of every job."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from relay.errors import RetryableError
from relay.observability import Counters
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime import supervised_query
from spark_jobs.runtime.supervised_query import SupervisedQuery

RULES = Path(__file__).resolve().parents[3] / "docker" / "monitoring" / "alerts.yml"


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(supervised_query, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    return clock


def gauges(query, counters, clock, *, after_s):
    clock.now_s += after_s
    query.poll()
    return counters.get("quotes.lag.market-quote"), counters.get("quotes.stuck_seconds")


def test_a_micro_batch_that_does_not_end_shows_as_lag_and_as_stuck_time(clock):
    counters = Counters()
    running = SimpleNamespace(lag={"market-quote": 0}, error=None, progress=None, query=SimpleNamespace(isActive=True))
    query = SupervisedQuery("quotes", lambda: running, counters)
    query.poll()
    assert gauges(query, counters, clock, after_s=1_000) == (0, 0)
    running.lag = {"market-quote": 11_921}
    assert gauges(query, counters, clock, after_s=720) == (11_921, 720)
    running.progress = object()
    assert gauges(query, counters, clock, after_s=1) == (11_921, 0)
    assert gauges(query, counters, clock, after_s=5) == (11_921, 5)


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
