"""Jobs that were stored while the clock was hours ahead."""

import pytest

from relay.manager.engine.broker import Broker, BrokerLimits
from relay.manager.engine.jobs import JobRules, JobTable
from relay.manager.engine.model import Job, JobKind, JobState

HOUR = 3_600 * 10**9
NOW = 1_000 * HOUR
AHEAD = NOW + 5 * HOUR
RULES = JobRules()


@pytest.mark.parametrize(
    ("state", "created_ns", "due_ns"),
    [
        pytest.param(JobState.CHECKING, AHEAD, NOW, id="the fetch of a hole is due at once"),
        pytest.param(JobState.QUEUED, NOW, NOW + RULES.backoff_max_ns, id="a retry waits one backoff"),
        pytest.param(JobState.CHECKING, NOW, AHEAD, id="a refetch still waits for its bars to settle"),
    ],
)
def test_a_job_does_not_wait_for_the_clock_to_catch_up(state, created_ns, due_ns):
    job = Job("job", JobKind.PAST, "BTC/USDT.BINANCE", "BINANCE", created_ns, state=state, not_before_ns=AHEAD)
    table = JobTable(Broker(BrokerLimits()), RULES)
    table.restore([job], [], now_ns=NOW)
    assert table.jobs["job"].not_before_ns == due_ns
