"""After a pause, timers and socket reads come in any order."""

import pytest

from ingestors.engine.pauses import PauseWatch
from ingestors.feeds.engine.freshness import LATE, ConnectionFreshness
from relay.model.ranges import Range

S = 10**9


def test_a_pause_is_known_before_and_after_the_timer_has_fired():
    watch = PauseWatch()
    watch.on_running(0)
    assert watch.recent(S) is None
    assert watch.recent(45 * S) == Range(0, 45 * S)
    assert [watch.on_running(now_s * S) for now_s in range(45, 50)] == [45 * S, 0, 0, 0, 0]
    assert watch.recent(49 * S) == Range(0, 45 * S)
    assert watch.recent(50 * S) is None


@pytest.mark.parametrize("is_timer_first", [False, True])
def test_a_backlog_without_timestamps_is_late_until_a_pong_has_followed_it(is_timer_first):
    proof = ConnectionFreshness(0)
    proof.on_pong(proof.on_ping(0), 1)
    proof.on_frame(1)
    if not is_timer_first:
        proof.on_frame(45 * S)
    number = proof.on_ping(45 * S)
    for now_s in (45, 46):
        proof.on_frame(now_s * S)
        assert proof.check(now_s * S) == LATE
    proof.on_pong(number, 46 * S)
    proof.on_frame(46 * S)
    assert proof.check(47 * S) == ""


@pytest.mark.parametrize(("backlog_ms", "fresh_ms"), [(0, 300), (900, 1_200), (None, 2_300)])
def test_a_backlog_without_timestamps_is_late_although_a_pong_has_come_well_before_it(backlog_ms, fresh_ms):
    ms = S // 1_000
    proof = ConnectionFreshness(0)
    proof.on_pong(proof.on_ping(0), 1)
    proof.on_frame(1)
    proof.on_data(0, 1, 1)
    for number in [proof.on_ping(seconds * S) for seconds in (1, 2, 4)]:
        proof.on_pong(number, 5 * S)
        proof.on_frame(5 * S)
    if backlog_ms is not None:
        proof.on_frame(5 * S + backlog_ms * ms)
        proof.on_data(0, 1, 5 * S + backlog_ms * ms)
    assert proof.check(5 * S + (fresh_ms - 1) * ms)
    assert not proof.check(5 * S + fresh_ms * ms)
