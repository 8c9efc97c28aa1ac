"""Tracks queries in flight, and history requests whose outcome is awaited.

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
    IF_STARTING,
    StatusVerdict,
    SubmitVerdict,
    error_for,
    is_away,
    judge_status,
    judge_submit,
)
from relay_client.engine.control.commands import Command, Fail, Resolve, Send, SessionTimes

__all__ = ["NOBODY", "RequestTracker", "unreached"]

NOBODY = 0
"""Key of questions that the engine asks for itself."""
_CORRELATIONS = 2**32
_WINDOW_NS = 1_000_000_000
"""A refusal comes at once, so a request that is unanswered for this long need not hold up others."""
_HELD_NS = 10_000_000
_EXCHANGE_FAILURES = (ErrorCode.EXCHANGE_ERROR, ErrorCode.MAINTENANCE, ErrorCode.RATE_LIMITED)
"""A notice begins with one of these while the ingestor repeats a call."""
_Submit = request_pb2.SubmitHistoricalRequest
_Query = request_pb2.RequestStatusQuery


@dataclass(slots=True)
class _Ask:
    """A question; ``sent`` counts transmissions without an answer."""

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

    def may_be_sent(self, *, in_force: bool) -> bool:
        """Only a probe does not wait for the barrier."""
        return in_force or isinstance(self.message, request_pb2.Probe)

    def next_message(self) -> Message:
        if isinstance(self.message, _Submit) and self.sent:
            return _Query(request_id=self.message.request_id)
        return self.message


@dataclass(slots=True)
class _Watch:
    key: int
    request_id: str
    deadline_ns: int
    query_due_ns: int
    submitted: request_pb2.SubmitHistoricalRequest | None
    is_impatient: bool
    notice: str = ""


class RequestTracker:
    """All questions and watches of one client. ``address`` is the relay's, for the texts of errors."""

    def __init__(self, times: SessionTimes, *, address: str = "") -> None:
        self._times = times
        self._address = address
        self._manager_term = 0
        self._asks: dict[int, _Ask] = {}
        self._watches: dict[int, _Watch] = {}
        self._correlation = 0
        self._paced_until_ns = self._interval_ns = 0

    def due_ns(self, *, in_force: bool) -> int | None:
        """Return when the next timer call is due; None when nothing is in flight."""
        times = [ask.deadline_ns for ask in self._asks.values()]
        times += [ask.due_ns for ask in self._asks.values() if ask.may_be_sent(in_force=in_force)]
        times += [t for w in self._watches.values() for t in (w.query_due_ns, w.deadline_ns)]
        return min(times, default=None)

    def ask(self, key: int, message: Message, *, deadline_ns: int, now_ns: int) -> None:
        """Queue a query; it is first sent at the next timer call."""
        self._correlation = self._correlation % (_CORRELATIONS - 1) + 1
        due_ns = self._next_turn(now_ns) if now_ns < self._paced_until_ns < deadline_ns else now_ns
        self._asks[self._correlation] = _Ask(key, message, deadline_ns, due_ns)

    def _next_turn(self, now_ns: int) -> int:
        """Space requests out at the gateway's rate limit; repeating them all at once would count as a flood."""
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
        is_impatient: bool = False,
    ) -> None:
        """Await the end of a request; with ``submitted``, one that is being submitted right now.

        An impatient watch fails once two status answers in a row report a failure of the exchange.
        """
        query_due_ns = now_ns if submitted is None else now_ns + self._times.status_ns
        self._watches[key] = _Watch(key, request_id, deadline_ns, query_due_ns, submitted, is_impatient)

    def forget(self, key: int) -> None:
        """Stop waiting under this key."""
        self._watches.pop(key, None)
        self._asks = {c: a for c, a in self._asks.items() if a.key != key}

    def on_connected_anew(self, now_ns: int) -> None:
        """Answers and notifications may have been lost: ask again at the next tick."""
        for watch in self._watches.values():
            watch.query_due_ns = now_ns
        for ask in self._asks.values():
            ask.due_ns = now_ns if ask.sent else ask.due_ns

    def on_manager_term(self, term: int, now_ns: int) -> None:
        """When another manager leads, ask everything again without waiting for a timeout or a backoff."""
        if term != self._manager_term:
            self._manager_term = term
            self.on_connected_anew(now_ns)
            for ask in self._asks.values():
                ask.due_ns = now_ns

    def on_unsent(self, correlation: int, now_ns: int) -> None:
        """A message could not go out; it counts as not sent."""
        ask = self._asks.get(correlation)
        if ask is not None:
            ask.sent = ask.sent - 1
            ask.in_window_until_ns = 0
            ask.due_ns = now_ns + self._times.unsent_ns

    def on_timer(self, now_ns: int, *, in_force: bool, unchecked: Container[int] = ()) -> list[Command]:
        """Send what is due and fail what is late. A request that needs its notification waits for the barrier.

        Args:
            unchecked: keys of large requests. They wait for the gateway's size limit, which the echo may overtake.
        """
        commands: list[Command] = []
        for watch in list(self._watches.values()):
            commands += self._tick_watch(watch, now_ns)
        awaited = {watch.request_id for watch in self._watches.values()}
        self._asks = {c: a for c, a in self._asks.items() if a.key != NOBODY or a.request_id in awaited}
        window = self._times.window
        room = window - sum(a.in_window_until_ns > now_ns for a in self._asks.values()) if window else len(self._asks)
        for correlation, ask in list(self._asks.items()):
            if now_ns >= ask.deadline_ns:
                del self._asks[correlation]
                commands += _failed(ask.key, _unanswered(ask, self._address, is_connected=in_force))
            elif now_ns >= ask.due_ns and ask.may_be_sent(in_force=in_force):
                ask.is_held = room <= 0 and not isinstance(ask.message, request_pb2.Probe)
                if ask.is_held or ask.key in unchecked:
                    ask.due_ns = now_ns + _HELD_NS
                    continue
                room = room - 1
                ask.in_window_until_ns = now_ns + _WINDOW_NS
                commands.append(Send(correlation, ask.next_message()))
                ask.sent += 1
                ask.due_ns = now_ns + self._times.reply_ns
        return commands

    def on_reply(self, correlation: int, answer: Message, now_ns: int) -> list[Command]:
        """Handle an answer; one that came too late or twice is dropped."""
        ask = self._asks.get(correlation)
        if ask is None:
            return []
        ask.in_window_until_ns = 0
        ask.is_held = False
        if is_away(answer):
            return self._again(ask, answer, now_ns)
        if isinstance(ask.message, _Submit):
            return self._on_submitted(correlation, ask, ask.message, answer, now_ns)
        del self._asks[correlation]
        if isinstance(answer, request_pb2.SubmitResponse):
            return self._refused(ask, error_for(answer.error_code, answer.error_message))
        if ask.key == NOBODY and isinstance(answer, request_pb2.HistoryReadyNotification):
            return self._on_status(ask.request_id, answer, now_ns)
        return [Resolve(ask.key, answer)]

    def on_ended(self, notification: request_pb2.HistoryReadyNotification) -> list[Command]:
        """Handle the end of a request; a repeated notification finds nobody waiting."""
        if notification.status == request_pb2.HistoryReadyNotification.PENDING:
            return []
        keys = [w.key for w in self._watches.values() if w.request_id == notification.request_id]
        for key in keys:
            del self._watches[key]
        return [Resolve(key, notification) for key in keys]

    def _tick_watch(self, watch: _Watch, now_ns: int) -> list[Command]:
        if now_ns >= watch.deadline_ns:
            del self._watches[watch.key]
            held = [ask for ask in self._asks.values() if ask.limit_code and ask.request_id == watch.request_id]
            error = _unanswered(held[0], self._address, is_connected=True) if held else _still_running(watch)
            return [Fail(watch.key, error)]
        if now_ns >= watch.query_due_ns:
            watch.query_due_ns = now_ns + self._times.status_ns
            if not any(ask.request_id == watch.request_id for ask in self._asks.values()):
                query = _Query(request_id=watch.request_id)
                self.ask(NOBODY, query, deadline_ns=watch.deadline_ns, now_ns=now_ns)
        return []

    def _again(self, ask: _Ask, answer: Message, now_ns: int) -> list[Command]:
        ask.failures += 1
        ask.last_text = str(getattr(answer, "error_message", ""))
        # A submission that was said not to be accepted is submitted again, not looked for.
        ask.sent = 0
        ask.due_ns = now_ns + self._times.backoff(ask.failures)
        ask.limit_code = ""
        if isinstance(answer, request_pb2.SubmitResponse):
            if answer.retry_after_ms or answer.error_code == ErrorCode.QUOTA:
                ask.limit_code = answer.error_code
            if answer.retry_after_ms:
                self._interval_ns = answer.retry_after_ms * 1_000_000
                for one in (ask, *(held for held in self._asks.values() if held.is_held)):
                    one.is_held = False
                    one.limit_code = ask.limit_code
                    one.last_text = ask.last_text
                    one.due_ns = self._next_turn(now_ns) if self._paced_until_ns < one.deadline_ns else one.deadline_ns
        return []

    def _on_submitted(
        self, correlation: int, ask: _Ask, message: request_pb2.SubmitHistoricalRequest, answer: Message, now_ns: int
    ) -> list[Command]:
        if isinstance(answer, request_pb2.SubmitResponse):
            del self._asks[correlation]
            if judge_submit(answer) is SubmitVerdict.REFUSED:
                return self._refused(ask, error_for(answer.error_code, answer.error_message))
            return _resolved(ask.key, answer)
        if not isinstance(answer, request_pb2.HistoryReadyNotification):
            return []
        if judge_status(answer) is StatusVerdict.UNKNOWN:
            ask.sent = 0
            ask.due_ns = now_ns
            return []
        del self._asks[correlation]
        return [*_resolved(ask.key, _as_accepted(message)), *self.on_ended(answer)]

    def _on_status(self, request_id: str, answer: request_pb2.HistoryReadyNotification, now_ns: int) -> list[Command]:
        verdict = judge_status(answer)
        if verdict is StatusVerdict.ENDED:
            return self.on_ended(answer)
        if verdict is not StatusVerdict.UNKNOWN:
            return self._on_notice(request_id, answer.error_message) if answer.status == answer.PENDING else []
        commands: list[Command] = []
        for watch in [w for w in self._watches.values() if w.request_id == request_id]:
            if watch.submitted is None:
                del self._watches[watch.key]
                commands.append(Fail(watch.key, error_for(answer.error_code, answer.error_message)))
            elif not any(ask.request_id == request_id for ask in self._asks.values()):
                # The manager lost its job table: the same request_id makes it the same request.
                self.ask(NOBODY, watch.submitted, deadline_ns=watch.deadline_ns, now_ns=now_ns)
        return commands

    def _on_notice(self, request_id: str, notice: str) -> list[Command]:
        code, _, text = notice.partition(": ")
        commands: list[Command] = []
        for watch in [w for w in self._watches.values() if w.request_id == request_id]:
            was_failing = watch.notice.partition(": ")[0] in _EXCHANGE_FAILURES
            watch.notice = notice
            if watch.is_impatient and was_failing and code in _EXCHANGE_FAILURES:
                del self._watches[watch.key]
                commands.append(Fail(watch.key, RetryableError(text, code=code)))
        return commands

    def _refused(self, ask: _Ask, error: RelayError) -> list[Command]:
        if ask.key != NOBODY:
            return [Fail(ask.key, error)]
        keys = [w.key for w in self._watches.values() if w.request_id == ask.request_id]
        for key in keys:
            del self._watches[key]
        return [Fail(key, error) for key in keys]


def _resolved(key: int, message: Message) -> list[Command]:
    return [] if key == NOBODY else [Resolve(key, message)]


def _failed(key: int, error: RelayError) -> list[Command]:
    return [] if key == NOBODY else [Fail(key, error)]


def _as_accepted(message: request_pb2.SubmitHistoricalRequest) -> request_pb2.SubmitResponse:
    """Reconstruct a lost reply, as a repeated submission would get it."""
    topic = response_topic(message.client_id) if message.client_id else request_topic(message.request_id)
    return request_pb2.SubmitResponse(
        request_id=message.request_id, status=request_pb2.SubmitResponse.DUPLICATE, notification_topic=topic
    )


def _unanswered(ask: _Ask, address: str, *, is_connected: bool) -> RetryableError:
    if ask.limit_code:
        return RetryableError(ask.last_text, code=ask.limit_code)
    if ask.failures:
        return RetryableError(
            f"the platform was not ready by the deadline ({ask.last_text}); {IF_STARTING}. Nothing is fetched twice",
            code=ErrorCode.UNAVAILABLE,
        )
    if is_connected:
        return RetryableError(
            f"the relay is reachable, but did not answer by the deadline; allow more time, or, {IF_STARTING}"
            + _where(address),
            code=ErrorCode.TIMEOUT,
        )
    return unreached("did not answer" if ask.sent else "could not be reached", address)


def unreached(fate: str, address: str) -> RetryableError:
    """Return the error for a relay from which nothing has come."""
    return RetryableError(
        f"the relay {fate} by the deadline; check its address and that it runs; {IF_STARTING}{_where(address)}",
        code=ErrorCode.TIMEOUT,
    )


def _where(address: str) -> str:
    return f". The address is {address}" if address else ""


def _still_running(watch: _Watch) -> RetryableError:
    return RetryableError(
        f"request {watch.request_id} has not ended by the deadline; it continues: wait again with a longer timeout, "
        "what has been fetched is not fetched twice" + (f"; {watch.notice}" if watch.notice else ""),
        code=ErrorCode.TIMEOUT,
    )
