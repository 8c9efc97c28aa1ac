"""Flows: each call is written once, as a generator of steps, and run either blocking or in an event loop."""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Any, TypeVar

from relay.tables.time_limits import time_limit
from relay_client.common.arguments import seconds

__all__ = ["BlockingStep", "Flow", "WaitStep", "call", "result_of", "run", "run_async", "wait", "wait_for_one"]

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class WaitStep:
    """A step that waits up to ``timeout_s`` for all futures, or for one. It does not raise their errors."""

    futures: Sequence[Future[Any]]
    timeout_s: float | None = None
    is_one_enough: bool = False


@dataclass(frozen=True, slots=True)
class BlockingStep:
    """A step that runs a blocking function, such as a read of the tables."""

    function: Callable[[], Any]


Flow = Generator[WaitStep | BlockingStep, Any, T]


def wait(*futures: Future[Any], timeout_s: float | None = None) -> Flow[None]:
    """Wait until all futures are done, or the timeout expires."""
    yield WaitStep(futures, timeout_s)


def wait_for_one(futures: Sequence[Future[Any]], *, timeout_s: float | None = None) -> Flow[None]:
    """Wait until one of the futures is done, or the timeout expires."""
    yield WaitStep(futures, timeout_s, is_one_enough=True)


def result_of[T](future: Future[T]) -> Flow[T]:
    """Wait for a future, and return its result or raise its error."""
    yield WaitStep([future])
    return future.result()


def call[T](function: Callable[[], T]) -> Flow[T]:
    """Run a blocking function as a step of a flow, and return its result."""
    result: T = yield BlockingStep(function)
    return result


def run[T](flow: Flow[T], timeout_s: float | None = None) -> T:
    """Run a flow in the calling thread. Ctrl-C is raised inside the flow, at its current step.

    Args:
        timeout_s: as the user gave it, for all steps together. Without one, reads take as long as they need.
    """
    with time_limit(seconds("timeout", timeout_s, inf)):
        return _run_steps(flow)


async def run_async[T](flow: Flow[T], timeout_s: float | None = None) -> T:
    """Run a flow in the running loop, with blocking steps in a thread. Cancelling ends it at its current step."""
    with time_limit(seconds("timeout", timeout_s, inf)):
        return await _run_steps_async(flow)


def _run_steps[T](flow: Flow[T]) -> T:
    answer: Any = None
    error: BaseException | None = None
    while True:
        try:
            step = flow.send(answer) if error is None else flow.throw(error)
        except StopIteration as ended:
            return ended.value  # type: ignore[no-any-return]
        answer = error = None
        try:
            if isinstance(step, BlockingStep):
                answer = step.function()
            else:
                mode = concurrent.futures.FIRST_COMPLETED if step.is_one_enough else concurrent.futures.ALL_COMPLETED
                concurrent.futures.wait(step.futures, step.timeout_s, mode)
        except BaseException as raised:  # noqa: BLE001 - the flow cleans up and raises it again
            error = raised


async def _run_steps_async[T](flow: Flow[T]) -> T:
    answer: Any = None
    error: BaseException | None = None
    while True:
        try:
            step = flow.send(answer) if error is None else flow.throw(error)
        except StopIteration as ended:
            return ended.value  # type: ignore[no-any-return]
        answer = error = None
        try:
            if isinstance(step, BlockingStep):
                answer = await asyncio.to_thread(step.function)
            else:
                await _wait_for_futures(step)
        except BaseException as raised:  # noqa: BLE001 - the flow cleans up and raises it again
            error = raised


async def _wait_for_futures(step: WaitStep) -> None:
    """Wait for a step's futures. Avoids ``asyncio.wrap_future``, whose wrappers log errors that nobody retrieves."""
    loop = asyncio.get_running_loop()
    changed = asyncio.Event()

    def wake(_: Future[Any]) -> None:
        with suppress(RuntimeError):  # the loop has ended: nobody waits
            loop.call_soon_threadsafe(changed.set)

    is_enough = any if step.is_one_enough else all
    for future in step.futures:
        future.add_done_callback(wake)
    with suppress(TimeoutError):
        async with asyncio.timeout(step.timeout_s):
            while not is_enough(future.done() for future in step.futures):
                await changed.wait()
                changed.clear()
