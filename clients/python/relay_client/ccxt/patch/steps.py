"""Each method is a generator that yields its questions, so that the sync and the async classes share it."""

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
    "MethodOutcome",
    "OwnCall",
    "Steps",
    "error_of",
    "in_thread",
    "run_steps",
    "run_steps_async",
    "span_of",
]

Steps = Generator[Any, Any, Any]
"""Yields a question for the relay, or a call of one of ccxt's own methods. It gets the answer, or the error."""
Ask = Callable[[dict[str, Any]], Any]


class OwnCall(partial):  # type: ignore[type-arg]
    """The step that leaves a whole call to ccxt."""


class MethodOutcome(NamedTuple):
    """How a method has ended."""

    result: Any
    last_step: Any


def run_steps(steps: Steps, ask: Ask) -> MethodOutcome:
    """Run a method to its end."""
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
    """Do the same without blocking the loop."""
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
    """Not the loop's pool, which a few watched topics would fill."""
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
    """Return the part of a question that selects rows."""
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
