"""Runs the replacement methods. Each is a generator that yields its I/O, so sync and async ccxt classes share it."""

from __future__ import annotations

import asyncio
import importlib
import threading
from collections.abc import Callable, Generator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

__all__ = [
    "Ask",
    "CcxtCall",
    "MethodOutcome",
    "Steps",
    "error_of",
    "in_thread",
    "run_steps",
    "run_steps_async",
    "span_of",
]

Steps = Generator[Any, Any, Any]
"""A method as a generator. It yields requests to the relay or calls of ccxt's methods, and is sent each result."""
Ask = Callable[[dict[str, Any]], Any]


class CcxtCall(partial):  # type: ignore[type-arg]
    """A call of ccxt's original method, which a replacement yields in order to fall back to the exchange."""


class MethodOutcome(NamedTuple):
    """The return value of a method's generator, and the last step that it yielded."""

    result: Any
    last_step: Any


def run_steps(steps: Steps, ask: Ask) -> MethodOutcome:
    """Run a method's generator to its end, executing each step that it yields."""
    step = None
    try:
        step = next(steps)
        while True:
            try:
                answer = step() if callable(step) else ask(step)
            except Exception as error:  # noqa: BLE001 - the method decides
                step = steps.throw(error)
            else:
                step = steps.send(answer)
    except StopIteration as ended:
        return MethodOutcome(ended.value, step)


async def run_steps_async(steps: Steps, ask: Ask) -> MethodOutcome:
    """Run a method's generator like :func:`run_steps`, without blocking the event loop."""
    step = None
    try:
        step = next(steps)
        while True:
            try:
                answer = await (step() if callable(step) else in_thread(ask, step))
            except Exception as error:  # noqa: BLE001 - the method decides
                step = steps.throw(error)
            else:
                step = steps.send(answer)
    except StopIteration as ended:
        return MethodOutcome(ended.value, step)


def in_thread(ask: Ask, question: dict[str, Any]) -> asyncio.Future[Any]:
    """Send a blocking request in a new thread. A few watched topics would exhaust the event loop's thread pool."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        # The loop may have ended meanwhile.
        with suppress(RuntimeError):
            try:
                future.set_result(ask(question))
            except Exception as error:  # noqa: BLE001 - raised in the task that waits
                future.set_exception(error)

    threading.Thread(target=run, name="relay-ccxt", daemon=True).start()
    return asyncio.wrap_future(future)


def span_of(since: Any, limit: Any, params: dict[str, Any]) -> dict[str, Any]:
    """Return the ``since``, ``until`` and ``limit`` fields of a request to the relay."""
    until = params.get("until", params.get("endTime"))
    if int(limit) < 1:
        raise error_of("BadRequest", f"expected a limit from 1, got {limit}")
    return {
        "since": None if since is None else int(since),
        "until": None if until is None else int(until),
        "limit": int(limit),
    }


def error_of(name: str, text: str) -> Exception:
    """Return one of ccxt's errors."""
    error: Exception = getattr(importlib.import_module("ccxt.base.errors"), name)(text)
    return error
