"""A live sum is known only once a heartbeat has shown that its whole interval was received."""

import numpy as np
import pytest

from relay.protocol.deadlines import STALE_NS
from relay_client.assets.live_sums import DelayedSum

SECOND = 10**9
START = 1_000


def sums(trades, *, last_heartbeat=99, interrupted_at=None):
    """Return the sums of 20 samples, by the second at which their interval ends. A trade is time, arrival, amount."""
    total = DelayedSum(1, START * SECOND)
    found = {}
    for second in range(1, 21):
        now_ns = (START + second) * SECOND
        for time_s, arrival_s, amount in trades:
            if arrival_s == second:
                total.add(round((START + time_s) * SECOND), [np.float64(amount)], now_ns)
        if second == interrupted_at:
            total.interrupt(now_ns)
        [value] = total.take(now_ns, confirmed_ns=(START + min(second, last_heartbeat)) * SECOND)
        found[second - 5] = None if np.isnan(value) else value
    return found


def test_a_late_trade_counts_at_its_own_time_and_quiet_time_is_zero():
    found = sums([(1.5, 2, 7), (2.5, 5, 11)])
    assert [found[second] for second in range(5)] == [None, 0, 7, 11, 0]


@pytest.mark.parametrize("time_s", [-60, 3_600], ids=["too late", "from the future"])
def test_a_trade_with_a_far_time_is_still_counted_once(time_s):
    assert sum(filter(None, sums([(time_s, 8, 7), (8.5, 9, 11)]).values())) == 18


def test_no_second_of_an_outage_is_zero():
    # The socket falls silent at second 6, and heartbeats say UP for as long as that cannot be seen.
    found = sums([], last_heartbeat=6 + STALE_NS // SECOND)
    assert [second for second, value in found.items() if value is not None] == [1, 2, 3, 4, 5]


def test_sums_resume_with_the_first_whole_interval_after_an_interruption():
    found = sums([], interrupted_at=9)
    assert [second for second in range(1, 16) if found[second] is None] == [4, 5, 6, 7, 8, 9]
