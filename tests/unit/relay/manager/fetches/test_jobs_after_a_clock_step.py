"""Jobs that were stored while the clock was hours wrong."""

import pytest

from relay.manager.engine.broker import Broker, BrokerLimits
from relay.manager.engine.model import Job, JobKind, JobState
from relay.manager.fetches.engine.jobs import JobRules, JobTable

HOUR = 3_600 * 10**9
NOW = 1_000 * HOUR
AHEAD = NOW + 5 * HOUR
RULES = JobRules()


@pytest.mark.parametrize(
    ("state", "created_ns", "due_ns"),
    [
        pytest.param(JobState.CHECKING, AHEAD, NOW, id="the fetch of a hole is due at once"),
        pytest.param(JobState.CHECKING, AHEAD - 3, NOW + 3, id="the next round of a refetch keeps its backoff"),
        pytest.param(JobState.QUEUED, NOW, NOW + RULES.backoff_max_ns, id="a retry waits one backoff"),
        pytest.param(JobState.CHECKING, NOW, AHEAD, id="a refetch still waits for its bars to settle"),
    ],
)
def test_a_job_does_not_wait_for_the_clock_to_catch_up(state, created_ns, due_ns):
    job = Job("job", JobKind.PAST, "BTC/USDT.BINANCE", "BINANCE", created_ns, state=state, not_before_ns=AHEAD)
    table = JobTable(Broker(BrokerLimits()), RULES)
    table.restore([job], [], now_ns=NOW)
    assert table.jobs["job"].not_before_ns == due_ns


def restored(job, now_ns):
    table = JobTable(Broker(BrokerLimits()), RULES)
    table.restore([job], [], now_ns=now_ns)
    return table


def stepped(step_ns, **fields):
    job = Job("job", JobKind.PAST, "BTC/USDT.BINANCE", "BINANCE", **fields)
    [saved] = restored(job, NOW - step_ns).move_deadlines(step_ns, now_ns=NOW)
    table = restored(saved.job, NOW)
    assert table.check_deadlines(NOW) == []
    return table.jobs["job"]


def test_a_deadline_is_shortened_if_the_clock_was_set_back_while_the_manager_was_down():
    job = Job("job", JobKind.PAST, "BTC/USDT.BINANCE", "BINANCE", AHEAD, deadline_ns=AHEAD + RULES.deadline_ns)
    assert restored(job, NOW).jobs["job"].deadline_ns == NOW + RULES.deadline_ns


@pytest.mark.parametrize("step_ns", [-5 * HOUR, 5 * HOUR])
@pytest.mark.parametrize("age_ns", [1, 9 * HOUR])
@pytest.mark.parametrize("state", [JobState.CHECKING, JobState.QUEUED, JobState.DELIVERED])
def test_a_job_keeps_the_time_that_it_had_left(state, age_ns, step_ns):
    left_ns = HOUR if state is JobState.DELIVERED else RULES.deadline_ns // 2
    before_ns = NOW - step_ns
    job = stepped(step_ns, state=state, created_ns=before_ns - age_ns, deadline_ns=before_ns + left_ns)
    assert job.deadline_ns == NOW + left_ns


def test_a_refetch_does_not_end_before_its_bars_have_settled():
    deadline_ns = AHEAD + RULES.deadline_ns
    job = stepped(-HOUR, created_ns=NOW - HOUR, not_before_ns=AHEAD, deadline_ns=deadline_ns)
    assert (job.not_before_ns, job.deadline_ns) == (AHEAD, deadline_ns)
