import pytest

from relay.supervisor.start_watch import AdaptiveStartTimeout, ProcessActivity


@pytest.mark.parametrize(
    ("effort_at", "given_up_s"),
    [
        pytest.param(lambda s: ProcessActivity(min(s, 20) + s / 200), 181, id="waits for something"),
        pytest.param(lambda s: ProcessActivity(min(s, 400) / 20), 480, id="works slowly, then hangs"),
        pytest.param(lambda s: ProcessActivity(s, failures=s // 5), 181, id="keeps failing"),
        pytest.param(ProcessActivity, 1_801, id="spins"),
    ],
)
def test_a_part_is_waited_for_while_it_works_without_failing(effort_at, given_up_s):
    watch = AdaptiveStartTimeout(180, 0)
    now_s = 0
    while not watch.is_late(now_s):
        now_s += 1
        if watch.is_due(now_s):
            watch.look(effort_at(now_s), now_s)
    assert now_s == given_up_s
