"""Micro-batches are sized by their measured time."""

import pytest

from spark_jobs.runtime.pace import BatchSizer, Schedule, ScheduleChooser


def _sizes(pace, *, records_a_second, fixed_s=0):
    sizes = []
    for _ in range(3):
        sizes.append(pace.records_max)
        pace.measure(pace.records_max, fixed_s + pace.records_max / records_a_second)
    return sizes


@pytest.mark.parametrize(("rate", "sizes"), [(40, [1_000, 1_200, 1_200]), (10_000, [1_000, 8_000, 64_000])])
def test_a_backlog_begins_small_and_grows_to_what_takes_half_a_minute(rate, sizes):
    assert _sizes(BatchSizer(), records_a_second=rate) == sizes


def test_a_slow_commit_does_not_shrink_them_for_ever():
    assert _sizes(BatchSizer(), records_a_second=100, fixed_s=50) == [1_000] * 3


def test_a_small_micro_batch_counts_only_if_it_was_slow():
    pace = BatchSizer()
    pace.measure(1_000, 1)
    pace.measure(10, 2)
    assert pace.records_max == 8_000
    pace.measure(3_000, 60)
    assert pace.records_max == 1_500


def test_a_full_micro_batch_lets_the_next_start_at_once_for_a_minute():
    chooser = ScheduleChooser(interval_ms=5_000, records_max=1_000)
    chooser.observe(records=899, linger_ms=0, now_s=10)
    assert chooser.wanted(now_s=10) == Schedule(5_000)
    chooser.observe(records=995, linger_ms=0, now_s=15)
    chooser.observe(records=3, linger_ms=0, now_s=20)
    assert chooser.wanted(now_s=74) == Schedule(5_000, is_catching_up=True)
    assert chooser.wanted(now_s=75) == Schedule(5_000)


def test_a_job_without_an_interval_keeps_its_query_through_a_backlog():
    chooser = ScheduleChooser(interval_ms=0, records_max=64)
    chooser.observe(records=64, linger_ms=0, now_s=10)
    assert chooser.wanted(now_s=10) == Schedule(0)


def test_a_longer_interval_stays_although_only_every_other_micro_batch_wants_it():
    chooser = ScheduleChooser(interval_ms=5_000, records_max=1_000)
    for turn in range(40):
        chooser.observe(records=1, linger_ms=0 if turn % 2 else 10_000, now_s=turn * 10)
        assert chooser.wanted(now_s=turn * 10 + 9) == Schedule(10_000)
    assert chooser.wanted(now_s=500) == Schedule(5_000)
