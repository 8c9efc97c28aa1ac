"""Tracks queries in flight, and history requests that a caller is waiting for.

A message that is lost or answered "try again" is resent with the same request_id. An unanswered submission is followed
by a status query, so that nothing is fetched twice.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass

from google.protobuf.message import Message

from relay.errors import RelayError, RetryableError
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import request_topic, response_topic
from relay.protocol.v1 import request_pb2
from relay_client.engine.control.answers import (
    STARTUP_ADVICE,
    StatusVerdict,
    SubmitVerdict,
    classify_status,
    classify_submit,
    error_for,
    is_retry_requested,
)
from relay_client.engine.control.commands import Command, Fail, Resolve, Send, SessionTimes

__all__ = ["INTERNAL_KEY", "RequestTracker", "unreachable_error"]

INTERNAL_KEY = 0
"""The key of requests that the engine sends on its own, for which no caller waits."""
_CORRELATIONS = 2**32
_WINDOW_NS = 1_000_000_000
"""How long an unanswered request counts against the limit of requests in flight. A refusal would arrive sooner."""
_HELD_RETRY_NS = 10_000_000
_LAST_QUERY_NS = 500_000_000
"""A request's status is asked for this long before its deadline, so that the timeout can say what it waits for."""
_EXCHANGE_FAILURES = (ErrorCode.EXCHANGE_ERROR, ErrorCode.MAINTENANCE, ErrorCode.RATE_LIMITED)
"""The codes with which a pending request's status text begins while the ingestor retries a failed exchange call."""
_Submit = request_pb2.SubmitHistoricalRequest
_Query = request_pb2.RequestStatusQuery


@dataclass(slots=True)
class _PendingRequest:
    """A request that has no answer yet. ``sent`` counts its unanswered transmissions."""

    key: int
    message: Message
    deadline_ns: int
    due_ns: int
    sent: int = 0
    failures: int = 0
    last_text: str = ""
    limit_code: str = ""
    in_window_until_ns: int = 0
    is_held: bool = False

    @property
    def request_id(self) -> str:
        return str(getattr(self.message, "request_id", ""))

    def may_be_sent(self, *, is_subscribed: bool) -> bool:
        """Return whether the request may be sent. All but probes wait until the subscriptions are confirmed."""
        return is_subscribed or isinstance(self.message, request_pb2.Probe)

    def next_message(self) -> Message:
        if isinstance(self.message, _Submit) and self.sent:
            return _Query(request_id=self.message.request_id)
        return self.message


@dataclass(slots=True)
class _HistoryRequestWaiter:
    key: int
    request_id: str
    deadline_ns: int
    query_due_ns: int
    submitted: request_pb2.SubmitHistoricalRequest | None
    fails_fast: bool
    notice: str = ""


class RequestTracker:
    """One client's unanswered queries and pending history requests. ``address`` is the gateway's, for error texts."""

    def __init__(self, times: SessionTimes, *, address: str = "") -> None:
        self._times = times
        self._address = address
        self._manager_term = 0
        self._pending: dict[int, _PendingRequest] = {}
        self._watches: dict[int, _HistoryRequestWaiter] = {}
        self._correlation = 0
        self._paced_until_ns = self._interval_ns = 0

    def due_ns(self, *, is_subscribed: bool) -> int | None:
        """Return when the next timer call is due; None when nothing is in flight."""
        times = [ask.deadline_ns for ask in self._pending.values()]
        times += [ask.due_ns for ask in self._pending.values() if ask.may_be_sent(is_subscribed=is_subscribed)]
        times += [t for w in self._watches.values() for t in (w.query_due_ns, w.deadline_ns)]
        return min(times, default=None)

    def ask(self, key: int, message: Message, *, deadline_ns: int, now_ns: int) -> None:
        """Queue a query; it is first sent at the next timer call."""
        self._correlation = self._correlation % (_CORRELATIONS - 1) + 1
        due_ns = self._reserve_send_time(now_ns) if now_ns < self._paced_until_ns < deadline_ns else now_ns
        self._pending[self._correlation] = _PendingRequest(key, message, deadline_ns, due_ns)

    def _reserve_send_time(self, now_ns: int) -> int:
        """Reserve the next send time within the gateway's rate limit, so that retries are not treated as a flood."""
        self._paced_until_ns = max(self._paced_until_ns, now_ns) + self._interval_ns
        return self._paced_until_ns

    def watch(
        self,
        key: int,
        request_id: str,
        *,
        submitted: request_pb2.SubmitHistoricalRequest | None,
        deadline_ns: int,
        now_ns: int,
        fails_fast: bool = False,
    ) -> None:
        """Start waiting for a history request's outcome. ``submitted`` is the request, if it is being submitted now.

        With ``fails_fast``, the wait fails once two status answers in a row report a failure of the exchange.
        """
        query_due_ns = now_ns if submitted is None else self._next_query_ns(deadline_ns, now_ns)
        self._watches[key] = _HistoryRequestWaiter(key, request_id, deadline_ns, query_due_ns, submitted, fails_fast)

    def _next_query_ns(self, deadline_ns: int, now_ns: int) -> int:
        regular_ns = now_ns + self._times.status_ns
        last_ns = deadline_ns - _LAST_QUERY_NS
        return last_ns if now_ns < last_ns < regular_ns else regular_ns

    def forget(self, key: int) -> None:
        """Cancel the query or the wait that a key identifies."""
        self._watches.pop(key, None)
        self._pending = {c: a for c, a in self._pending.items() if a.key != key}

    def on_reconnected(self, now_ns: int) -> None:
        """Resend queries at the next timer call, since a reconnect may have lost answers and notifications."""
        for watch in self._watches.values():
            watch.query_due_ns = now_ns
        for ask in self._pending.values():
            ask.due_ns = now_ns if ask.sent else ask.due_ns

    def on_manager_term(self, term: int, now_ns: int) -> None:
        """When another manager leads, ask everything again without waiting for a timeout or a backoff."""
        if term != self._manager_term:
            self._manager_term = term
            self.on_reconnected(now_ns)
            for ask in self._pending.values():
                ask.due_ns = now_ns

    def on_unsent(self, correlation: int, now_ns: int) -> None:
        """Schedule a quick retry of a message that could not be sent, without counting the attempt."""
        ask = self._pending.get(correlation)
        if ask is not None:
            ask.sent = ask.sent - 1
            ask.in_window_until_ns = 0
            ask.due_ns = now_ns + self._times.unsent_ns

    def on_timer(self, now_ns: int, *, is_subscribed: bool, unchecked: Container[int] = ()) -> list[Command]:
        """Send the requests that are due, and fail those past their deadline.

        Requests wait until the subscriptions are confirmed, so that no notification is missed.

        Args:
            unchecked: keys of large requests, which are held until the gateway's size limit is known. The probe reply
                with that limit may arrive after the confirmation.
        """
        commands: list[Command] = []
        for watch in list(self._watches.values()):
            commands += self._poll_watch(watch, now_ns)
        watched_ids = {watch.request_id for watch in self._watches.values()}
        self._pending = {c: a for c, a in self._pending.items() if a.key != INTERNAL_KEY or a.request_id in watched_ids}
        window = self._times.window
        room = (
            window - sum(a.in_window_until_ns > now_ns for a in self._pending.values())
            if window
            else len(self._pending)
        )
        for correlation, ask in list(self._pending.items()):
            if now_ns >= ask.deadline_ns:
                del self._pending[correlation]
                commands += _fail_commands(ask.key, _unanswered_error(ask, self._address, is_connected=is_subscribed))
            elif now_ns >= ask.due_ns and ask.may_be_sent(is_subscribed=is_subscribed):
                ask.is_held = room <= 0 and not isinstance(ask.message, request_pb2.Probe)
                if ask.is_held or ask.key in unchecked:
                    ask.due_ns = now_ns + _HELD_RETRY_NS
                    continue
                room = room - 1
                ask.in_window_until_ns = now_ns + _WINDOW_NS
                commands.append(Send(correlation, ask.next_message()))
                ask.sent += 1
                ask.due_ns = now_ns + self._times.reply_ns
        return commands

    def on_reply(self, correlation: int, answer: Message, now_ns: int) -> list[Command]:
        """Handle an answer; one that came too late or twice is dropped."""
        ask = self._pending.get(correlation)
        if ask is None:
            return []
        ask.in_window_until_ns = 0
        ask.is_held = False
        if is_retry_requested(answer):
            return self._schedule_retry(ask, answer, now_ns)
        if isinstance(ask.message, _Submit):
            return self._on_submitted(correlation, ask, ask.message, answer, now_ns)
        del self._pending[correlation]
        if isinstance(answer, request_pb2.SubmitResponse):
            return self._fail_waiters(ask, error_for(answer.error_code, answer.error_message))
        if ask.key == INTERNAL_KEY and isinstance(answer, request_pb2.HistoryReadyNotification):
            return self._on_status(ask.request_id, answer, now_ns)
        return [Resolve(ask.key, answer)]

    def on_ended(self, notification: request_pb2.HistoryReadyNotification) -> list[Command]:
        """Complete the waits for a history request that has ended. A repeated notification has no effect."""
        if notification.status == request_pb2.HistoryReadyNotification.PENDING:
            return []
        keys = [w.key for w in self._watches.values() if w.request_id == notification.request_id]
        for key in keys:
            del self._watches[key]
        return [Resolve(key, notification) for key in keys]

    def _poll_watch(self, watch: _HistoryRequestWaiter, now_ns: int) -> list[Command]:
        if now_ns >= watch.deadline_ns:
            del self._watches[watch.key]
            held = [ask for ask in self._pending.values() if ask.limit_code and ask.request_id == watch.request_id]
            error = (
                _unanswered_error(held[0], self._address, is_connected=True) if held else _still_running_error(watch)
            )
            return [Fail(watch.key, error)]
        if now_ns >= watch.query_due_ns:
            watch.query_due_ns = self._next_query_ns(watch.deadline_ns, now_ns)
            if not any(ask.request_id == watch.request_id for ask in self._pending.values()):
                query = _Query(request_id=watch.request_id)
                self.ask(INTERNAL_KEY, query, deadline_ns=watch.deadline_ns, now_ns=now_ns)
        return []

    def _schedule_retry(self, ask: _PendingRequest, answer: Message, now_ns: int) -> list[Command]:
        ask.failures += 1
        ask.last_text = str(getattr(answer, "error_message", ""))
        # The submission was explicitly not accepted, so resend it instead of querying its status.
        ask.sent = 0
        ask.due_ns = now_ns + self._times.backoff(ask.failures)
        ask.limit_code = ""
        if isinstance(answer, request_pb2.SubmitResponse):
            if answer.retry_after_ms or answer.error_code == ErrorCode.QUOTA:
                ask.limit_code = answer.error_code
            if answer.retry_after_ms:
                self._interval_ns = answer.retry_after_ms * 1_000_000
                for one in (ask, *(held for held in self._pending.values() if held.is_held)):
                    one.is_held = False
                    one.limit_code = ask.limit_code
                    one.last_text = ask.last_text
                    one.due_ns = (
                        self._reserve_send_time(now_ns) if self._paced_until_ns < one.deadline_ns else one.deadline_ns
                    )
        return []

    def _on_submitted(
        self,
        correlation: int,
        ask: _PendingRequest,
        message: request_pb2.SubmitHistoricalRequest,
        answer: Message,
        now_ns: int,
    ) -> list[Command]:
        if isinstance(answer, request_pb2.SubmitResponse):
            del self._pending[correlation]
            if classify_submit(answer) is SubmitVerdict.REFUSED:
                return self._fail_waiters(ask, error_for(answer.error_code, answer.error_message))
            return _resolve_commands(ask.key, answer)
        if not isinstance(answer, request_pb2.HistoryReadyNotification):
            return []
        if classify_status(answer) is StatusVerdict.UNKNOWN:
            ask.sent = 0
            ask.due_ns = now_ns
            return []
        del self._pending[correlation]
        return [*_resolve_commands(ask.key, _accepted_response(message)), *self.on_ended(answer)]

    def _on_status(self, request_id: str, answer: request_pb2.HistoryReadyNotification, now_ns: int) -> list[Command]:
        verdict = classify_status(answer)
        if verdict is StatusVerdict.ENDED:
            return self.on_ended(answer)
        if verdict is not StatusVerdict.UNKNOWN:
            return self._on_notice(request_id, answer.error_message) if answer.status == answer.PENDING else []
        commands: list[Command] = []
        for watch in [w for w in self._watches.values() if w.request_id == request_id]:
            if watch.submitted is None:
                del self._watches[watch.key]
                commands.append(Fail(watch.key, error_for(answer.error_code, answer.error_message)))
            elif not any(ask.request_id == request_id for ask in self._pending.values()):
                # The manager has lost its job table, so submit the request again under the same request_id.
                self.ask(INTERNAL_KEY, watch.submitted, deadline_ns=watch.deadline_ns, now_ns=now_ns)
        return commands

    def _on_notice(self, request_id: str, notice: str) -> list[Command]:
        code, _, text = notice.partition(": ")
        commands: list[Command] = []
        for watch in [w for w in self._watches.values() if w.request_id == request_id]:
            was_failing = watch.notice.partition(": ")[0] in _EXCHANGE_FAILURES
            watch.notice = notice
            if watch.fails_fast and was_failing and code in _EXCHANGE_FAILURES:
                del self._watches[watch.key]
                commands.append(Fail(watch.key, RetryableError(text, code=code)))
        return commands

    def _fail_waiters(self, ask: _PendingRequest, error: RelayError) -> list[Command]:
        if ask.key != INTERNAL_KEY:
            return [Fail(ask.key, error)]
        keys = [w.key for w in self._watches.values() if w.request_id == ask.request_id]
        for key in keys:
            del self._watches[key]
        return [Fail(key, error) for key in keys]


def _resolve_commands(key: int, message: Message) -> list[Command]:
    return [] if key == INTERNAL_KEY else [Resolve(key, message)]


def _fail_commands(key: int, error: RelayError) -> list[Command]:
    return [] if key == INTERNAL_KEY else [Fail(key, error)]


def _accepted_response(message: request_pb2.SubmitHistoricalRequest) -> request_pb2.SubmitResponse:
    """Build a DUPLICATE reply for an accepted submission whose real reply was lost, as resubmitting would return."""
    topic = response_topic(message.client_id) if message.client_id else request_topic(message.request_id)
    return request_pb2.SubmitResponse(
        request_id=message.request_id, status=request_pb2.SubmitResponse.DUPLICATE, notification_topic=topic
    )


def _unanswered_error(ask: _PendingRequest, address: str, *, is_connected: bool) -> RetryableError:
    if ask.limit_code:
        return RetryableError(ask.last_text, code=ask.limit_code)
    if ask.failures:
        return RetryableError(
            f"the platform was not ready by the deadline ({ask.last_text}); {STARTUP_ADVICE}. Nothing is fetched twice",
            code=ErrorCode.UNAVAILABLE,
        )
    if is_connected:
        return RetryableError(
            f"the relay is reachable, but did not answer by the deadline; allow more time, or, {STARTUP_ADVICE}"
            + _address_hint(address),
            code=ErrorCode.TIMEOUT,
        )
    return unreachable_error("did not answer" if ask.sent else "could not be reached", address)


def unreachable_error(fate: str, address: str) -> RetryableError:
    """Return the timeout error for a gateway that has not responded at all."""
    return RetryableError(
        f"the relay {fate} by the deadline; check its address and that it runs; "
        f"{STARTUP_ADVICE}{_address_hint(address)}",
        code=ErrorCode.TIMEOUT,
    )


def _address_hint(address: str) -> str:
    return f". The address is {address}" if address else ""


def _still_running_error(watch: _HistoryRequestWaiter) -> RetryableError:
    return RetryableError(
        f"request {watch.request_id} has not ended by the deadline; it continues: wait again with a longer timeout, "
        "what has been fetched is not fetched twice; `relay fetches cancel` with its id stops it"
        + (f"; {watch.notice}" if watch.notice else ""),
        code=ErrorCode.TIMEOUT,
    )
