"""Status shows a client of the event log that keeps failing."""

from unittest.mock import Mock

from relay.errors import RetryableError
from relay.manager.fetches.job_checks import JobChecks
from relay.manager.fetches.log_watch import LogEndsPoller
from relay.observability import Counters
from relay.supervisor.status_page import verdict

SECOND = 10**9


def test_a_failure_is_shown_after_a_minute_and_ends_although_no_job_waits_any_more():
    task_queue = Mock(tasks=[])
    watch = LogEndsPoller(Mock(new_queue=lambda _: task_queue), topic_prefix="")
    checks = JobChecks(Mock(), watch, Counters(), reconcile_ns=SECOND)
    no_jobs = Mock(waits_for_coverage=lambda **_: False, take_marked=lambda **_: [])

    def status_after(result, second):
        _, done = task_queue.submit.call_args.args
        task_queue.submit.reset_mock()
        done(result, second * SECOND)
        checks.tick(no_jobs, second * SECOND)
        return verdict([{"name": "manager", "health": "ready", "log_failure": watch.failure}])

    watch.ask()
    error = RetryableError("unknown partition")
    assert status_after(error, 1).startswith("ok")
    assert status_after(error, 61).startswith("not ok: manager (cannot read the event log since")
    assert status_after(Mock(), 62).startswith("ok")
    task_queue.submit.assert_not_called()
