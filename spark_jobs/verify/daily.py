"""Starts the verification of finished days, once a day.

It has a process of its own, which gives its memory back, and which can have a lower priority than the jobs.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import structlog

from relay.access.redaction import redact
from relay.errors import RelayError
from relay.model.periods import DAY_NS, DAY_SECONDS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.observability import Counters
from relay.observability.exit_codes import describe_exit_code
from relay.observability.next_verification import NextVerification, write_next_verification
from relay.observability.verdict_note import read_note
from relay.tables.verify.files import may_have_rows
from spark_jobs.runtime.settings import JobSettings

__all__ = ["DailyVerification"]

_LOG = structlog.get_logger(__name__)
_FIRST_AFTER_S = 600
"""After a start, catching up with the log comes first."""
_RETRY_AFTER_S = 3_600
_RUN_HOURS_MAX = 20
"""A run that hangs must not keep the next day from being verified."""


class DailyVerification:
    """Starts the daily verification process when it is due.

    One thread calls :meth:`poll` every few seconds. Times are seconds since 1970.
    """

    def __init__(self, settings: JobSettings, counters: Counters, *, now_s: float) -> None:
        self._settings = settings
        self._counters = counters
        self._not_before_s = now_s + _FIRST_AFTER_S
        self._process: subprocess.Popen[bytes] | None = None
        self._waiter: threading.Thread | None = None
        self._is_closing = False
        self._failure = ""
        self._is_published = False
        # Days are numbered by the midnight that ends them.
        self._awaited_day = self._due_day(now_s)
        if self._summary().startswith(_date_before(self._awaited_day)):
            self._awaited_day += 1
        self._publish()

    @property
    def warnings(self) -> list[str]:
        """A warning for ``relay status`` if the last run has failed."""
        if not self._failure:
            return []
        return [f"the daily verification {self._failure}; it is tried again each hour; see the log of the jobs"]

    def poll(self, now_s: float) -> None:
        """Start a run if one is due."""
        if self._waiter is not None and self._waiter.is_alive():
            return
        if not self._is_published:
            self._publish()
        day = self._due_day(now_s)
        if not self._settings.maintenance_verify_days or day + 1 == self._awaited_day or now_s < self._not_before_s:
            return
        self._awaited_day = day
        recent = Range(max(0, day - self._settings.maintenance_verify_days) * DAY_NS, day * DAY_NS)
        try:
            if self._has_work(recent):
                self._start(recent, now_s)
            else:
                self._on_run_succeeded()
        except (OSError, RelayError) as error:
            self._on_run_failed(f"could not be started: {error}", now_s)

    def close(self) -> None:
        """End a run. The next one goes on after the verdicts that it has stored."""
        self._is_closing = True
        if (process := self._process) is not None:
            process.kill()
            process.wait()

    def _due_day(self, now_s: float) -> int:
        """Return the newest day that is due. The delay lets its missing time be filled and its candles settle."""
        return int(now_s - self._settings.maintenance_open_day_hours * 3_600) // DAY_SECONDS

    def _summary(self) -> str:
        return read_note(Path(self._settings.checkpoint_folder)).summary

    def _has_work(self, recent: Range) -> bool:
        """Return whether a run is needed, so that a new or restarted platform does not spend memory on one."""
        if summary := self._summary():
            # Older verdicts are checked again even if nothing is recorded any more.
            return not summary.startswith(_date_before(self._awaited_day))
        return may_have_rows(self._settings.tables(), recent)

    def _start(self, recent: Range, now_s: float) -> None:
        settings = self._settings
        tables = settings.tables()
        order = {
            "tables": [tables.catalog_uri, tables.warehouse, tables.catalog_name, dict(tables.properties)],
            "recent": [recent.start_ns, recent.end_ns],
            "checkpoints": settings.checkpoint_folder,
            "parent_pid": os.getpid(),
        }
        command = [sys.executable, "-m", "spark_jobs.verify"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        with suppress(OSError):
            Path(f"/proc/{self._process.pid}/oom_score_adj").write_text("1000")
        # A separate thread waits, because the polling thread may compact for an hour and would notice a failure late.
        arguments = (self._process, json.dumps(order).encode(), now_s)
        self._waiter = threading.Thread(target=self._await_run, args=arguments, name="verification", daemon=True)
        self._waiter.start()

    def _await_run(self, process: subprocess.Popen[bytes], order: bytes, started_s: float) -> None:
        before_s = time.monotonic()
        failure = _wait_for_failure_reason(process, order)
        if not failure:
            self._on_run_succeeded()
            self._counters.add("maintenance.verifications")
        elif not self._is_closing:
            self._on_run_failed(failure, started_s + time.monotonic() - before_s)

    def _on_run_succeeded(self) -> None:
        self._failure = ""
        self._awaited_day += 1
        self._publish()

    def _on_run_failed(self, failure: str, now_s: float) -> None:
        self._failure = redact(failure)
        self._not_before_s = now_s + _RETRY_AFTER_S
        self._publish()
        self._counters.add("maintenance.failures")
        _LOG.warning("verification_failed", reason=self._failure)

    def _publish(self) -> None:
        """Tell the notifier which day is next. If the disk is full, a later poll tries again."""
        settings = self._settings
        due_s = self._awaited_day * DAY_SECONDS + settings.maintenance_open_day_hours * 3_600
        day = NextVerification(_date_before(self._awaited_day), due_s, self._failure)
        self._is_published = False
        with suppress(OSError):
            if "://" not in settings.checkpoint_folder:
                write_next_verification(
                    Path(settings.checkpoint_folder), day if settings.maintenance_verify_days else None
                )
            self._is_published = True


def _wait_for_failure_reason(process: subprocess.Popen[bytes], order: bytes) -> str:
    """Wait for a run; return how it has failed, or an empty text."""
    with process:
        try:
            # The settings may hold passwords, which other users could read in a command line.
            output, _ = process.communicate(order, timeout=_RUN_HOURS_MAX * 3_600)
        except subprocess.TimeoutExpired:
            process.kill()
            return f"did not end within {_RUN_HOURS_MAX} hours, and was stopped"
    if process.returncode == 0:
        return ""
    if process.returncode < 0:
        return describe_exit_code(process.returncode)
    error = output.decode(errors="replace").strip()
    return f"failed: {error or f'exit code {process.returncode}'}"


def _date_before(day: int) -> str:
    return format_ns(max(0, day - 1) * DAY_NS).partition("T")[0]
