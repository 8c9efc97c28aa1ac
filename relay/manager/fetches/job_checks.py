"""Compares unfinished history jobs with the tables, one read at a time."""

from __future__ import annotations

from relay.manager.engine.commands import Command
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.log_watch import LogEndsPoller
from relay.manager.fetches.lookups import JobsFound, JobsLookup, TableLookups
from relay.model.periods import SECOND_NS
from relay.observability import Counters

__all__ = ["JobChecks"]

_SLOW_COVERAGE_NS = 5 * SECOND_NS
"""After this long without coverage, check whether an attempt's records are still in the log."""


class JobChecks:
    """Reads the tables for a job when it changes, and for all jobs every ``reconcile_ns`` in case a notification was
    lost.
    """

    def __init__(
        self, lookups: TableLookups, log_watch: LogEndsPoller, counters: Counters, *, reconcile_ns: int
    ) -> None:
        self._lookups = lookups
        self._log_watch = log_watch
        self._counters = counters
        self._reconcile_ns = reconcile_ns
        self._is_reading = False
        self._reconcile_due_ns = 0

    def tick(self, table: JobTable, now_ns: int) -> None:
        """Start a read if one is due and none runs."""
        if now_ns >= self._reconcile_due_ns:
            self._reconcile_due_ns = now_ns + self._reconcile_ns
            table.mark_all_for_lookup()
            if self._log_watch.has_failed or table.waits_for_coverage(delivered_before_ns=now_ns - _SLOW_COVERAGE_NS):
                self._log_watch.ask()
        if not self._is_reading and (jobs := table.take_marked(now_ns=now_ns)):
            self._is_reading = True
            self._lookups.ask(JobsLookup(tuple(jobs), self._log_watch.latest))

    def check_all_now(self) -> None:
        """Make the next reconciliation due now."""
        self._reconcile_due_ns = 0

    def answered(self, table: JobTable, result: JobsFound, now_ns: int) -> list[Command]:
        """End, retry or keep each job according to a finished table read."""
        self._is_reading = False
        self._counters.add("manager.jobs.miscounted", sum(one.is_miscounted for one in result.evidence))
        return [command for one in result.evidence for command in table.evaluate(one, now_ns=now_ns)]

    def failed(self) -> None:
        """The read has failed; the next reconciliation repeats it."""
        self._is_reading = False
