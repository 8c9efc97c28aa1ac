"""The flows behind the trigger calls of both clients."""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from relay.access.owners import owned_id
from relay.errors import AccessError, PeerError, RelayError, RetryableError, SettingsError
from relay.model.kinds.feeds import feed_fault
from relay.model.time_arguments import is_span, parse_span_ns
from relay.model.times import TimeUnit
from relay.patterns.compile import PatternError, check_registration
from relay.patterns.series import unsupported_series_reason
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import TriggerTopic, is_uuid_text, split_feed
from relay.protocol.v1 import trigger_pb2
from relay_client.assets.results import AssetWarning
from relay_client.common.acting import ACTING_MARK
from relay_client.common.arguments import flag, items, seconds, text, whole
from relay_client.common.caller_warnings import warn_caller
from relay_client.common.flow import Flow, result_of
from relay_client.common.times import TimeLike, from_ns, parse_time_ns
from relay_client.connection.buffer import BufferPolicy, ItemBuffer
from relay_client.connection.dispatcher import DispatchTarget
from relay_client.connection.session import GatewaySession
from relay_client.engine.control.answers import error_for
from relay_client.engine.feeds.trigger_feed import TriggerGroup
from relay_client.market_flows import check_tickers
from relay_client.pattern_builder import Duration, PatternBuilder, milliseconds
from relay_client.triggers.alerts import NO_NOTIFIER, NotifierWarning, unstated_intervals, with_asset_markets

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = [
    "PatternLike",
    "Trigger",
    "TriggerStream",
    "TriggersLike",
    "cancel",
    "definitions",
    "id_of",
    "new_registration",
    "open_stream",
    "register",
    "resolved_pattern",
]

PatternLike = PatternBuilder | trigger_pb2.Pattern
BUFFER_MAX = 10_000
_BUFFER_BOUND = 10_000_000
_TRIGGERS_BOUND = 100_000
_Request = trigger_pb2.CEPTriggerRequest
_Ack = trigger_pb2.CEPTriggerAck


@dataclass(frozen=True, slots=True)
class Trigger:
    """A registered trigger.

    Attributes:
        client_id: the owner named at registration, which the Python SDK leaves empty.
        tickers: those that its pattern names, sorted; empty if this version cannot read the pattern.
        expires_at_ns: None for never.
        definition: the serialised registration.
    """

    trigger_id: str
    client_id: str
    tickers: tuple[str, ...]
    cooldown_ms: int
    one_shot: bool
    expires_at_ns: int | None
    definition: bytes = field(repr=False)

    @property
    def topic(self) -> str:
        """Topic of its firings."""
        return str(TriggerTopic(self.trigger_id))

    @property
    def expires_at(self) -> datetime | None:
        """When it ends, at microsecond resolution; None for never."""
        return None if self.expires_at_ns is None else from_ns(self.expires_at_ns)

    @property
    def notify_user(self) -> str:
        """The user who gets each firing as a user event; empty for nobody."""
        return _Request.FromString(self.definition).notify_user

    def pattern(self) -> trigger_pb2.Pattern:
        """Return its pattern."""
        return _Request.FromString(self.definition).pattern

    @classmethod
    def of(cls, message: trigger_pb2.CEPTriggerRequest) -> Trigger:
        """Convert a protobuf registration."""
        try:
            tickers = check_registration(message).tickers
        except PatternError:
            # A manager with other limits accepted this pattern. Raising would prevent listing triggers and cancelling
            # it.
            tickers = ()
        return cls(
            trigger_id=message.trigger_id,
            client_id=message.client_id,
            tickers=tickers,
            cooldown_ms=message.cooldown_ms,
            one_shot=message.one_shot,
            expires_at_ns=message.expires_at or None,
            definition=message.SerializeToString(deterministic=True),
        )


class TriggerStream:
    """Carries the firings of triggers from the client's thread to a reader. It starts when it is created.

    Args:
        start_ns: firings from this exchange time on first, out of the log.
        buffer_max: firings that wait for a slow reader.
    """

    def __init__(
        self,
        context: ClientContext,
        trigger_ids: Sequence[str],
        *,
        start_ns: int | None = None,
        buffer_max: int = BUFFER_MAX,
    ) -> None:
        self._session: GatewaySession = context.session
        self._topics = [TriggerTopic(trigger_id) for trigger_id in trigger_ids]
        self.buffer = ItemBuffer(buffer_max, BufferPolicy.DROP_OLDEST)
        before = {t: stream for t in trigger_ids if (stream := context.trigger_streams.pop(t, None)) is not None}
        group = TriggerGroup(began_ns=time.time_ns(), unread_firings={t: stream.rest for t, stream in before.items()})
        self._feed = DispatchTarget(group, self.buffer)
        self._session.follow(self._feed, self._topics, start_ns=start_ns)
        for stream in before.values():
            # Leave the old stream's buffer open, since firings may arrive until the new stream has taken over.
            stream.detach()

    def rest(self) -> Iterator[Any]:
        """Yield the buffered items that have not been read. Called in the client's thread."""
        self._feed.flush()
        while taken := self.buffer.take(timeout_s=0):
            yield from taken

    def detach(self) -> None:
        """Queue the unsubscription in the client's thread, and leave the buffer open."""
        self._session.unfollow(self._feed, self._topics)
        self._session.leave(self._feed)

    def close(self) -> None:
        """Unsubscribe and close the buffer. Buffered firings can still be read."""
        self.detach()
        self.buffer.close()


TriggersLike = str | Trigger | Iterable[str | Trigger]


def open_stream(
    context: ClientContext, triggers: TriggersLike, start: TimeLike | None, unit: TimeUnit | None, buffer_max: int
) -> TriggerStream:
    """Begin to receive the firings of triggers.

    Raises:
        SettingsError: an argument is wrong.
    """
    one = isinstance(triggers, str | Trigger)
    given = [triggers] if one else items("triggers", triggers)
    ids = list(dict.fromkeys(owned_id(context.session.mark, id_of(trigger)) for trigger in given))
    if not 1 <= len(ids) <= _TRIGGERS_BOUND:
        raise SettingsError(f"expected 1 to {_TRIGGERS_BOUND} triggers, got {len(ids)}")
    start_ns = None if start is None else parse_time_ns(start, unit=unit, what="start")
    size = whole("buffer_max", buffer_max, low=1, high=_BUFFER_BOUND)
    return TriggerStream(context, ids, start_ns=start_ns, buffer_max=size)


def resolved_pattern(context: ClientContext, pattern: PatternLike, *, timeout_s: float | None) -> Flow[PatternLike]:
    """Return a pattern that names markets where it named an asset."""
    if not isinstance(pattern, PatternBuilder):
        return pattern
    return (yield from with_asset_markets(context, pattern, timeout_s=timeout_s))


def new_registration(
    pattern: PatternLike,
    *,
    cooldown: Duration | None,
    one_shot: bool,
    expires: TimeLike | timedelta | None,
    unit: TimeUnit | None,
    trigger_id: str | None,
) -> trigger_pb2.CEPTriggerRequest:
    """Validate the arguments of ``register``, and return the request.

    Raises:
        SettingsError: an argument is wrong.
        PatternError: the pattern, the cooldown or the expiry is invalid.
    """
    if isinstance(pattern, PatternBuilder):
        built = pattern.build()
    elif isinstance(pattern, trigger_pb2.Pattern):
        built = pattern
    else:
        raise PatternError("pattern", f"expected when(TICKER)…, n_of(…) or a Pattern, got {type(pattern).__name__}")
    request = _Request(
        trigger_id=str(uuid.uuid4()) if trigger_id is None else id_of(trigger_id),
        pattern=built,
        cooldown_ms=0 if cooldown is None else milliseconds("cooldown", cooldown),
        one_shot=flag("one_shot", one_shot),
        expires_at=0 if expires is None else _expiry_ns(expires, unit),
    )
    compiled = check_registration(request)
    for source in compiled.sources:
        if fault := unsupported_series_reason(source.ticker):
            raise PatternError("steps", fault)
    for feed in compiled.feeds:
        if fault := feed_fault(*split_feed(feed)):
            raise PatternError("steps", fault)
    return request


def register(
    context: ClientContext, request: trigger_pb2.CEPTriggerRequest, *, listen: bool, timeout_s: float | None
) -> Flow[Trigger]:
    """Subscribe to a trigger's firings, then register it. Registration is idempotent, so it is retried."""
    request.trigger_id = owned_id(ACTING_MARK.get() or context.session.mark, request.trigger_id)
    trigger = Trigger.of(request)
    deadline_s = _deadline_s(context, timeout_s)
    kinds: dict[str, list[str]] = {}
    for ticker, kind in map(split_feed, check_registration(request).feeds):
        kinds.setdefault(ticker, []).append(kind)
    # Fail on any unknown ticker, since leaving one out would change the pattern's meaning.
    if unknown := (yield from check_tickers(context, trigger.tickers, kinds=kinds, timeout_s=_remaining_s(deadline_s))):
        raise next(iter(unknown.values()))
    if request.notify_user and (yield from context.probe(timeout_s=_remaining_s(deadline_s))).lacks_notifier:
        warn_caller(NO_NOTIFIER, NotifierWarning)
    if unstated := unstated_intervals(request.pattern):
        warn_caller(unstated, AssetWarning)
    before = context.trigger_streams.get(trigger.trigger_id)
    stream = TriggerStream(context, [trigger.trigger_id]) if listen and before is None else None
    try:
        answer = yield from _send_trigger_request(context, request, deadline_s)
        if answer.status != _Ack.REGISTERED:
            raise _refusal_error(answer)
    except BaseException as error:
        if stream is not None:
            stream.close()
        if isinstance(error, RetryableError):
            again = f"it may be registered all the same: register again with trigger_id={trigger.trigger_id!r}"
            raise RetryableError(f"{error}; {again}", code=error.code) from error
        raise
    if stream is not None:
        context.trigger_streams[trigger.trigger_id] = stream
    return trigger


def cancel(context: ClientContext, trigger_id: str, *, timeout_s: float | None) -> Flow[bool]:
    """Cancel a trigger, and return whether it existed."""
    own_id = owned_id(context.session.mark, trigger_id)
    was_found = yield from _cancel(context, own_id, timeout_s)
    if not was_found and own_id != trigger_id:
        # Try the id without an owner tag: a trigger from before keys were enabled has none. That needs an admin.
        with suppress(AccessError):
            return (yield from _cancel(context, trigger_id, timeout_s))
    return was_found


def _cancel(context: ClientContext, trigger_id: str, timeout_s: float | None) -> Flow[bool]:
    request = _Request(action=_Request.CANCEL, trigger_id=trigger_id)
    answer = yield from _send_trigger_request(context, request, _deadline_s(context, timeout_s))
    if answer.status not in (_Ack.CANCELLED, _Ack.NOT_FOUND):
        raise _refusal_error(answer)
    stream = context.trigger_streams.pop(trigger_id, None)
    if stream is not None:
        stream.close()
    return answer.status == _Ack.CANCELLED


def definitions(context: ClientContext, client_id: str, *, timeout_s: float | None) -> Flow[list[Trigger]]:
    """Read all definitions, page by page."""
    deadline_s = _deadline_s(context, timeout_s)
    found: list[Trigger] = []
    request = _Request(action=_Request.LIST, client_id=text("client_id", client_id))
    while True:
        answer = yield from _send_trigger_request(context, request, deadline_s)
        if answer.status != _Ack.LISTED:
            raise _refusal_error(answer)
        if not answer.definitions:
            return found
        found += map(Trigger.of, answer.definitions)
        if answer.definitions[-1].trigger_id <= request.trigger_id:
            raise PeerError("expected definitions ascending by trigger_id; is the manager of another version?")
        request.trigger_id = answer.definitions[-1].trigger_id


def id_of(trigger: object) -> str:
    """Return a trigger's id.

    Raises:
        SettingsError: INVALID_REQUEST_ID.
    """
    trigger_id = trigger.trigger_id if isinstance(trigger, Trigger) else trigger
    if not isinstance(trigger_id, str) or not is_uuid_text(trigger_id):
        raise SettingsError(
            f"expected a Trigger or its id, a lower-case UUID of 36 characters, got {trigger_id!a:.80}",
            code=ErrorCode.INVALID_REQUEST_ID,
        )
    return trigger_id


def _expiry_ns(expires: TimeLike | timedelta, unit: TimeUnit | None) -> int:
    if isinstance(expires, timedelta):
        microseconds = expires // timedelta(microseconds=1)
        if microseconds <= 0:
            raise SettingsError(f"expected expires in the future, got {expires}", code=ErrorCode.INVALID_TIME)
        return time.time_ns() + microseconds * 1_000
    if is_span(expires):
        return time.time_ns() + parse_span_ns(str(expires), what="expires")
    return parse_time_ns(expires, unit=unit, what="expires")


def _deadline_s(context: ClientContext, timeout_s: float | None) -> float:
    context.session.check_usable()
    return time.monotonic() + seconds("timeout", timeout_s, context.settings.request_timeout_seconds)


def _remaining_s(deadline_s: float) -> float:
    return max(0.0, deadline_s - time.monotonic())


def _send_trigger_request(
    context: ClientContext, request: Message, deadline_s: float
) -> Flow[trigger_pb2.CEPTriggerAck]:
    pending = context.session.ask(request, timeout_s=_remaining_s(deadline_s))
    try:
        answer = yield from result_of(pending.future)
    finally:
        context.session.forget(pending)
    if not isinstance(answer, _Ack):
        raise PeerError(f"expected a CEPTriggerAck, got a {type(answer).__name__}; is the relay of another version?")
    return answer


def _refusal_error(answer: trigger_pb2.CEPTriggerAck) -> RelayError:
    """Return the error of a refusal, whose text begins with its code."""
    code, colon, reason = answer.error_message.partition(": ")
    if not colon or code not in set(ErrorCode):
        return PeerError(answer.error_message or f"refused with {_Ack.Status.Name(answer.status)}")
    if code == ErrorCode.INVALID_PATTERN:
        place, _, why = reason.partition(": ")
        return PatternError(place, why)
    return error_for(code, reason)
