"""Virtual time, and processes that run asyncio code on it."""

from __future__ import annotations

import asyncio
import contextvars
import heapq
import itertools

from ingestors.clock import Clock

MS = 1_000_000
SECOND = 1_000 * MS
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR
START = 1_767_222_000 * SECOND
"""An hour before a new year, so that longer runs cross the end of a day, a month and a year."""


class Scheduler:
    """Runs callbacks in the order of their times. ``now`` is the true time, which the exchanges keep.

    Attributes:
        slack: timers fire on a grid of this step, as a busy machine is late. A coarse one makes a run cheap.
        errors: what processes raised and nobody caught.
    """

    def __init__(self, slack):
        self.now = START
        self.slack = slack
        self.errors = []
        self._due = []
        self._order = itertools.count()

    def at(self, time_ns, callback, *arguments):
        heapq.heappush(self._due, (time_ns, next(self._order), callback, arguments))

    def after(self, delay_ns, callback, *arguments):
        self.at(self.now + delay_ns, callback, *arguments)

    def every(self, period_ns, callback):
        def repeat():
            callback()
            self.after(period_ns, repeat)

        self.after(period_ns, repeat)

    def run(self, duration_ns):
        end = self.now + duration_ns
        due = self._due
        while due and due[0][0] <= end:
            self.now, _, callback, arguments = heapq.heappop(due)
            callback(*arguments)
        self.now = end


class Host:
    """A machine, whose wall clock may be wrong."""

    def __init__(self, scheduler):
        self._scheduler = scheduler
        self.offset = 0

    def time_ns(self):
        return self._scheduler.now + self.offset

    def monotonic_ns(self):
        return self._scheduler.now - START + HOUR


class _Call:
    def __init__(self, callback, arguments, context):
        self.callback = callback
        self.arguments = arguments
        self.context = context

    def cancel(self):
        self.callback = None


class Process(asyncio.AbstractEventLoop):
    """An event loop that can be paused and killed. The models ignore what a dead one does while its tasks unwind."""

    def __init__(self, scheduler, host):
        self.scheduler = scheduler
        self.host = host
        self.clock = Clock(host.time_ns, host.monotonic_ns, lambda duration: asyncio.sleep(max(0, duration) / SECOND))
        self.is_dead = False
        self.ran_ns = 0
        self.tasks = {}
        self.pauses = []
        self._paused_ns = 0
        self._held = None

    @property
    def is_paused(self):
        return self._held is not None

    def pause(self):
        if self._held is None:
            self._held = []
            self._paused_ns = self.scheduler.now

    def resume(self):
        if self.is_paused:
            self.pauses.append((self._paused_ns, self.scheduler.now))
        held = self._held or []
        self._held = None
        for call in held:
            self.scheduler.after(0, self._run, call)

    def kill(self):
        self.is_dead = True
        self.resume()
        for task in list(self.tasks):
            task.cancel()

    def time(self):
        return self.host.monotonic_ns() / SECOND

    def call_soon(self, callback, *arguments, context=None):
        return self._call_at(self.scheduler.now, callback, arguments, context)

    def call_later(self, delay, callback, *arguments, context=None):
        slack = self.scheduler.slack
        due = self.scheduler.now + max(1, round(delay * SECOND))
        return self._call_at(-(-due // slack) * slack, callback, arguments, context)

    def call_at(self, when, callback, *arguments, context=None):
        return self.call_later(when - self.time(), callback, *arguments, context=context)

    def create_future(self):
        return asyncio.Future(loop=self)

    def create_task(self, coro, **options):
        task = asyncio.Task(coro, loop=self, **options)
        self.tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    def run_in_executor(self, executor, func, *arguments):
        async def inline():
            return func(*arguments)

        return self.create_task(inline())

    def get_debug(self):
        return False

    def is_closed(self):
        return False

    def call_exception_handler(self, context):
        if not self.is_dead:
            self.scheduler.errors.append(f"{context['message']}: {context.get('exception')!r}")

    def _ended(self, task):
        del self.tasks[task]

    def _call_at(self, time_ns, callback, arguments, context):
        call = _Call(callback, arguments, context or contextvars.copy_context())
        self.scheduler.at(time_ns, self._run, call)
        return call

    def _run(self, call):
        if call.callback is None:
            return
        if self._held is not None:
            self._held.append(call)
            return
        if not self.is_dead:
            self.ran_ns = self.scheduler.now
        asyncio._set_running_loop(self)
        try:
            call.context.run(call.callback, *call.arguments)
        finally:
            asyncio._set_running_loop(None)


class Pipe:
    """One direction of a TCP connection: in order, late while it stalls, and silent for good once it is cut."""

    def __init__(self, scheduler, latency):
        self._scheduler = scheduler
        self._last = 0
        self.latency = latency
        self.stalled_until = 0
        self.is_cut = False

    def send(self, callback, *arguments):
        if self.is_cut:
            return
        self._last = max(self._last, self._scheduler.now + self.latency, self.stalled_until)
        self._scheduler.at(self._last, callback, *arguments)
