"""Runs small micro-batches in the driver while Spark starts, which takes longer than the other processes' start."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import structlog

from relay.errors import RelayError
from spark_jobs.runtime.runner import StreamRunner
from spark_jobs.runtime.stream_job import StreamJob

__all__ = ["StartupJobRunner"]

_LOG = structlog.get_logger(__name__)


class StartupJobRunner:
    """Restores jobs, and runs them until their queries take over. A backlog or a failure is left to the query.

    Args:
        jobs: a factory for each job, by name.
    """

    def __init__(self, jobs: Mapping[str, Callable[[], StreamJob[Any, Any]]], *, interval_s: float) -> None:
        self._jobs = jobs
        self._interval_s = interval_s
        self._runners: dict[str, StreamRunner] = {}
        self._ending = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the jobs in a thread for the duration of a block."""
        thread = threading.Thread(target=self._run, name="head-start", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._ending.set()
            thread.join()

    def take(self, name: str) -> StreamRunner | None:
        """Pass a restored job on to its query. Restoring it again would forget the lost trades that it has noticed."""
        return self._runners.pop(name, None)

    def close(self) -> None:
        """Close the jobs that nobody has taken."""
        for name in list(self._runners):
            self._close_runner(name)

    def _run(self) -> None:
        names = list(self._jobs)
        while names:
            names = [name for name in names if not self._ending.is_set() and self._process_pending(name)]
            self._ending.wait(self._interval_s)

    def _process_pending(self, name: str) -> bool:
        """Process what is pending; return whether the job can go on without Spark."""
        try:
            if name not in self._runners:
                self._runners[name] = StreamRunner(self._jobs[name]())
                self._runners[name].restore()
            return self._runners[name].process(0, None)
        except Exception as error:  # noqa: BLE001 - the query restores the job again, and reports a failure that lasts
            _LOG.info("head_start_ended", job=name, reason=type(error).__name__)
            self._close_runner(name)
            return False

    def _close_runner(self, name: str) -> None:
        if (runner := self.take(name)) is not None:
            with suppress(RelayError):
                runner.close()
