"""Runs several flows as one, so that their waits overlap."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack, closing
from math import inf
from typing import NamedTuple

from relay_client.common.flow import BlockingStep, Flow, WaitStep, wait_for_one

__all__ = ["run_together"]


class _Waiting(NamedTuple):
    flow: Flow[None]
    step: WaitStep
    until_s: float

    @property
    def is_over(self) -> bool:
        is_enough = any if self.step.is_one_enough else all
        return is_enough(future.done() for future in self.step.futures) or time.monotonic() >= self.until_s


def run_together(flows: Iterable[Flow[None]], *, count_max: int) -> Flow[None]:
    """Run up to so many flows at a time, until all have ended. An error of one closes the others."""
    unstarted = deque(flows)
    waiting: list[_Waiting] = []
    with ExitStack() as started:
        while unstarted or waiting:
            if over := next((one for one in waiting if one.is_over), None):
                waiting.remove(over)
                waiting += yield from _advance(over.flow)
            elif unstarted and len(waiting) < count_max:
                waiting += yield from _advance(started.enter_context(closing(unstarted.popleft())))
            else:
                yield from _wait_for_any(waiting)


def _advance(flow: Flow[None]) -> Flow[list[_Waiting]]:
    """Run a flow up to its next wait, and return that; nothing if the flow has ended."""
    answer = None
    error: Exception | None = None
    while True:
        try:
            step = flow.send(answer) if error is None else flow.throw(error)
        except StopIteration:
            return []
        if not isinstance(step, BlockingStep):
            return [_Waiting(flow, step, time.monotonic() + (inf if step.timeout_s is None else step.timeout_s))]
        answer = error = None
        try:
            answer = yield step
        except Exception as raised:  # noqa: BLE001 - the flow handles it, or raises it again
            error = raised


def _wait_for_any(waiting: list[_Waiting]) -> Flow[None]:
    pending = [future for one in waiting for future in one.step.futures if not future.done()]
    left_s = min(one.until_s for one in waiting) - time.monotonic()
    # A future may have ended since the caller looked, and is then not among the pending ones.
    if not any(one.is_over for one in waiting):
        yield from wait_for_one(pending, timeout_s=None if left_s == inf else max(0, left_s))
