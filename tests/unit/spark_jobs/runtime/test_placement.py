"""Who reads a micro-batch, and where it runs."""

from dataclasses import replace

import pytest

from spark_jobs.runtime.placement import BatchInLog, ExecutionPlace, PlacementRules
from spark_jobs.runtime.stream_job import StreamSpec

BARS = StreamSpec("bars", (), 0, 1_000, 100, driver_ticks_max=500)
HISTORY = StreamSpec("history", (), 0, 1_000, 100, driver_bytes_max=64)
HISTORY_ON_TASKS = replace(HISTORY, is_on_tasks=True)
ALWAYS_SPREAD = replace(HISTORY, driver_records_max=0)


@pytest.mark.parametrize(("ticks_per_record", "most"), [((), 100), ((10, 20), 50), ((1,), 100)])
def test_the_driver_reads_as_many_records_as_hold_its_ticks(ticks_per_record, most):
    rules = PlacementRules(BARS, ticks_per_record)
    assert rules.is_read_by_driver(most)
    assert not rules.is_read_by_driver(most + 1)


@pytest.mark.parametrize("spec", [HISTORY_ON_TASKS, ALWAYS_SPREAD])
def test_a_job_that_runs_only_in_tasks_leaves_even_an_empty_batch_to_spark(spec):
    assert not PlacementRules(spec, ()).is_read_by_driver(0)


@pytest.mark.parametrize(
    ("spec", "batch", "place"),
    [
        (BARS, BatchInLog(101, pytest.fail), ExecutionPlace.SPARK_TASKS),
        (HISTORY, BatchInLog(100, pytest.fail), ExecutionPlace.DRIVER),
        (HISTORY, BatchInLog(101, lambda: 64), ExecutionPlace.DRIVER),
        (HISTORY, BatchInLog(101, lambda: 65), ExecutionPlace.SPARK_TASKS),
        (HISTORY_ON_TASKS, BatchInLog(100, pytest.fail), ExecutionPlace.ONE_TASK),
        (HISTORY_ON_TASKS, BatchInLog(101, lambda: 64), ExecutionPlace.ONE_TASK),
        (HISTORY_ON_TASKS, BatchInLog(101, lambda: 65), ExecutionPlace.SPARK_TASKS),
        (ALWAYS_SPREAD, BatchInLog(0, pytest.fail), ExecutionPlace.SPARK_TASKS),
    ],
)
def test_a_batch_is_placed_by_its_size_and_measured_only_if_that_decides(spec, batch, place):
    assert PlacementRules(spec, ()).place(batch) is place
