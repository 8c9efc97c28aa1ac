"""The manager's worker pool: reads of the tables and calls to the event log, which must not block the loop."""

from __future__ import annotations

import queue
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import structlog

from relay.errors import RelayError, SettingsError
from relay.eventlog import EventLog
from relay.manager.engine.commands import Command

__all__ = ["SerialQueue", "WorkerPool"]

T = TypeVar("T")
_Done = Callable[[T | RelayError, int], Iterable[Command] | None]
_log = structlog.get_logger(__name__)
_SHARED_THREADS = 3
_CLOSE_S = 2.0


class SerialQueue:
    """Tasks that run one after another, in order. The caller must limit how many it submits."""

    def __init__(self, crash_event: str, start: Callable[[SerialQueue], None], *, is_reserved: bool) -> None:
        self.crash_event = crash_event
        self.is_reserved = is_reserved
        self._start = start
        self.tasks: deque[tuple[Callable[[], Any], _Done[Any]]] = deque()

    def submit(self, work: Callable[[], T], done: _Done[T]) -> None:
        """Run ``work`` on a worker, then ``done`` on the loop with the result or the error, and the time."""
        self.tasks.append((work, done))
        if len(self.tasks) == 1:
            self._start(self)


class WorkerPool:
    """A few threads and one event-log client. Only :meth:`log` may be called from outside the loop's thread.

    The threads are daemons: unlike ``ThreadPoolExecutor``, a read that hangs does not keep the process from exiting.

    Args:
        open_log: opens the event log on first use; None for a manager without one.
        wake: wakes the loop when a task has finished.
    """

    def __init__(self, open_log: Callable[[], EventLog] | None, wake: Callable[[], None]) -> None:
        self._open_log = open_log
        self._wake = wake
        self._log: EventLog | None = None
        self._log_lock = threading.Lock()
        self._waiting: deque[SerialQueue] = deque()
        self._shared_free = _SHARED_THREADS
        self._started: queue.SimpleQueue[SerialQueue | None] = queue.SimpleQueue()
        self._finished: queue.SimpleQueue[tuple[SerialQueue, object]] = queue.SimpleQueue()
        self._threads: list[threading.Thread] = []
        for _ in range(_SHARED_THREADS):
            self._add_thread()

    @property
    def has_log(self) -> bool:
        """Whether an event log is configured."""
        return self._open_log is not None

    def log(self) -> EventLog:
        """Return the shared event-log client; for use inside tasks."""
        with self._log_lock:
            if self._open_log is None:
                raise SettingsError("this manager has no event log; set log_bootstrap_servers")
            if self._log is None:
                self._log = self._open_log()
            return self._log

    def new_queue(self, crash_event: str, *, is_reserved: bool = False) -> SerialQueue:
        """Return a new queue of tasks.

        Args:
            crash_event: logged with the traceback when a task raises anything but a ``RelayError``.
            is_reserved: the queue gets its own thread, so that neither an unreachable log nor another queue's long read
                delays it.
        """
        if is_reserved:
            self._add_thread()
        return SerialQueue(crash_event, self._start, is_reserved=is_reserved)

    def collect(self, *, now_ns: int) -> list[Command]:
        """Call back for the finished tasks, start the next ones, and return the callbacks' commands."""
        commands: list[Command] = []
        for _ in range(self._finished.qsize()):
            task_queue, result = self._finished.get()
            _, done = task_queue.tasks.popleft()
            self._shared_free += not task_queue.is_reserved
            if self._waiting and self._shared_free:
                self._start(self._waiting.popleft())
            if task_queue.tasks:
                self._start(task_queue)
            commands += done(result, now_ns) or ()
        return commands

    def close(self) -> None:
        """Stop after the running tasks; one that hangs is abandoned, and the client with it."""
        deadline = time.monotonic() + _CLOSE_S
        for _ in self._threads:
            self._started.put(None)
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        if self._log is not None and not any(thread.is_alive() for thread in self._threads):
            closing = threading.Thread(target=self._log.close, name="log-close", daemon=True)
            closing.start()
            closing.join(_CLOSE_S)

    def _add_thread(self) -> None:
        thread = threading.Thread(target=self._run, name=f"worker-{len(self._threads)}", daemon=True)
        self._threads.append(thread)
        thread.start()

    def _start(self, task_queue: SerialQueue) -> None:
        if task_queue.is_reserved or self._shared_free:
            self._shared_free -= not task_queue.is_reserved
            self._started.put(task_queue)
        else:
            self._waiting.append(task_queue)

    def _run(self) -> None:
        while (task_queue := self._started.get()) is not None:
            work, _ = task_queue.tasks[0]
            try:
                result = work()
            except RelayError as error:
                result = error
            except Exception as error:  # noqa: BLE001 - a dead thread would stall its queue silently
                _log.exception(task_queue.crash_event)
                result = RelayError(f"internal error in the manager: {error}")
            self._finished.put((task_queue, result))
            self._wake()
