"""Who reads a micro-batch, and where it runs."""

from dataclasses import replace

import pytest

from spark_jobs.runtime.placement import BatchInDriver, BatchInLog, ExecutionPlace, PlacementRules
from spark_jobs.runtime.stream_job import StreamSpec

SINK = StreamSpec("sink", (), 0, 1_000, 100, driver_ticks_max=500, followed_ticks_max=4_000)
HISTORY = StreamSpec("history", (), 0, 1_000, 100, driver_bytes_max=64)
ONLY_TASKS = replace(HISTORY, driver_records_max=0)


@pytest.mark.parametrize(
    ("ticks_per_record", "has_local_task", "most"),
    [((), False, 100), ((), True, 100), ((10, 20), False, 50), ((10, 20), True, 200), ((1,), True, 500)],
)
def test_the_driver_reads_as_many_records_as_hold_its_ticks(ticks_per_record, has_local_task, most):
    rules = PlacementRules(SINK, ticks_per_record, has_local_task)
    assert rules.is_read_by_driver(most)
    assert not rules.is_read_by_driver(most + 1)


def test_a_job_that_runs_only_in_tasks_leaves_even_an_empty_batch_to_spark():
    assert not PlacementRules(ONLY_TASKS, (), False).is_read_by_driver(0)


@pytest.mark.parametrize(
    ("spec", "has_local_task", "batch", "place"),
    [
        (SINK, True, BatchInDriver(100, 500), ExecutionPlace.DRIVER),
        (SINK, True, BatchInDriver(101, 500), ExecutionPlace.LOCAL_TASK),
        (SINK, True, BatchInDriver(100, 501), ExecutionPlace.LOCAL_TASK),
        (SINK, False, BatchInDriver(100, 501), ExecutionPlace.DRIVER),
        (SINK, True, BatchInLog(101, pytest.fail), ExecutionPlace.SPARK_TASKS),
        (HISTORY, False, BatchInLog(100, pytest.fail), ExecutionPlace.DRIVER),
        (HISTORY, False, BatchInLog(101, lambda: 64), ExecutionPlace.DRIVER),
        (HISTORY, False, BatchInLog(101, lambda: 65), ExecutionPlace.SPARK_TASKS),
        (ONLY_TASKS, False, BatchInLog(0, pytest.fail), ExecutionPlace.SPARK_TASKS),
    ],
)
def test_a_batch_is_placed_by_its_size_and_measured_only_if_that_decides(spec, has_local_task, batch, place):
    assert PlacementRules(spec, (), has_local_task).place(batch) is place


@pytest.mark.parametrize(("ticks", "place"), [(1_000, ExecutionPlace.DRIVER), (1_001, ExecutionPlace.LOCAL_TASK)])
def test_a_sink_that_waits_for_two_intervals_keeps_twice_the_ticks_in_the_driver(ticks, place):
    assert PlacementRules(SINK, (), True, intervals=2).place(BatchInDriver(100, ticks)) is place
