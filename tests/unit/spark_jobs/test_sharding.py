"""Any batch cuts, shard counts, changes of place and restarts give the results of one engine."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from relay_client.pattern_builder import when
from tests.support.sharded_feeds import TICKERS, check_bars, check_triggers
from tests.unit.spark_jobs.triggers.worlds import patterns

PAIRS = [
    when(first).crosses("10.5").then(when(second).crosses("9.5")).within("5s").build()
    for first, second in zip(TICKERS, (*TICKERS[1:], TICKERS[0]), strict=True)
]


@pytest.mark.parametrize("seed", [*range(25), *(pytest.param(n, marks=pytest.mark.soak) for n in range(25, 300))])
def test_bars_are_those_of_one_builder(tmp_path, seed):
    check_bars(tmp_path, seed)


def test_a_job_without_a_snapshot_notices_that_the_topic_has_grown(tmp_path):
    check_bars(tmp_path, 158)


@settings(max_examples=15, suppress_health_check=list(HealthCheck), phases=[Phase.generate])
@given(seed=st.integers(0, 10**6), drawn=st.lists(patterns(), min_size=3, max_size=5))
def test_trigger_events_are_those_of_one_evaluator(tmp_path_factory, seed, drawn):
    assert check_triggers(tmp_path_factory.mktemp("triggers"), seed, [*drawn, *PAIRS]) > 0
