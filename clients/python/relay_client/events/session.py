"""The receiving thread: pages through the inbox, takes directly delivered events, and sends acknowledgements."""

from __future__ import annotations

import threading
import time
from collections import deque
from concurrent.futures import Future
from itertools import islice

from google.protobuf.message import Message

from relay.errors import RelayError, RetryableError
from relay.protocol.user_events import BATCH_MAX
from relay.protocol.v1 import user_event_pb2
from relay.protocol.v1.user_event_pb2 import EventAck, InboxEntry, InboxPage, InboxQuery
from relay_client.common.errors import error_for
from relay_client.common.flow import Flow, wait
from relay_client.connection.context import ClientContext
from relay_client.events.link import EventLink
from relay_client.events.values import UserEvent

__all__ = ["EventSession"]

_RENEW_S = 1.0
_CLOSE_S = 5.0
_DIRECT_EVENTS_MAX = 1_000


class EventSession:
    """Reads a user's inbox with one query in flight. Its cursor advances by page, so a reconnect repeats nothing."""

    def __init__(self, context: ClientContext, query: InboxQuery) -> None:
        self._context = context
        self._query = query
        self._follows = query.listen
        self._link = EventLink([context])
        self._lock = threading.RLock()
        self._entries: deque[InboxEntry] = deque()
        self._pending_acks: dict[str, None] = {}
        self._changed: Future[None] = Future()
        self._error: RelayError | None = None
        self._has_more = True
        self._is_asking = False
        self._has_ended = False
        self._was_answered = False
        self._asked_s = 0.0
        self._answered_s = time.monotonic()
        self._close_by_s: float | None = None
        self._thread = threading.Thread(target=self._run, name="relay-events", daemon=True)
        self._thread.start()

    def take(self, timeout_s: float | None) -> Flow[UserEvent | None]:
        """Return the next event; None after the timeout or at the end."""
        started_s = time.monotonic()
        while True:
            with self._lock:
                if self._entries:
                    self._link.waker.wake()
                    return UserEvent.of(self._entries.popleft(), self._acknowledge)
                if self._error is not None:
                    raise self._error
                left_s = None if timeout_s is None else started_s + timeout_s - time.monotonic()
                if self._has_ended or (left_s is not None and left_s <= 0):
                    return None
                changed = self._changed = Future()
            yield from wait(changed, timeout_s=left_s)

    def close(self) -> None:
        """Send the last acknowledgements and end the session."""
        if not self._thread.is_alive():
            return
        with self._lock:
            self._close_by_s = time.monotonic() + _CLOSE_S
            self._has_ended = True
            self._entries.clear()
        self._link.waker.wake()
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def _acknowledge(self, event_id: str) -> None:
        with self._lock:
            if self._close_by_s is not None:
                raise RelayError("the event stream is closed; acknowledge inside its `with` block")
            self._pending_acks[event_id] = None
        self._link.waker.wake()

    def _run(self) -> None:
        try:
            while not self._is_done():
                messages = self._link.wait()
                with self._lock:
                    for message in messages:
                        self._on_message(message)
                    self._send_query_if_due(time.monotonic())
                    self._notify_reader()
        except Exception as error:  # noqa: BLE001 - every error must reach the reader
            self._error = error if isinstance(error, RelayError) else RelayError(f"the event thread failed: {error!r}")
        finally:
            self._link.close()
            with self._lock:
                self._has_ended = True
                self._notify_reader()

    def _is_done(self) -> bool:
        if self._close_by_s is None:
            return False
        is_leaving = self._link.is_open and (self._query.listen or self._is_asking)
        return time.monotonic() > self._close_by_s or not (self._pending_acks or is_leaving)

    def _notify_reader(self) -> None:
        if (self._entries or self._has_ended) and not self._changed.done():
            self._changed.set_result(None)

    def _on_message(self, message: Message) -> None:
        match message:
            case EventAck() if self._link.is_open:
                self._link.failed(error_for(message.error_code, message.error_message))
            case InboxPage(query_id=0):
                self._has_more = True
            case InboxPage() if self._is_asking and message.query_id == self._query.query_id:
                self._on_page(message)
            case user_event_pb2.UserEvent() if len(self._entries) < _DIRECT_EVENTS_MAX and not self._has_ended:
                self._entries.append(InboxEntry(event=message))
            case user_event_pb2.UserEvent():
                self._context.session.counters.add("events.dropped")

    def _on_page(self, page: InboxPage) -> None:
        query = self._query
        entries = sorted(page.entries, key=lambda entry: entry.stored_at)
        self._link.succeeded()
        self._is_asking = False
        self._was_answered = True
        self._answered_s = time.monotonic()
        for event_id in query.acknowledge:
            self._pending_acks.pop(event_id, None)
        if not query.HasField("acknowledged_after"):
            # Remember the inbox's position at the first reply, so that this session still gets the events that another
            # session acknowledges later.
            query.acknowledged_after = page.head
        if entries and not self._has_ended:
            self._entries += entries
            query.after = entries[-1].stored_at
            self._has_more = True
        if not self._follows and (query.newest_first or (query.limit and not entries)):
            self._has_ended = True
        query.newest_first = False

    def _send_query_if_due(self, now_s: float) -> None:
        link = self._link
        query = self._query
        if self._is_asking and link.is_open and now_s - self._asked_s > link.reply_s:
            link.failed()
        if not link.is_open:
            self._is_asking = False
            self._has_more = True
            is_late = now_s - self._answered_s > self._context.settings.request_timeout_seconds
            may_retry = not is_late or (self._follows and self._was_answered)
            if link.error is not None and not (may_retry and isinstance(link.error, RetryableError)):
                raise link.error
            return
        has_room = len(self._entries) < BATCH_MAX and not self._has_ended
        # Turn off direct delivery while the reader is behind, so that producers store events of NORMAL priority in the
        # inbox instead.
        listen = self._follows and not self._has_ended and len(self._entries) < _DIRECT_EVENTS_MAX // 4
        is_due = self._pending_acks or listen != query.listen or now_s - self._asked_s >= _RENEW_S
        if not self._is_asking and (is_due or (self._has_more and has_room)):
            if not query.newest_first:
                query.limit = BATCH_MAX if has_room else 0
            query.query_id += 1
            query.listen = listen
            query.acknowledge[:] = list(islice(self._pending_acks, BATCH_MAX))
            self._is_asking = True
            self._asked_s = now_s
            self._has_more = not has_room
            link.send(query)
