"""An event loop without I/O, whose time jumps ahead whenever nothing is ready."""

import asyncio
import selectors
from functools import wraps

from ingestors.clock import Clock

EPOCH = 1_797_000_000
"""The wall clock at the start, in seconds; a full minute."""


class _Selector(selectors.SelectSelector):
    now = 0.0
    """Of the loop that runs. It is kept here because the clocks are read very often."""

    def __init__(self, step):
        super().__init__()
        self.step = step
        self.steps = 0
        _Selector.now = 0.0

    def select(self, timeout=None):
        assert timeout is not None, "everything waits, and nothing is due"
        if timeout:
            self.steps += max(1, -int((1e-9 - timeout) // self.step))
            _Selector.now = self.steps * self.step
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, step):
        super().__init__(_Selector(step))
        self._clock_resolution = 1e-6

    def time(self):
        return _Selector.now

    def run_in_executor(self, executor, func, *arguments):
        async def inline():
            return func(*arguments)

        return self.create_task(inline())


def run_virtually(main, *, step=0.05):
    """Return the result of a coroutine. Timers fire on a grid of ``step`` seconds; a coarse one makes a run cheap."""
    with asyncio.Runner(loop_factory=lambda: _Loop(step)) as runner:
        return runner.run(main)


def virtually(step):
    """Make a test of a coroutine function."""

    def decorate(test):
        return wraps(test)(lambda *arguments, **options: run_virtually(test(*arguments, **options), step=step))

    return decorate


def now():
    return _Selector.now


async def elapse(seconds):
    """Let virtual time pass."""
    passed = asyncio.Event()
    asyncio.get_running_loop().call_later(seconds, passed.set)
    await passed.wait()


async def seconds_until(condition, *, most, every=0.25):
    """Return how long a condition took to hold; infinity if that is longer than ``most``."""
    began = now()
    while not condition():
        if now() - began > most:
            return float("inf")
        await elapse(every)
    return now() - began


CLOCK = Clock(
    lambda: EPOCH * 10**9 + round(now() * 1e9),
    lambda: 10**13 + round(now() * 1e9),
    lambda duration_ns: elapse(max(0, duration_ns) / 1e9),
)
