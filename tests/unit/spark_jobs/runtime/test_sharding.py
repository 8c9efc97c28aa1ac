"""Any batch cuts, shard counts, changes of place and restarts give the results of one engine."""

from __future__ import annotations

from itertools import count

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from relay.eventlog.port import TopicSpec, partition_of
from relay.observability import Counters
from relay_client.pattern_builder import when
from spark_jobs.runtime.topic_reader import TopicReader
from tests.support.feeds.sharded_feeds import TICKERS, check_bars, check_triggers
from tests.support.memory_log import MemoryEventLog
from tests.support.seeds import seeds
from tests.unit.spark_jobs.triggers.worlds import patterns

PAIRS = [
    when(first).crosses("10.5").then(when(second).crosses("9.5")).within("5s").build()
    for first, second in zip(TICKERS, (*TICKERS[1:], TICKERS[0]), strict=True)
]


@pytest.mark.parametrize("seed", seeds(*range(25), new=275))
def test_bars_are_those_of_one_builder(tmp_path, seed):
    check_bars(tmp_path, seed)


def test_a_job_without_a_snapshot_notices_that_the_topic_has_grown(tmp_path):
    check_bars(tmp_path, 158)


def test_a_revision_of_a_bucket_that_waits_for_the_tables_is_left_to_them(tmp_path):
    check_bars(tmp_path, 1812632814)


@pytest.mark.parametrize("others", [0, 1_000, 5_000])
@pytest.mark.parametrize("has_grown", [False, True])
def test_a_moved_key_is_found_behind_the_records_of_keys_that_stay(has_grown, others):
    keys = {partition_of(b"%d" % number, 2): b"%d" % number for number in range(9)}
    log = MemoryEventLog(clock=count(10**18, 10**6).__next__)
    log.ensure_topics([TopicSpec("topic", 1 if has_grown else 2, 3_600_000)])
    for key in [*[keys[0]] * others, keys[1]]:
        log.append("topic", key=key, value=b"")
    log.grow("topic", 2)
    log.append("topic", key=keys[1], value=b"")
    assert TopicReader(log, "topic", log.identity("topic"), {}, Counters(), "bars").has_moved_keys() == has_grown


@settings(max_examples=15, suppress_health_check=list(HealthCheck), phases=[Phase.generate])
@given(seed=st.integers(0, 10**6), drawn=st.lists(patterns(), min_size=3, max_size=5))
def test_trigger_events_are_those_of_one_evaluator(tmp_path_factory, seed, drawn):
    assert check_triggers(tmp_path_factory.mktemp("triggers"), seed, [*drawn, *PAIRS]) > 0
