"""Agents: work loops that run on a Python thread and idle by a strategy.

The Rust core has the same types for Rust code. It never calls Python from its own threads.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterable, Sequence
from typing import Protocol

from relay_accel.placement import Pinning, pin_thread

__all__ = [
    "Agent",
    "AgentRunner",
    "Backoff",
    "BusySpin",
    "CompositeAgent",
    "DutyCycle",
    "IdleStrategy",
    "NoOp",
    "Sleeping",
    "Yielding",
]

_LOG = logging.getLogger("relay_accel")
_LOG.addHandler(logging.NullHandler())


class Agent(Protocol):
    """One step of a work loop. ``on_start`` and ``on_close`` are optional."""

    def do_work(self) -> int:
        """Do the available work without blocking. Return the amount done, or 0 if there was none."""


class IdleStrategy(Protocol):
    """Decides how a work loop waits after each iteration."""

    def idle(self, work: int) -> None:
        """Idle if ``work`` is 0; otherwise reset the back-off."""


class BusySpin:
    """Never pauses. It has the lowest latency, and uses a whole core."""

    def idle(self, work: int) -> None:
        """Do nothing. The interpreter still switches threads as usual."""


class NoOp(BusySpin):
    """Does nothing: the agent itself waits."""


class Yielding:
    """Lets other threads run."""

    def idle(self, work: int) -> None:
        """Yield the processor after an iteration without work."""
        if not work:
            time.sleep(0)


class Sleeping:
    """Sleeps for ``time_ns``, to which the system adds about 50 µs."""

    def __init__(self, time_ns: int = 1_000) -> None:
        self._time_s = time_ns / 1e9

    def idle(self, work: int) -> None:
        """Sleep after an iteration without work."""
        if not work:
            time.sleep(self._time_s)


class Backoff:
    """Spins ten times, yields five times, then sleeps from 1 µs, doubling up to 1 ms. Work resets it.

    Args:
        spins_max, yields_max: how many idle iterations spin, and how many then yield, before it sleeps.
        park_min_ns, park_max_ns: first and longest sleep.
    """

    def __init__(
        self, *, spins_max: int = 10, yields_max: int = 5, park_min_ns: int = 1_000, park_max_ns: int = 1_000_000
    ) -> None:
        self._spins_max, self._yields_max = spins_max, yields_max
        self._park_min_ns, self._park_max_ns = park_min_ns, park_max_ns
        self._idle_count, self.park_ns = 0, park_min_ns

    @property
    def is_parking(self) -> bool:
        """Whether the next iteration without work sleeps, for :attr:`park_ns`."""
        return self._idle_count >= self._spins_max + self._yields_max

    def idle(self, work: int) -> None:
        """Spin, yield or sleep, depending on how long there has been no work."""
        if work:
            self._idle_count, self.park_ns = 0, self._park_min_ns
        elif self.is_parking:
            time.sleep(self.park_ns / 1e9)
            self.park_ns = min(self.park_ns * 2, self._park_max_ns)
        else:
            if self._idle_count >= self._spins_max:
                time.sleep(0)
            self._idle_count += 1


class DutyCycle:
    """Measures how busy a loop is. Times are nanoseconds of a monotonic clock."""

    def __init__(self) -> None:
        self.turns = self.cycle_ns = self.cycle_ns_max = 0
        self._busy_ns = self._idle_ns = 0
        self._began_ns: int | None = None

    def turn(self, now_ns: int, work: int) -> None:
        """Record the end of a loop iteration, as busy time if it did work. The first call only starts the clock."""
        began_ns, self._began_ns = self._began_ns, now_ns
        if began_ns is None:
            return
        self.turns += 1
        self.cycle_ns = max(0, now_ns - began_ns)
        self.cycle_ns_max = max(self.cycle_ns_max, self.cycle_ns)
        if work:
            self._busy_ns += self.cycle_ns
        else:
            self._idle_ns += self.cycle_ns

    @property
    def busy_ratio(self) -> float:
        """The share of time spent in iterations that did work, 0 to 1; 0 before the first iteration."""
        whole = self._busy_ns + self._idle_ns
        return self._busy_ns / whole if whole else 0.0


class CompositeAgent:
    """Runs its agents in order and sums their work. One that fails does not stop the others."""

    def __init__(self, agents: Sequence[Agent]) -> None:
        self._agents = tuple(agents)

    def on_start(self) -> None:
        """Start all agents, then raise the first error, if any."""
        self._call_on_all("on_start")

    def do_work(self) -> int:
        """Run each agent once, then raise the first error, if any."""
        work, failed = 0, None
        for agent in self._agents:
            try:
                work += agent.do_work()
            except Exception as error:  # noqa: BLE001 - raised below, after the other agents have run
                failed = failed or error
        if failed is not None:
            raise failed
        return work

    def on_close(self) -> None:
        """Close all agents, then raise the first error, if any."""
        self._call_on_all("on_close")

    def _call_on_all(self, name: str) -> None:
        failed = None
        for agent in self._agents:
            try:
                getattr(agent, name, _no_op)()
            except Exception as error:  # noqa: BLE001 - raised below
                failed = failed or error
        if failed is not None:
            raise failed


class AgentRunner:
    """Runs one agent on its own thread until it is stopped.

    Args:
        agent: its exceptions are counted and logged, and the loop continues. If ``on_start`` raises, the loop does not
            run, but ``on_close`` is still called.
        idle: how to wait after each iteration.
        processors: CPUs to pin the thread to; by default it is not pinned.

    Attributes:
        pinning: the result of pinning; None before the thread runs.
    """

    def __init__(
        self, agent: Agent, idle: IdleStrategy | None = None, *, name: str = "agent", processors: Iterable[int] = ()
    ) -> None:
        self._agent, self._idle, self._processors = agent, idle or Backoff(), tuple(processors)
        self.pinning: Pinning | None = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self.duty = DutyCycle()
        self.error_count = self.work_count = 0

    @property
    def is_running(self) -> bool:
        """Whether the loop is running."""
        return self._thread.is_alive()

    def start(self) -> AgentRunner:
        """Start the thread; return the runner."""
        self._thread.start()
        return self

    def stop(self) -> None:
        """Stop after the current iteration, and wait for it and for ``on_close``."""
        self._stopping.set()
        if self._thread.is_alive() and self._thread is not threading.current_thread():
            self._thread.join()

    def __enter__(self) -> AgentRunner:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _run(self) -> None:
        self.pinning = pin_thread(self._processors)
        if self.pinning.reason:
            _LOG.warning("agent_not_pinned reason=%s", self.pinning.reason)
        if self._try_call(getattr(self._agent, "on_start", _no_op)):
            while not self._stopping.is_set():
                work = self._do_work()
                self._idle.idle(work)
                self.duty.turn(time.monotonic_ns(), work)
                self.work_count += work
        self._try_call(getattr(self._agent, "on_close", _no_op))

    def _do_work(self) -> int:
        try:
            return self._agent.do_work()
        except Exception:  # noqa: BLE001 - the loop continues whatever an agent raises
            self.error_count += 1
            _LOG.exception("agent_turn_failed")
            return 0

    def _try_call(self, call: object) -> bool:
        try:
            call()  # type: ignore[operator]
        except Exception:  # noqa: BLE001 - as above
            self.error_count += 1
            _LOG.exception("agent_not_started_or_closed")
            return False
        return True


def _no_op() -> None:
    """Do nothing. The default for an agent without ``on_start`` or ``on_close``."""
