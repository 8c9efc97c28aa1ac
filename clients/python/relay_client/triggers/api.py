"""Triggers: register, cancel and list them, and receive their firings.

::

    from relay_client import Client, when

    with Client() as client:
        trigger = client.triggers.register(when("BTC/USDT.BINANCE").crosses_above("50000"), cooldown="5m")
        for event in client.triggers.events(trigger):
            print(event.fired_at, event.matched[-1].price)

A trigger belongs to the platform, not to the client that registered it: it continues, and keeps its tickers live,
until it is cancelled, expires, or has fired, if it is one-shot. Specified in proto/spec/0009.
"""

from __future__ import annotations

import time
import weakref
from collections import deque
from collections.abc import Sequence
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any

from relay.model.times import TimeUnit
from relay_client.common.acting import ACTING_USER
from relay_client.common.arguments import flag
from relay_client.common.flow import run, run_async
from relay_client.common.times import TimeLike
from relay_client.engine.feeds.trigger_feed import TriggerEvent, TriggerLoss
from relay_client.events.link import resolve_user
from relay_client.live.async_subscription import take
from relay_client.pattern_builder import Duration
from relay_client.triggers.flows import (
    BUFFER_MAX,
    PatternLike,
    Trigger,
    TriggersLike,
    TriggerStream,
    cancel,
    definitions,
    id_of,
    new_registration,
    open_stream,
    register,
    resolved_pattern,
)
from relay_client.values.feed_events import Overrun

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = ["AsyncTriggerEvents", "AsyncTriggers", "TriggerEvents", "Triggers"]

_LOSSES_MAX = 1_000


class _FiringReader:
    """The base of the blocking and async iterators over trigger firings."""

    def __init__(self, stream: TriggerStream, owner: object) -> None:
        self._buffer = stream.buffer
        self._owner = owner
        self._chunk: deque[TriggerEvent] = deque()
        self._losses: deque[TriggerLoss | Overrun] = deque(maxlen=_LOSSES_MAX)
        self._finalizer = weakref.finalize(self, stream.close)

    def losses(self) -> list[TriggerLoss | Overrun]:
        """Return the losses that iteration has passed since the last call; see :meth:`Triggers.events`."""
        found = list(self._losses)
        self._losses.clear()
        return found

    def _split_firings_and_losses(self, taken: Sequence[Any]) -> None:
        for item in taken:
            if isinstance(item, TriggerEvent):
                self._chunk.append(item)
            else:
                self._losses.append(item)


class TriggerEvents(_FiringReader):
    """Firings of triggers, made by :meth:`Triggers.events`; ends when it or the client is closed."""

    def __iter__(self) -> TriggerEvents:
        return self

    def __next__(self) -> TriggerEvent:
        while not self._chunk:
            taken = self._buffer.take()
            if taken is None:
                raise StopIteration
            self._split_firings_and_losses(taken)
        return self._chunk.popleft()

    def next(self, *, timeout: float | None = None) -> TriggerEvent | None:
        """Return the next firing, or None after ``timeout`` seconds or once it is closed."""
        end = None if timeout is None else time.monotonic() + timeout
        while not self._chunk:
            left = None if end is None else max(0.0, end - time.monotonic())
            taken = self._buffer.take(timeout_s=left)
            if taken is None or (left == 0 and not taken):
                return None
            self._split_firings_and_losses(taken)
        return self._chunk.popleft()

    def close(self) -> None:
        """Stop listening. The triggers stay registered. Safe to repeat."""
        self._finalizer()

    def __enter__(self) -> TriggerEvents:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class AsyncTriggerEvents(_FiringReader):
    """Firings of triggers, for ``async for``. One task at a time may iterate."""

    def __aiter__(self) -> AsyncTriggerEvents:
        return self

    async def __anext__(self) -> TriggerEvent:
        while not self._chunk:
            taken = await take(self._buffer)
            if taken is None:
                raise StopAsyncIteration
            self._split_firings_and_losses(taken)
        return self._chunk.popleft()

    async def close(self) -> None:
        """Stop listening. The triggers stay registered. Safe to repeat."""
        self._finalizer()

    async def __aenter__(self) -> AsyncTriggerEvents:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class Triggers:
    """A client's calls for triggers; see :attr:`relay_client.Client.triggers`."""

    def __init__(self, owner: object, flows: ClientContext) -> None:
        self._owner = owner
        self._context = flows

    def register(
        self,
        pattern: PatternLike,
        *,
        cooldown: Duration | None = None,
        one_shot: bool = False,
        expires: TimeLike | timedelta | None = None,
        unit: TimeUnit | None = None,
        trigger_id: str | None = None,
        listen: bool = True,
        notify: bool = False,
        timeout: float | None = None,
    ) -> Trigger:
        """Register a trigger; when this returns it is durable, and survives every restart.

        Args:
            pattern: made with :func:`relay_client.when`, or a Pattern message.
            cooldown: the least time between two events, such as ``5m``.
            one_shot: cancel it after its first event.
            expires: when it ends, in exchange time; a timedelta counts from now.
            unit: of ``expires`` as an integer.
            trigger_id: lower-case UUID text, such as ``str(uuid.uuid5(uuid.NAMESPACE_URL, "my-program/btc"))``, so that
                a restarted program registers the same trigger, not a second one.
            listen: subscribe to its firings first, and buffer them (10,000) until :meth:`events` is called.
            notify: also store each firing as a user event, which waits in ``client.events()`` while you are
                disconnected. The notifier sends it on; a ``NotifierWarning`` says if the platform runs none.
            timeout: seconds, by default ``request_timeout_seconds``.

        Raises:
            SettingsError: an argument is wrong.
            PatternError: INVALID_PATTERN, with the path and the reason.
            PeerError: UNKNOWN_EXCHANGE, UNKNOWN_SYMBOL; REQUEST_CONFLICT if another trigger has the id; OVERLOADED if
                there are too many triggers.
            RetryableError: the gateway or the manager is unavailable. The trigger may have been registered.
        """
        pattern = run(resolved_pattern(self._context, pattern, timeout_s=timeout), timeout)
        request = new_registration(
            pattern, cooldown=cooldown, one_shot=one_shot, expires=expires, unit=unit, trigger_id=trigger_id
        )
        request.notify_user = resolve_user(self._context) if flag("notify", notify) else ""
        return run(register(self._context, request, listen=flag("listen", listen), timeout_s=timeout), timeout)

    def cancel(self, trigger: str | Trigger, *, timeout: float | None = None) -> bool:
        """Cancel a trigger; return False if no trigger has that id.

        Raises:
            SettingsError: the id is invalid.
            RetryableError: the gateway or the manager is unavailable.
        """
        return run(cancel(self._context, id_of(trigger), timeout_s=timeout), timeout)

    def list(self, *, client_id: str = "", timeout: float | None = None) -> list[Trigger]:
        """Return the active triggers, ascending by id: all of them, or those that name a client as their owner.

        Raises:
            RetryableError: the gateway or the manager is unavailable.
        """
        return run(definitions(self._context, client_id, timeout_s=timeout), timeout)

    def events(
        self,
        triggers: TriggersLike,
        *,
        start: TimeLike | None = None,
        unit: TimeUnit | None = None,
        buffer_max: int = BUFFER_MAX,
    ) -> TriggerEvents:
        """Return the firings of triggers, each once: since this client registered them, or otherwise from now.

        Firings are logged before they are published. Those lost in a reconnect or restart are fetched from the log, and
        arrive later with ``is_replayed`` set. A firing that was never published is found only at the next firing or
        reconnect, or at once with ``start``. :meth:`TriggerEvents.losses` has a :class:`TriggerLoss` if the log is
        unavailable, and an :class:`Overrun` if the program reads too slowly.

        Args:
            triggers: one or more triggers, or their ids.
            start: first deliver the firings since this exchange time, as far back as the log goes.
            unit: of ``start``, if it is an integer.
            buffer_max: how many firings are buffered for a slow reader; the oldest are dropped.

        Raises:
            SettingsError: an argument is wrong.
        """
        return TriggerEvents(open_stream(self._context, triggers, start, unit, buffer_max), self._owner)


class AsyncTriggers:
    """The same calls for asyncio; see :class:`Triggers` for arguments and errors."""

    def __init__(self, owner: object, flows: ClientContext) -> None:
        self._owner = owner
        self._context = flows

    async def register(
        self,
        pattern: PatternLike,
        *,
        cooldown: Duration | None = None,
        one_shot: bool = False,
        expires: TimeLike | timedelta | None = None,
        unit: TimeUnit | None = None,
        trigger_id: str | None = None,
        listen: bool = True,
        notify: bool = False,
        timeout: float | None = None,  # noqa: ASYNC109 - a deadline for the request, enforced by the engine
    ) -> Trigger:
        """Register a trigger; see :meth:`Triggers.register`."""
        pattern = await run_async(resolved_pattern(self._context, pattern, timeout_s=timeout), timeout)
        request = new_registration(
            pattern, cooldown=cooldown, one_shot=one_shot, expires=expires, unit=unit, trigger_id=trigger_id
        )
        request.notify_user = resolve_user(self._context, ACTING_USER.get() or None) if flag("notify", notify) else ""
        return await run_async(
            register(self._context, request, listen=flag("listen", listen), timeout_s=timeout), timeout
        )

    async def cancel(self, trigger: str | Trigger, *, timeout: float | None = None) -> bool:  # noqa: ASYNC109
        """Cancel a trigger; see :meth:`Triggers.cancel`."""
        return await run_async(cancel(self._context, id_of(trigger), timeout_s=timeout), timeout)

    async def list(self, *, client_id: str = "", timeout: float | None = None) -> list[Trigger]:  # noqa: ASYNC109
        """Return the active triggers; see :meth:`Triggers.list`."""
        return await run_async(definitions(self._context, client_id, timeout_s=timeout), timeout)

    def events(
        self,
        triggers: TriggersLike,
        *,
        start: TimeLike | None = None,
        unit: TimeUnit | None = None,
        buffer_max: int = BUFFER_MAX,
    ) -> AsyncTriggerEvents:
        """Return the firings of triggers, for ``async for``; see :meth:`Triggers.events`."""
        return AsyncTriggerEvents(open_stream(self._context, triggers, start, unit, buffer_max), self._owner)
