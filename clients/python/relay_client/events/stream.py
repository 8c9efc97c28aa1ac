"""``client.events()``, blocking and async."""

from __future__ import annotations

import asyncio
import weakref
from contextlib import suppress
from typing import Self

from relay.errors import RelayError
from relay.protocol.user_events import BATCH_MAX
from relay.protocol.v1.user_event_pb2 import InboxQuery
from relay_client.common.arguments import flag, seconds, whole
from relay_client.common.flow import Flow, run, run_async
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.connection.context import ClientContext
from relay_client.events.link import resolve_user
from relay_client.events.session import EventSession
from relay_client.events.values import UserEvent

__all__ = ["AsyncEventCalls", "AsyncEventStream", "EventCalls", "EventStream"]


class _Stream:
    def __init__(self, owner: object, context: ClientContext, query: InboxQuery, *, acknowledge: bool) -> None:
        context.session.check_usable()
        self._owner = owner
        self._acknowledges = flag("acknowledge", acknowledge)
        self._previous: UserEvent | None = None
        self._session = EventSession(context, query)
        self._close = weakref.finalize(self, self._session.close)
        context.event_sessions.add(self._session)

    def _next(self, timeout_s: float | None) -> Flow[UserEvent | None]:
        previous = self._previous
        self._previous = None
        if previous is not None and self._acknowledges:
            with suppress(RelayError):  # closed by another thread: the event comes again in the next session
                previous.acknowledge()
        self._previous = yield from self._session.take(timeout_s and seconds("timeout", timeout_s, 0))
        return self._previous


class EventStream(_Stream):
    """A user's events, made by :meth:`Client.events`. One thread at a time may iterate."""

    def next(self, *, timeout: float | None = None) -> UserEvent | None:
        """Return the next event; None after ``timeout`` seconds or at the end."""
        return run(self._next(timeout))

    def close(self) -> None:
        """Send the remaining acknowledgements and end the session."""
        self._close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> UserEvent:
        if (event := self.next()) is None:
            raise StopIteration
        return event

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncEventStream(_Stream):
    """A user's events, for ``async for``. Cancelling a wait loses no event."""

    async def close(self) -> None:
        """Send the remaining acknowledgements and end the session."""
        await asyncio.to_thread(self._close)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> UserEvent:
        if (event := await run_async(self._next(None))) is None:
            raise StopAsyncIteration
        return event

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class EventCalls:
    """The part of :class:`Client` that receives user events."""

    _context: ClientContext

    def events(
        self,
        *,
        since: TimeLike | None = None,
        newest: int | None = None,
        follow: bool = True,
        acknowledge: bool = True,
        user: str | None = None,
    ) -> EventStream:
        """Return the user's events: first those that are not acknowledged, then new ones as they come.

        Args:
            since: start with everything stored since this time, acknowledged or not.
            newest: start with the newest N stored events (at most 100, or 512 KiB), acknowledged or not.
            follow: False ends at the end of the inbox.
            acknowledge: acknowledge each event when the next is requested; else call ``event.acknowledge()``.
            user: whose events; the key's user or ``local`` by default. With keys, an admin may name ``local``.
        """
        query = _build_inbox_query(resolve_user(self._context, user), since, newest, follow=follow)
        return EventStream(self, self._context, query, acknowledge=acknowledge)


class AsyncEventCalls:
    """The part of :class:`AsyncClient` that receives user events."""

    _context: ClientContext

    def events(
        self,
        *,
        since: TimeLike | None = None,
        newest: int | None = None,
        follow: bool = True,
        acknowledge: bool = True,
        user: str | None = None,
    ) -> AsyncEventStream:
        """Return the user's events, for ``async for``; see :meth:`Client.events`."""
        query = _build_inbox_query(resolve_user(self._context, user), since, newest, follow=follow)
        return AsyncEventStream(self, self._context, query, acknowledge=acknowledge)


def _build_inbox_query(user: str, since: TimeLike | None, newest: int | None, *, follow: bool) -> InboxQuery:
    query = InboxQuery(user_id=user, listen=flag("follow", follow))
    if since is not None:
        query.after = query.acknowledged_after = max(0, parse_time_ns(since, unit=None, what="since") - 1)
    if newest is not None:
        query.limit = whole("newest", newest, low=1, high=BATCH_MAX)
        query.newest_first = True
        query.acknowledged_after = 0
    return query
