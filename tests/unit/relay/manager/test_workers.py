"""The manager's worker pool."""

import threading

from relay.errors import RelayError, RetryableError
from relay.manager.startup_reads import StartupRead


def keep(result, _now_ns):
    return [result]


def test_a_queue_keeps_its_order_and_survives_a_crash(new_pool):
    pool = new_pool()
    task_queue = pool.new_queue("crashed")
    for divisor in (1, 0, 2):
        task_queue.submit(lambda divisor=divisor: 4 // divisor, keep)
    first, crash, last = pool.finish()
    assert (first, type(crash), last) == (4, RelayError, 2)


def test_the_reserved_queue_runs_while_every_other_queue_hangs(new_pool):
    pool, released = new_pool(), threading.Event()
    for _ in range(8):
        pool.new_queue("crashed").submit(released.wait, keep)
    tables = pool.new_queue("crashed", is_reserved=True)
    tables.submit(lambda: "read", keep)
    assert pool.finish(tables) == ["read"]
    released.set()
    assert pool.finish() == [True] * 8


def test_a_startup_read_is_retried_until_it_succeeds_and_never_after(new_pool):
    pool, calls, found = new_pool(), [], []

    def work():
        calls.append(None)
        if len(calls) == 1:
            raise RetryableError("away")
        return "found"

    read = StartupRead(pool.new_queue("crashed"), work, lambda *result: found.append(result), "failed")
    pool.run(read, 0, 1, 5, 100)
    assert (len(calls), found) == (2, [("found", 5 * 10**9)])
