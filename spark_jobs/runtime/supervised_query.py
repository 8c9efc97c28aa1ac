"""Keeps one job's query running: after a failure the job is restored and started again, with back-off."""

from __future__ import annotations

import time
from collections.abc import Callable

import structlog
from pyspark.errors.exceptions.base import PySparkException

from relay.errors import RelayError, RetryableError, StorageError
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.tables.catalog import DamagedTableError
from spark_jobs.runtime.causes import loss_warnings, root_cause
from spark_jobs.runtime.progress import QueryProgress
from spark_jobs.runtime.query import JobQuery

__all__ = ["SupervisedQuery"]

_LOG = structlog.get_logger(__name__)
_RETRY_S = (0.2, 1.0, 2.0, 5.0)
_FAILURES_MAX = 20
_FIRST_START_FAILURES_MAX = 4
_ASK_SPARK_S = 3.0
"""How often Java is asked whether a query lives. A failure of the job's own code is noticed at the next poll."""
_BEHIND_S = 60
_ERROR_CHARACTERS_MAX = 2_000


class SupervisedQuery:
    """One job over all its restarts.

    Attributes:
        has_run: whether it has started at least once.
        error: why it is not running.
    """

    def __init__(self, name: str, start: Callable[[], JobQuery], counters: Counters) -> None:
        self.name = name
        self._start = start
        self._counters = counters
        self.has_run = False
        self.error: Exception | None = None
        self._running: JobQuery | None = None
        self._failures = self._storage_failures = 0
        self._retry_at = self._polled_at = 0.0
        self._progress: QueryProgress | None = None
        self._lag: dict[str, int] = {}
        self._waiting: int | None = None
        self._newest_ms = 0
        self._cause = ""
        self._worked_at = time.monotonic()
        # Create the counters now: a rate query misses the first increase of a counter that did not exist.
        counters.add(f"{name}.query.failures", 0)
        counters.add(f"{name}.records.lost_to_retention", 0)

    @property
    def is_running(self) -> bool:
        """Whether the query was active at the last poll."""
        return self._running is not None

    @property
    def is_blocked(self) -> bool:
        """Whether the job waits for a damaged table to be restored. Restarting the driver would not help."""
        return isinstance(self.error, DamagedTableError)

    @property
    def has_given_up(self) -> bool:
        """Whether it has failed too often without a micro-batch in between, or its storage has never worked."""
        never_worked = not self.has_run and self._storage_failures >= _FIRST_START_FAILURES_MAX
        return self.error is not None and not self.is_blocked and (self._failures >= _FAILURES_MAX or never_worked)

    def describe(self) -> dict[str, object]:
        """Return its entry of ``/status``."""
        places = ("in_driver", "in_executors")
        return {
            "running": self.is_running,
            "failures": self._failures,
            "batches": {place: self._counters.get(f"{self.name}.batches.{place}") for place in places},
            **({} if self.error is None else {"error": root_cause(self.error)}),
            **({} if self._progress is None else self._progress.described()),
            **({"lag": self._lag} if self._lag else {}),
            "waiting": self._waiting if self.is_running else None,
            "newest_age_seconds": self._newest_age_s(),
            "is_behind": self._is_behind(),
        }

    def warnings(self) -> list[str]:
        """Return the job's warnings for ``relay status``.

        A job that keeps failing is running most of the time, so a restart without progress is reported too.
        """
        is_restarting = self._cause and self.error is None
        restarted = (
            [f"job {self.name} has restarted and processed nothing since: {self._cause}"] if is_restarting else []
        )
        return [*restarted, *loss_warnings(self.name, self._counters)]

    def poll(self) -> None:
        """Notice a failure, and start the job when that is due.

        Raises:
            SettingsError: the job cannot run with its settings.
        """
        self._update_lag_gauges()
        if (running := self._running) is not None:
            # While the job is failing, report the current lag instead of that of the last successful micro-batch.
            self._lag = running.lag if self._cause or running.error else {}
            if running.error is None and self._is_active(running):
                if running.progress:
                    self._cause = ""
                    self._failures = 0
                self._progress = running.progress or self._progress
                return
            error = running.error or running.query.exception() or RetryableError("the query was stopped")
            if running.progress is not None:
                self._failures = 0
            self.stop()
            self._record_failure(error)
        if time.monotonic() < self._retry_at or self.has_given_up:
            return
        try:
            self._running = self._start()
        except (RetryableError, StorageError, PySparkException) as refusal:
            self._record_failure(refusal)
        else:
            self.has_run = True
            self.error = None
            _LOG.info("query_started", job=self.name)

    def stop(self) -> None:
        """Stop the query."""
        running = self._running
        self._running = None
        if running is not None:
            try:
                running.close()
            except RelayError as error:
                _LOG.error("job_not_closed", job=self.name, error=str(error))

    def _update_lag_gauges(self) -> None:
        """Update the lag and stuck-time gauges, which must move even when no micro-batch completes."""
        now_s = time.monotonic()
        if (running := self._running) is not None:
            lag = running.lag
            self._waiting = sum(lag.values())
            self._newest_ms = running.newest_ms or self._newest_ms
            for topic, records in lag.items():
                self._counters.set(f"{self.name}.lag.{topic}", records)
            # A job that has just restarted knows of no lag until it has looked at the log.
            has_ended_a_batch = running.progress is not None and running.progress is not self._progress
            if has_ended_a_batch or not (any(lag.values()) or self._cause):
                self._worked_at = now_s
        self._counters.set(f"{self.name}.stuck_seconds", int(now_s - self._worked_at))

    def _newest_age_s(self) -> int | None:
        return max(0, int(time.time() - self._newest_ms / 1_000)) if self._newest_ms else None

    def _is_behind(self) -> bool:
        """Return whether records have waited long. Old rows alone do not show it: the topic may have been quiet."""
        age_s = self._newest_age_s()
        if not self._waiting or (age_s is not None and age_s <= _BEHIND_S):
            return False
        if time.monotonic() - self._worked_at > _BEHIND_S:
            return True
        last = self._progress
        return last is not None and (any(last.lag.values()) or last.batch_ms > _BEHIND_S * 1_000)

    def _is_active(self, running: JobQuery) -> bool:
        if time.monotonic() - self._polled_at < _ASK_SPARK_S:
            return True
        self._polled_at = time.monotonic()
        return running.is_active

    def _record_failure(self, error: Exception) -> None:
        self._cause = root_cause(error)
        self.error = error
        self._failures += 1
        self._storage_failures += isinstance(error, RelayError) and error.code == ErrorCode.STORAGE
        self._retry_at = time.monotonic() + _RETRY_S[min(self._failures, len(_RETRY_S)) - 1]
        self._counters.add(f"{self.name}.query.failures")
        _LOG.error(
            "query_failed",
            job=self.name,
            failures=self._failures,
            cause=self._cause,
            error=str(error)[:_ERROR_CHARACTERS_MAX],
        )
