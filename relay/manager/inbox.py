"""The inbox: stores user events before acknowledging them, and serves sessions (spec 0028)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

import structlog
from google.protobuf.message import Message

from relay.errors import PeerError, RetryableError, StorageError
from relay.manager.engine.commands import AcknowledgeEvents, AddEvent, DropEvents, SendReply
from relay.manager.engine.model import Route
from relay.manager.ports import JobStore
from relay.manager.settings import ManagerSettings
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import decode
from relay.protocol.registry import Channel, UserEventId
from relay.protocol.user_events import LEASE_NS, LIMITS, EventRequest, checked, error_ack
from relay.protocol.v1.user_event_pb2 import EventAck, InboxPage, InboxQuery, ProducerHello, UserEvent

__all__ = ["Inbox"]

_log = structlog.get_logger(__name__)
_TYPES = {bytes([one]) for one in (UserEventId.USER_EVENT, UserEventId.INBOX_QUERY, UserEventId.PRODUCER_HELLO)}
_PEERS_MAX = 64
_USERS_MAX = 1_000
"""Beyond these numbers of peers and users, a session gets events only by polling, and a producer cannot deliver
directly.
"""
_NO_CHANNEL = "stored; this relay does not deliver by push, email or messenger"


class Inbox:
    """Stores all users' events, and tracks the connected sessions and producers."""

    def __init__(
        self, settings: ManagerSettings, store: JobStore, reply: Callable[[SendReply], None], counters: Counters
    ) -> None:
        self._settings = settings
        self._store = store
        self._reply = reply
        self._counters = counters
        self._sessions: dict[str, dict[Route, int]] = {}
        self._producers: dict[str, dict[bytes, int]] = {}
        self._head_ns = store.inbox.newest_event_ns()
        self._expire_due_ns = self._prune_due_ns = 0
        self._read_usage()

    def serve(self, messages: Sequence[Sequence[bytes]], now_ns: int) -> list[Sequence[bytes]]:
        """Answer the messages that concern user events, and return the others."""
        others = []
        requests = []
        for frames in messages:
            if frames[-1][:1] not in _TYPES or len(frames) < 4:
                others.append(frames)
                continue
            try:
                envelope = decode(frames, Channel.USER_EVENT, limits=LIMITS)
                requests.append((envelope.routing, checked(envelope.message)))
            except PeerError as error:
                self._counters.add("manager.events.invalid")
                self._reply(SendReply(tuple(frames[:-2]), error_ack(error, None)))
        try:
            replies = self._answer(requests, now_ns) if requests else []
        except StorageError as error:
            self._counters.add("manager.store.failed")
            replies = [(route, error_ack(error, request)) for route, request in requests]
        for route, reply in replies:
            self._reply(SendReply(route, reply))
        return others

    def add(self, events: Sequence[UserEvent], now_ns: int) -> list[EventAck]:
        """Store the new events in one commit and return an answer for each, or raise ``StorageError``."""
        added: dict[tuple[str, str], AddEvent] = {}
        try:
            acks = [self._admit(event, added, now_ns) for event in events]
            if added:
                self._store.commit(list(added.values()))
        except StorageError:
            for change in added.values():
                self._add_usage(change.user_id, -1, -len(change.body))
            raise
        self._counters.add("manager.events.stored", len(added))
        for user in {user for user, _ in added}:
            self._wake_sessions(user)
        return acks

    def tick(self, now_ns: int) -> None:
        """Forget silent peers, and events past their retention."""
        if now_ns < self._expire_due_ns <= now_ns + SECOND_NS:
            return
        self._expire_due_ns = now_ns + SECOND_NS
        self._sessions = _unexpired_leases(self._sessions, now_ns)
        self._producers = _unexpired_leases(self._producers, now_ns)
        if now_ns >= self._prune_due_ns:
            self._prune_due_ns = now_ns + HOUR_NS
            old_ns = now_ns - self._settings.retention_days * DAY_NS
            try:
                if users := [user for user, _, _, oldest_ns in self._store.inbox.usage() if oldest_ns <= old_ns]:
                    self._store.commit([DropEvents(user, old_ns, only_acknowledged=False) for user in users])
                    self._read_usage()
            except StorageError as error:
                _log.warning("prune_failed", error=str(error))

    def _answer(self, requests: Sequence[tuple[Route, EventRequest]], now_ns: int) -> list[tuple[Route, Message]]:
        events = [(route, one) for route, one in requests if isinstance(one, UserEvent)]
        queries = [(route, one) for route, one in requests if isinstance(one, InboxQuery)]
        if handled := [AcknowledgeEvents(q.user_id, tuple(q.acknowledge)) for _, q in queries if q.acknowledge]:
            self._store.commit(handled)
        acks = self.add([event for _, event in events], now_ns)
        replies: list[tuple[Route, Message]] = [(route, ack) for (route, _), ack in zip(events, acks, strict=True)]
        for route, hello in requests:
            if isinstance(hello, ProducerHello):
                if _renew_lease(self._producers, hello.user_id, hello.SerializeToString(), now_ns):
                    self._wake_sessions(hello.user_id)
                replies.append((route, EventAck()))
        return replies + [(route, self._build_page(route, query, now_ns)) for route, query in queries]

    def _build_page(self, route: Route, query: InboxQuery, now_ns: int) -> InboxPage:
        if query.listen:
            _renew_lease(self._sessions, query.user_id, route, now_ns)
        return InboxPage(
            user_id=query.user_id,
            query_id=query.query_id,
            entries=self._store.inbox.page(query),
            head=self._head_ns,
            producers=[ProducerHello.FromString(one) for one in self._producers.get(query.user_id, ())],
        )

    def _admit(self, event: UserEvent, added: dict[tuple[str, str], AddEvent], now_ns: int) -> EventAck:
        key = (event.user_id, event.event_id)
        body = event.SerializeToString()
        is_acknowledged = False if key in added else self._store.inbox.is_acknowledged(*key)
        if is_acknowledged is not None:
            self._counters.add("manager.events.duplicate")
        elif limit := self._make_room(event.user_id, len(body)):
            self._counters.add("manager.events.refused")
            text = (
                f"the inbox of {event.user_id} is full; read it (relay events), "
                f"or raise the manager's {limit} from {getattr(self._settings, limit)}"
            )
            return error_ack(RetryableError(text, code=ErrorCode.OVERLOADED), event)
        else:
            # The time is also the sessions' cursor, so it must grow even if the clock does not.
            self._head_ns = max(self._head_ns + 1, now_ns)
            added[key] = AddEvent(self._head_ns, *key, body)
            self._add_usage(event.user_id, 1, len(body))
        note = _NO_CHANNEL if any(channel.type for channel in event.delivery.channels) else ""
        status = EventAck.DELIVERED if is_acknowledged else EventAck.QUEUED
        return EventAck(event_id=event.event_id, status=status, error_message=note)

    def _make_room(self, user: str, size: int) -> str:
        """Evict acknowledged events as needed; return the setting that is still exceeded, if any."""
        while self._events[user] >= self._settings.inbox_events_max:
            if not self._evict_oldest_acknowledged(user):
                return "inbox_events_max"
        while self._bytes[user] + size > self._settings.inbox_bytes_max:
            if not self._evict_oldest_acknowledged(user):
                return "inbox_bytes_max"
        while self._bytes.total() + size > self._settings.inbox_total_bytes_max:
            if not any(self._evict_oldest_acknowledged(largest) for largest, _ in self._bytes.most_common(_PEERS_MAX)):
                return "inbox_total_bytes_max"
        return ""

    def _evict_oldest_acknowledged(self, user: str) -> bool:
        if oldest := self._store.inbox.oldest_acknowledged(user, self._events[user] // 100 + 1):
            self._store.commit([DropEvents(user, oldest[-1][0], only_acknowledged=True)])
            self._add_usage(user, -len(oldest), -sum(size for _, size in oldest))
        return bool(oldest)

    def _add_usage(self, user: str, events: int, size: int) -> None:
        self._events[user] += events
        self._bytes[user] += size

    def _read_usage(self) -> None:
        usage = self._store.inbox.usage()
        self._events = Counter({user: events for user, events, _, _ in usage})
        self._bytes = Counter({user: size for user, _, size, _ in usage})

    def _wake_sessions(self, user: str) -> None:
        """Wake each session once; its next query registers it again."""
        for route in self._sessions.pop(user, ()):
            self._reply(SendReply(route, InboxPage(user_id=user)))


def _renew_lease[T](leases: dict[str, dict[T, int]], user: str, peer: T, now_ns: int) -> bool:
    """Extend a lease, and return whether it is new."""
    peers = leases.setdefault(user, {}) if user in leases or len(leases) < _USERS_MAX else {}
    before = len(peers)
    if peer in peers or before < _PEERS_MAX:
        peers[peer] = now_ns + LEASE_NS
    return len(peers) > before


def _unexpired_leases[T](leases: dict[str, dict[T, int]], now_ns: int) -> dict[str, dict[T, int]]:
    kept = {user: {peer: end for peer, end in peers.items() if end > now_ns} for user, peers in leases.items()}
    return {user: peers for user, peers in kept.items() if peers}
