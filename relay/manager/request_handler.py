"""Answers the requests that gateways forward. A history request is stored before it is answered with QUEUED."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from relay.access.owners import extract_owner_tag
from relay.errors import AccessError, PeerError, RetryableError, StorageError
from relay.manager.engine.commands import Command, PublishOutcome, SendReply
from relay.manager.engine.driver_leases import DriverLeases
from relay.manager.engine.model import HistoryRequest, Route, StoredRequest
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.requests import (
    RequestRules,
    check_admission,
    is_same_request,
    notification_topic,
    read_request,
)
from relay.manager.feeds.engine.repair import RepairQuery, parse_replay_request
from relay.manager.fetch_list import FetchList
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.engine.outcomes import pending, unknown_request_notification
from relay.manager.fetches.lookups import SymbolsLookup
from relay.manager.markets.statistics import StatisticsService
from relay.manager.markets.symbols import SymbolService
from relay.manager.ports import JobStore
from relay.manager.recordings.recorder import Recorder
from relay.manager.triggers.engine import TriggerRegistry
from relay.observability import Counters
from relay.protocol.codes import ErrorCode, RejectReason
from relay.protocol.envelope import Envelope, EnvelopeError, EnvelopeLimits, decode
from relay.protocol.registry import Channel
from relay.protocol.v1 import fetch_pb2, recording_pb2, request_pb2, trigger_pb2, work_pb2

__all__ = ["RequestHandler"]

_Status = request_pb2.SubmitResponse
_UNSUPPORTED_TEXT = "this manager does not serve it; upgrade the manager"


class RequestHandler:
    """Handles the messages of the request socket.

    Args:
        store: where finished requests are looked up.
        table: unfinished jobs.
        ask: starts a table read for a symbol query.
        replay: starts a scan of the event log for a repair.
    """

    def __init__(
        self,
        *,
        store: JobStore,
        leases: DriverLeases,
        quotas: Quotas,
        table: JobTable,
        symbols: SymbolService,
        statistics: StatisticsService,
        triggers: TriggerRegistry,
        recorder: Recorder | None = None,
        ask: Callable[[SymbolsLookup], None],
        replay: Callable[[RepairQuery, Route], SendReply | None],
        exchanges: set[str],
        rules: RequestRules,
        jobs_max: int,
        limits: EnvelopeLimits,
        new_id: Callable[[], str],
        counters: Counters,
    ) -> None:
        self._store = store
        self._leases = leases
        self._quotas = quotas
        self._table = table
        self._symbols = symbols
        self._statistics = statistics
        self._triggers = triggers
        self._recorder = recorder
        self._ask = ask
        self._replay = replay
        self._exchanges = exchanges
        self._rules = rules
        self._jobs_max = jobs_max
        self._limits = limits
        self._new_id = new_id
        self._counters = counters

    def handle(self, frames: Sequence[bytes], *, now_ns: int) -> list[Command]:
        """Return the commands for one request. Every request gets a reply, even an invalid one."""
        try:
            envelope = decode(frames, Channel.MANAGER_REQUEST, limits=self._limits)
        except EnvelopeError as error:
            return self._reject_malformed(error, frames)
        try:
            return self._dispatch(envelope, now_ns=now_ns)
        except StorageError as error:
            request_id = getattr(envelope.message, "request_id", "")
            return [_submit_response(envelope.routing, request_id, _Status.ERROR, error.code, str(error))]

    def _reject_malformed(self, error: EnvelopeError, frames: Sequence[bytes]) -> list[Command]:
        self._counters.add(f"manager.requests.rejected.{error.reason}")
        retired = error.reason is RejectReason.RETIRED_TYPE
        status = _Status.UNSUPPORTED if retired else _Status.INVALID
        routing = error.routing or tuple(frames[:1])
        return [_submit_response(routing, "", status, error.code, str(error))]

    def _dispatch(self, envelope: Envelope, *, now_ns: int) -> list[Command]:
        routing = envelope.routing
        message = envelope.message
        commands: list[Command] = []
        match message:
            case request_pb2.SubmitHistoricalRequest():
                commands = self._submit(message, routing, now_ns=now_ns)
            case request_pb2.RequestStatusQuery():
                commands = [self._status(message.request_id, routing, now_ns=now_ns)]
            case request_pb2.SymbolQuery():
                question = self._symbols.ask(message, routing)
                if isinstance(question, SendReply):
                    commands = [question]
                else:
                    self._ask(question)
            case request_pb2.StatsQuery():
                self._counters.add("manager.statistics.asked")
                commands = self._statistics.ask(message, routing, now_ns=now_ns)
            case request_pb2.ReplayRequest():
                commands = self._on_replay_request(message, routing)
            case trigger_pb2.CEPTriggerRequest():
                self._counters.add("manager.triggers.asked")
                commands = self._triggers.handle(message, routing, now_ns=now_ns)
            case recording_pb2.RecordingRequest() if self._recorder is not None:
                commands = self._recorder.handle(message, routing, now_ns=now_ns)
            case fetch_pb2.FetchRequest() if self._recorder is not None:
                commands = FetchList(self._table, self._recorder).handle(message, routing, now_ns=now_ns)
            case work_pb2.LeaderQuery():
                commands = [SendReply(routing, self._leases.answer(message, now_ns=now_ns))]
            case _:
                commands = [
                    _submit_response(routing, "", _Status.UNSUPPORTED, ErrorCode.NOT_IMPLEMENTED, _UNSUPPORTED_TEXT)
                ]
        return commands

    def _on_replay_request(self, message: request_pb2.ReplayRequest, routing: Route) -> list[Command]:
        try:
            refused = self._replay(parse_replay_request(message), routing)
        except PeerError as error:
            self._counters.add("manager.repairs.invalid")
            invalid = request_pb2.ReplayResponse(
                status=request_pb2.ReplayResponse.INVALID, error_code=error.code, error_message=str(error)
            )
            return [SendReply(routing, invalid)]
        self._counters.add("manager.repairs.asked")
        return [] if refused is None else [refused]

    def _submit(self, message: request_pb2.SubmitHistoricalRequest, routing: Route, *, now_ns: int) -> list[Command]:
        try:
            request = read_request(message, job_id=self._new_id(), now_ns=now_ns)
            known = self._find_request(request.request_id)
            if known is not None:
                return self._answer_repeated_request(request, known, routing)
            check_admission(request, exchanges=self._exchanges, rules=self._rules, now_ns=now_ns)
        except PeerError as error:
            self._counters.add("manager.requests.invalid")
            return [_submit_response(routing, message.request_id[:80], _Status.INVALID, error.code, str(error))]
        if len(self._table.jobs) >= self._jobs_max:
            text = f"{self._jobs_max} jobs are unfinished already; submit again later with the same request_id"
            return [_submit_response(routing, request.request_id, _Status.UNAVAILABLE, ErrorCode.OVERLOADED, text)]
        try:
            self._quotas.admit_request(request, self._table.request_ids, now_ns=now_ns)
        except (AccessError, RetryableError) as error:
            self._counters.add("manager.requests.over_quota")
            status = _Status.DENIED if isinstance(error, AccessError) else _Status.UNAVAILABLE
            return [_submit_response(routing, request.request_id, status, error.code, str(error))]
        self._counters.add("manager.requests.queued")
        queued = _submit_response(routing, request.request_id, _Status.QUEUED, topic=notification_topic(request))
        return [*self._table.submit(request, now_ns=now_ns), queued]

    def _answer_repeated_request(self, request: HistoryRequest, known: StoredRequest, routing: Route) -> list[Command]:
        """Answer a request whose id is known: as a duplicate, or with a conflict if it differs."""
        if not is_same_request(request, known.request):
            raise PeerError(
                f"request_id {request.request_id} was submitted with other parameters; use a new one",
                code=ErrorCode.REQUEST_CONFLICT,
            )
        self._counters.add("manager.requests.duplicate")
        topic = notification_topic(known.request)
        duplicate = _submit_response(routing, request.request_id, _Status.DUPLICATE, topic=topic)
        if known.outcome is None:
            self._table.mark(known.request.job_id)
            return [duplicate]
        return [duplicate, PublishOutcome(known.outcome)]

    def _status(self, request_id: str, routing: Route, *, now_ns: int) -> SendReply:
        known = self._find_request(request_id)
        if known is None:
            return SendReply(routing, unknown_request_notification(request_id))
        if known.outcome is None:
            self._table.mark(known.request.job_id)
            job = self._table.jobs.get(known.request.job_id)
            text = "" if job is None else self._table.status_text(job, extract_owner_tag(request_id), now_ns=now_ns)
            return SendReply(routing, pending(known.request, text))
        return SendReply(routing, request_pb2.HistoryReadyNotification.FromString(known.outcome.notification))

    def _find_request(self, request_id: str) -> StoredRequest | None:
        running = self._table.find_request(request_id)
        return StoredRequest(running, None) if running is not None else self._store.find(request_id)


def _submit_response(
    routing: Route,
    request_id: str,
    status: request_pb2.SubmitResponse.Status,
    code: str = "",
    text: str = "",
    *,
    topic: str = "",
) -> SendReply:
    return SendReply(
        routing,
        request_pb2.SubmitResponse(
            request_id=request_id, status=status, error_code=code, error_message=text, notification_topic=topic
        ),
    )
