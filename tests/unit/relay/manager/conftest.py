"""A worker pool that the test drives in place of the manager's loop."""

import threading

import pytest

from relay.manager.workers import WorkerPool


class DrivenPool(WorkerPool):
    def __init__(self, log):
        self._woken, self._queues = threading.Semaphore(0), []
        super().__init__(None if log is None else lambda: log, self._woken.release)

    def new_queue(self, *args, **kwargs):
        self._queues.append(super().new_queue(*args, **kwargs))
        return self._queues[-1]

    def finish(self, *queues, now_ns=0):
        """Wait for all tasks of the queues (default: all) and return their commands."""
        commands = []
        while any(task_queue.tasks for task_queue in queues or self._queues):
            self._woken.acquire()
            commands += self.collect(now_ns=now_ns)
        return commands

    def run(self, ticking, *seconds):
        for second in seconds:
            ticking.tick(second * 10**9)
            self.finish(now_ns=second * 10**9)


@pytest.fixture
def new_pool():
    pools = []

    def new(log=None):
        pools.append(DrivenPool(log))
        return pools[-1]

    yield new
    for pool in pools:
        pool.close()
