"""Passes the items of a subscription to its callbacks."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Sequence
from inspect import isawaitable
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from relay.errors import RelayError, SettingsError
from relay_client.values.feed_events import CallbackFailed, FeedEvent

if TYPE_CHECKING:
    pass

from relay_client.live.core import SubscriptionCore

__all__ = ["call_catching_errors", "run_callback_loop", "run_callback_loop_async", "run_callbacks"]

_LOG = logging.getLogger(__name__)


def run_callback_loop(
    owner: object,
    core: SubscriptionCore,
    callback: Callable[[Any], object],
    on_event: Callable[[FeedEvent], object] | None,
) -> None:
    """Run the callbacks until the subscription ends."""
    del owner  # passed only to keep the subscription alive while it has a callback
    try:
        while (taken := core.buffer.take()) is not None:
            run_callbacks(None, core, callback, on_event, taken)
    except RelayError as error:
        core.note(CallbackFailed(str(error)))
        if on_event is not None:
            call_catching_errors(core.note, on_event, CallbackFailed(str(error)))


def run_callbacks(
    owner: object,
    core: SubscriptionCore,
    callback: Callable[[Any], object],
    on_event: Callable[[FeedEvent], object] | None,
    taken: Sequence[Any],
) -> None:
    """Run the callbacks on some items."""
    del owner  # passed only to keep the subscription alive while it has a callback
    for item in taken:
        for data in core.sort([item]):
            call_catching_errors(core.note, callback, data)
        if on_event is not None:
            for event in core.events():
                call_catching_errors(core.note, on_event, event)


def call_catching_errors(note: Callable[[FeedEvent], None], function: Callable[[Any], object], item: Any) -> None:
    """Call a callback, and turn its error into an event."""
    try:
        result = function(item)
        if isinstance(result, CoroutineType):
            result.close()
            raise SettingsError("the callback returned a coroutine, which nothing awaits; use AsyncClient instead")
    except Exception as error:  # noqa: BLE001 - a callback's error must not end the subscription
        _LOG.exception("a subscription's callback failed")
        note(CallbackFailed(repr(error)))


async def run_callback_loop_async(
    items: AsyncIterator[Any],
    is_data: Callable[[Any], bool],
    note: Callable[[FeedEvent], None],
    callback: Callable[[Any], object],
    on_event: Callable[[FeedEvent], object] | None,
) -> None:
    """Run the callbacks, which may be coroutine functions, until the items end."""

    async def call_catching_failure(function: Callable[[Any], object], item: Any) -> FeedEvent | None:
        try:
            result = function(item)
            if isawaitable(result):
                await result
        except Exception as error:  # noqa: BLE001 - a callback's error must not end the subscription
            _LOG.exception("a subscription's callback failed")
            return CallbackFailed(repr(error))
        return None

    if not callable(callback) or not (on_event is None or callable(on_event)):
        raise SettingsError(f"expected functions as callback and on_event, got {callback!r} and {on_event!r}")
    async for item in items:
        event = await call_catching_failure(callback, item) if is_data(item) else item
        if event is not None and on_event is not None:
            event = await call_catching_failure(on_event, event)
        if event is not None:
            note(event)
