"""Micro-batches are sized by their measured time."""

import pytest

from spark_jobs.runtime.pace import BatchSizer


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
