"""The registry of triggers: it stores and lists them, requests their feeds, and publishes them to the job. No I/O.

::

    (unknown) ──REGISTER──► ACTIVE ──CANCEL────────────► CANCELLED ──REGISTER──► ACTIVE
                              ├──one-shot has fired────► FIRED ──CANCEL──► CANCELLED
                              └──expired, and a grace──► EXPIRED

Ended triggers are remembered for a while, so that a repeated REGISTER creates no second trigger and a CANCEL can be
republished. The triggers job itself ends the triggers that fire or expire.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right, insort
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import islice, takewhile

from google.protobuf.message import DecodeError

from relay.access.owners import extract_owner_tag, user_id
from relay.errors import AccessError, PeerError
from relay.manager.engine.commands import Command, DropTrigger, PublishTrigger, SaveTrigger, SendReply
from relay.manager.engine.exchange_schedule import is_due
from relay.manager.engine.model import Route, StoredTrigger, TriggerState
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.requests import ADD_EXCHANGE
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.tickers import parse_ticker
from relay.patterns.compile import PatternError, check_registration
from relay.patterns.text import pattern_text
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import is_uuid_text, split_feed, trigger_topic
from relay.protocol.user_events import check_user
from relay.protocol.v1 import trigger_pb2

__all__ = ["LIST_MAX", "TRIGGERS_MAX", "NotificationTarget", "TriggerRegistry", "TriggerRules"]

TRIGGERS_MAX = 20_000
LIST_MAX = 1_000
_LIST_BYTES_MAX = 800_000
"""The size limit of the definitions in one reply, which must fit a frame of one megabyte."""
_EXPIRIES_SPARE = 1_000
_Request = trigger_pb2.CEPTriggerRequest
_Ack = trigger_pb2.CEPTriggerAck
_State = TriggerState
_COMPARED = ("client_id", "pattern", "cooldown_ms", "one_shot", "expires_at", "notify_user")


@dataclass(frozen=True, slots=True)
class TriggerRules:
    """Bounds of triggers; times in nanoseconds.

    Attributes:
        triggers_max: active at once; as many ended ones are remembered.
        republish_ns: how often all triggers are republished, because the log's retention removes old records.
        grace_ns: how long an expired trigger keeps its feeds, because events from before its expiry may arrive late.
        keep_ns: how long an ended one is remembered.
    """

    triggers_max: int = TRIGGERS_MAX
    republish_ns: int = HOUR_NS
    grace_ns: int = 600 * SECOND_NS
    keep_ns: int = 7 * DAY_NS


@dataclass(frozen=True, slots=True)
class NotificationTarget:
    """Who gets a trigger's firings as user events, since when, and its pattern in words."""

    user: str
    registered_ns: int
    pattern: str


@dataclass(frozen=True, slots=True)
class _ActiveTrigger:
    """An active trigger, with its frequently used fields decoded."""

    stored: StoredTrigger
    client_id: str
    one_shot: bool
    expires_ns: int
    tickers: tuple[str, ...]


class TriggerRegistry:
    """All triggers of one manager.

    Args:
        exchanges: known ones; a trigger on any other is refused.
    """

    def __init__(self, rules: TriggerRules, *, exchanges: set[str], quotas: Quotas | None = None) -> None:
        self._quotas = quotas or Quotas()
        self._rules = rules
        self._exchanges = exchanges
        self._active: dict[str, _ActiveTrigger] = {}
        self._ids: list[str] = []
        self._ended: dict[str, StoredTrigger] = {}
        self._users: dict[str, int] = {}
        self._tickers: frozenset[str] | None = frozenset()
        self._expiries: list[tuple[int, str]] = []
        self._fired: set[str] = set()
        self.notified: dict[str, NotificationTarget] = {}
        """By trigger id. Firings may arrive after a trigger's end."""
        self._former_marks: frozenset[str] = frozenset()
        self._republish_due_ns = 0
        self._has_demand_changed = False

    def __len__(self) -> int:
        return len(self._active)

    @property
    def tickers(self) -> frozenset[str]:
        """The feeds that the active triggers' patterns need."""
        if self._tickers is None:
            self._tickers = frozenset(self._users)
        return self._tickers

    def feeds_with_owners(self) -> Iterator[tuple[str, str]]:
        """Yield each feed of each active trigger, with the id tag of the trigger's owner."""
        for trigger_id, trigger in self._active.items():
            for feed in trigger.tickers:
                yield feed, extract_owner_tag(trigger_id)

    def take_demand_change(self) -> bool:
        """Return whether the tickers may have changed since the last call."""
        changed = self._has_demand_changed
        self._has_demand_changed = False
        return changed

    def restore(self, triggers: Iterable[StoredTrigger]) -> None:
        """Restore the stored triggers. All are republished at the next tick."""
        for trigger in sorted(triggers, key=lambda t: (t.ended_ns, t.trigger_id)):
            if trigger.state is _State.ACTIVE:
                self._activate(trigger, _Request.FromString(trigger.definition))
            else:
                self._ended[trigger.trigger_id] = trigger
                self._set_notification_target(trigger, _Request.FromString(trigger.definition))

    def handle(self, message: trigger_pb2.CEPTriggerRequest, routing: Route, *, now_ns: int) -> list[Command]:
        """Return the commands for one request, which always include one CEPTriggerAck."""
        try:
            match message.action:
                case _Request.REGISTER:
                    return self._register(message, routing, now_ns=now_ns)
                case _Request.CANCEL:
                    return self._cancel(message, routing, now_ns=now_ns)
                case _Request.LIST:
                    return [SendReply(routing, self._list(message))]
            raise PeerError(f"expected action 0 REGISTER, 1 CANCEL or 2 LIST, got {message.action}")
        except (PeerError, AccessError) as error:
            text = f"{error.code}: {error}"
            refused = _Ack(trigger_id=message.trigger_id[:80], status=_Ack.INVALID, error_message=text)
            return [SendReply(routing, refused)]

    @property
    def one_shot_since_ns(self) -> int | None:
        """When the oldest active one-shot was registered; None without any."""
        return min((a.stored.registered_ns for a in self._active.values() if a.one_shot), default=None)

    def mark_fired(self, trigger_id: str, at_ns: int | None = None) -> None:
        """Note that a trigger has fired: a one-shot ends at the next tick.

        Args:
            at_ns: when the firing was made or logged; one from before the registration was of an earlier trigger of
                this id. None when that is not known: it counts as now.
        """
        active = self._active.get(trigger_id)
        if active is not None and active.one_shot and (at_ns is None or at_ns >= active.stored.registered_ns):
            self._fired.add(trigger_id)

    def on_timer(self, now_ns: int) -> list[Command]:
        """End triggers that have fired, expired or lost their owner, and republish all when that is due."""
        commands: list[Command] = []
        if (marks := self._quotas.removed_user_marks) != self._former_marks:
            self._former_marks = marks
            for trigger_id in [one for one in self._ids if extract_owner_tag(one) in marks]:
                commands += self._end(trigger_id, _State.CANCELLED, now_ns=now_ns)
        fired = self._fired
        self._fired = set()
        for trigger_id in sorted(fired & self._active.keys()):
            commands += self._end(trigger_id, _State.FIRED, now_ns=now_ns)
        while self._expiries and self._expiries[0][0] <= now_ns:
            due_ns, trigger_id = heapq.heappop(self._expiries)
            active = self._active.get(trigger_id)
            if active is not None and active.expires_ns + self._rules.grace_ns == due_ns:
                commands += self._end(trigger_id, _State.EXPIRED, now_ns=now_ns)
        if is_due(self._republish_due_ns, now_ns=now_ns, most_ns=self._rules.republish_ns):
            self._republish_due_ns = now_ns + self._rules.republish_ns
            commands += self._prune_ended_triggers(now_ns)
            commands += [PublishTrigger(t, None) for t, ended in self._ended.items() if ended.state is _State.CANCELLED]
            commands += [PublishTrigger(t, active.stored.definition) for t, active in self._active.items()]
        return commands

    def _register(self, message: trigger_pb2.CEPTriggerRequest, routing: Route, *, now_ns: int) -> list[Command]:
        trigger_id = _checked_id("trigger_id", message.trigger_id, ErrorCode.INVALID_REQUEST_ID)
        if message.client_id:
            _checked_id("client_id", message.client_id, ErrorCode.INVALID_CLIENT_ID)
        if message.notify_user:
            check_user(message.notify_user)
        definition = _serialize_definition(message)
        registered = SendReply(
            routing, _Ack(trigger_id=trigger_id, status=_Ack.REGISTERED, topic=trigger_topic(trigger_id))
        )
        active = self._active.get(trigger_id)
        ended = self._ended.get(trigger_id)
        known = active.stored if active is not None else ended
        if known is not None and known.state in (_State.ACTIVE, _State.FIRED):
            _check_same_definition(message, definition, known)
            return [registered]
        trigger = StoredTrigger(trigger_id, definition, now_ns)
        self._check_admission(message, now_ns=now_ns)
        self._ended.pop(trigger_id, None)
        self._activate(trigger, message)
        return [SaveTrigger(trigger), PublishTrigger(trigger_id, definition), registered]

    def _check_admission(self, message: trigger_pb2.CEPTriggerRequest, *, now_ns: int) -> None:
        tickers = check_registration(message).tickers
        self._quotas.admit_trigger(message.trigger_id, tickers, self._user_trigger_tickers)
        for ticker in tickers:
            if parse_ticker(ticker).exchange not in self._exchanges:
                known = ", ".join(sorted(self._exchanges))
                raise PeerError(
                    f"{ticker}: expected an exchange of {known}; {ADD_EXCHANGE}", code=ErrorCode.UNKNOWN_EXCHANGE
                )
        if message.expires_at and message.expires_at <= now_ns:
            raise PatternError("expires_at", f"expected a time after now ({now_ns}), got {message.expires_at}")
        if len(self._active) >= self._rules.triggers_max:
            raise PeerError(
                f"{self._rules.triggers_max} triggers are registered already; cancel some, or raise the manager's "
                "triggers_max",
                code=ErrorCode.OVERLOADED,
            )

    def _user_trigger_tickers(self, mark: str) -> list[tuple[str, ...]]:
        """Return the tickers of each of a user's triggers.

        Their ids start with the user's tag, so they sort together.
        """
        later = islice(self._ids, bisect_right(self._ids, user_id(mark).rsplit("-", 2)[0]), None)
        own = takewhile(lambda one: extract_owner_tag(one) == mark, later)
        return [tuple(dict.fromkeys(split_feed(feed)[0] for feed in self._active[one].tickers)) for one in own]

    def _cancel(self, message: trigger_pb2.CEPTriggerRequest, routing: Route, *, now_ns: int) -> list[Command]:
        trigger_id = _checked_id("trigger_id", message.trigger_id, ErrorCode.INVALID_REQUEST_ID)
        ended = self._ended.get(trigger_id)
        cancelled = SendReply(routing, _Ack(trigger_id=trigger_id, status=_Ack.CANCELLED))
        if trigger_id in self._active or (ended is not None and ended.state is not _State.CANCELLED):
            return [*self._end(trigger_id, _State.CANCELLED, now_ns=now_ns), cancelled]
        if ended is not None:
            return [cancelled]
        text = f"no trigger {trigger_id} is registered; LIST names those that are"
        return [SendReply(routing, _Ack(trigger_id=trigger_id, status=_Ack.NOT_FOUND, error_message=text))]

    def _list(self, message: trigger_pb2.CEPTriggerRequest) -> trigger_pb2.CEPTriggerAck:
        """List the triggers after ``trigger_id``, ascending by id; an empty page is the last."""
        if message.client_id:
            _checked_id("client_id", message.client_id, ErrorCode.INVALID_CLIENT_ID)
        if message.trigger_id:
            _checked_id("trigger_id", message.trigger_id, ErrorCode.INVALID_REQUEST_ID)
        found = _Ack(trigger_id=message.trigger_id, status=_Ack.LISTED)
        size = 0
        for trigger_id in islice(self._ids, bisect_right(self._ids, message.trigger_id), None):
            active = self._active[trigger_id]
            if message.client_id and active.client_id != message.client_id:
                continue
            if message.owner_mark and extract_owner_tag(trigger_id) != message.owner_mark:
                continue
            size += len(active.stored.definition) + 2 * len(trigger_id)
            if found.active and (len(found.active) >= LIST_MAX or size > _LIST_BYTES_MAX):
                break
            found.active.append(trigger_id)
            found.definitions.add().ParseFromString(active.stored.definition)
        return found

    def _activate(self, trigger: StoredTrigger, message: trigger_pb2.CEPTriggerRequest) -> None:
        trigger_id = trigger.trigger_id
        try:
            tickers = check_registration(message).feeds
        except PatternError:
            # A release with other limits stored this pattern. It is still listed and published, but starts no feed.
            tickers = ()
        self._active[trigger_id] = _ActiveTrigger(
            trigger, message.client_id, message.one_shot, message.expires_at, tickers
        )
        insort(self._ids, trigger_id)
        self._set_notification_target(trigger, message)
        if message.expires_at:
            heapq.heappush(self._expiries, (message.expires_at + self._rules.grace_ns, trigger_id))
            self._drop_expiries()
        self._adjust_ticker_refcounts(tickers, +1)

    def _set_notification_target(self, trigger: StoredTrigger, message: trigger_pb2.CEPTriggerRequest) -> None:
        if message.notify_user:
            pattern = pattern_text(message.pattern)
            self.notified[trigger.trigger_id] = NotificationTarget(message.notify_user, trigger.registered_ns, pattern)
        else:
            self.notified.pop(trigger.trigger_id, None)

    def _drop_expiries(self) -> None:
        """Drop the expiry entries of cancelled triggers, once they outnumber the active ones."""
        if len(self._expiries) > 2 * len(self._active) + _EXPIRIES_SPARE:
            grace_ns = self._rules.grace_ns
            self._expiries = [(a.expires_ns + grace_ns, t) for t, a in self._active.items() if a.expires_ns]
            heapq.heapify(self._expiries)

    def _end(self, trigger_id: str, state: TriggerState, *, now_ns: int) -> list[Command]:
        active = self._active.pop(trigger_id, None)
        if active is not None:
            del self._ids[bisect_right(self._ids, trigger_id) - 1]
            self._adjust_ticker_refcounts(active.tickers, -1)
        stored = active.stored if active is not None else self._ended.pop(trigger_id)
        # Only a one-shot that fired is compared with later registrations; of the others the id is enough.
        kept = stored.definition if state is _State.FIRED else _Request(trigger_id=trigger_id).SerializeToString()
        ended = replace(stored, definition=kept, state=state, ended_ns=now_ns)
        self._ended[trigger_id] = ended
        # Only a cancellation is published. The job ends fired and expired triggers by event time, and a CANCEL would
        # drop their late events.
        commands: list[Command] = [SaveTrigger(ended)]
        if state is _State.CANCELLED:
            commands.append(PublishTrigger(trigger_id, None))
        if len(self._ended) > self._rules.triggers_max:
            oldest = next(iter(self._ended))
            del self._ended[oldest]
            self.notified.pop(oldest, None)
            commands.append(DropTrigger(oldest))
        return commands

    def _prune_ended_triggers(self, now_ns: int) -> list[Command]:
        old = [t for t, trigger in self._ended.items() if now_ns - trigger.ended_ns > self._rules.keep_ns]
        for trigger_id in old:
            del self._ended[trigger_id]
            self.notified.pop(trigger_id, None)
        return [DropTrigger(trigger_id) for trigger_id in old]

    def _adjust_ticker_refcounts(self, tickers: Iterable[str], count: int) -> None:
        for ticker in tickers:
            held = self._users.get(ticker, 0) + count
            if held > 0:
                self._users[ticker] = held
            else:
                self._users.pop(ticker, None)
            if held == 0 or (held == 1 and count == 1):
                self._tickers = None
                self._has_demand_changed = True


def _checked_id(name: str, text: str, code: ErrorCode) -> str:
    if not is_uuid_text(text):
        raise PeerError(
            f"expected a lower-case UUID of 36 characters as {name}, got {text[:80]!r}; make one with uuid4", code=code
        )
    return text


def _serialize_definition(message: trigger_pb2.CEPTriggerRequest) -> bytes:
    """Return the bytes that are kept and published; what this version does not understand is left out."""
    kept = _Request()
    kept.CopyFrom(message)
    kept.DiscardUnknownFields()
    return kept.SerializeToString(deterministic=True)


def _check_same_definition(message: trigger_pb2.CEPTriggerRequest, definition: bytes, known: StoredTrigger) -> None:
    if definition == known.definition:
        return
    try:
        before = _Request.FromString(known.definition)
        others = [name for name in _COMPARED if getattr(before, name) != getattr(message, name)]
    except DecodeError:
        others = []
    raise PeerError(
        f"trigger {known.trigger_id} is registered with another {' and '.join(others) or 'definition'}; "
        "cancel it first, or use a new trigger_id",
        code=ErrorCode.REQUEST_CONFLICT,
    )
