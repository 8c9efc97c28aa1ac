import pytest

from ingestors.feeds.engine.clock_steps import ForwardClockStepDetector

MS = 10**6


@pytest.mark.parametrize(
    ("steps_ms", "total_ms"),
    [([0, 0], 0), ([499, 499], 0), ([500], 500), ([60_000, -20_000], 40_000), ([-60_000, 1_000], 1_000)],
)
def test_only_steps_count_and_not_the_time_that_passes(steps_ms, total_ms):
    monotonic_ns = 5_000 * MS
    wall_ns = 1_700_000_000_000 * MS
    steps = ForwardClockStepDetector()
    for step_ms in [0, *steps_ms]:
        monotonic_ns += 7_000 * MS
        wall_ns += (7_000 + step_ms) * MS
        steps.take(monotonic_ns, wall_ns)
    assert steps.total_ns == total_ms * MS
    steps.reset()
    assert steps.total_ns == 0
