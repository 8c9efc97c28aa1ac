"""What a caller may request and subscribe to. Checked per request or subscription, not per published message."""

from __future__ import annotations

from google.protobuf.message import Message

from relay.access.rates import TokenBucket
from relay.access.table import Caller, Role, UserLimits
from relay.errors import AccessError, PeerError, RetryableError
from relay.model.tickers import parse_ticker
from relay.patterns.compile import check_registration
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import has_fetched_series, live_kinds
from relay.protocol.topics import HEARTBEAT, METADATA_UPDATE, without_broadcast_prefix
from relay.protocol.v1 import fetch_pb2, recording_pb2, request_pb2, trigger_pb2

__all__ = ["RequestRate", "authorize_request", "authorize_subscription"]

_REQUEST_COST = 10
"""The cost of a request, in ticker lookups. The SDK makes one lookup for each ticker that it subscribes to."""
_EXCESS_PER_SECOND = 100
_EXCESS_BURST = 1_000
"""Extra message allowance for probes and refused requests, which also cost the gateway time."""
_REFUSALS_BURST = 512
"""Refusals tolerated in a burst: 16 SDK connections can send 32 requests each before they see the first refusal."""


class RequestRate:
    """The request budget of one key."""

    def __init__(self, limits: UserLimits) -> None:
        self.limits = limits
        rate = limits.requests_per_second
        burst = limits.request_burst
        self._requests = TokenBucket(rate * _REQUEST_COST, burst * _REQUEST_COST)
        self._messages = TokenBucket(rate * _REQUEST_COST + _EXCESS_PER_SECOND, burst * _REQUEST_COST + _EXCESS_BURST)
        self._refusals = TokenBucket(self._messages.amount, max(_REFUSALS_BURST, 32 * limits.connections))
        self._overloaded: RetryableError | None = None

    def is_flooding(self, now_ns: int) -> bool:
        """Count any message; return whether the key keeps sending regardless of refusals."""
        return self._messages.take(now_ns) > 0 or not self._refusals.has(now_ns, 1)

    def refusal(self, caller: Caller, now_ns: int) -> RetryableError | None:
        """Return a refusal, and count it, if the rate limit has no room for one request.

        The error object is shared, so do not raise it.
        """
        if self._requests.has(now_ns, _REQUEST_COST):
            return None
        self._refusals.take(now_ns)
        self._overloaded = self._overloaded or self._overloaded_error(caller)
        return self._overloaded

    def charge(self, caller: Caller, now_ns: int, request: Message | None = None) -> None:
        """Count a request to the manager, or raise OVERLOADED."""
        is_lookup = isinstance(request, request_pb2.SymbolQuery) and request.ticker and not request.refresh
        if self._requests.take(now_ns, 1 if is_lookup else _REQUEST_COST):
            self._refusals.take(now_ns)
            raise self._overloaded_error(caller)

    def _overloaded_error(self, caller: Caller) -> RetryableError:
        text = str(caller.over_limit_error("requests_per_second", "slow down"))
        interval_ms = -(-1_000 // self.limits.requests_per_second)
        return RetryableError(text, code=ErrorCode.OVERLOADED, retry_after_ms=interval_ms)


def authorize_request(caller: Caller, message: Message) -> None:
    """Raise unless the caller may send a validated request. A listing is narrowed to the caller's own."""
    match message:
        case request_pb2.SubmitHistoricalRequest():
            caller.require(Role.SUBMIT)
            caller.require_ticker(message.ticker)
            for private_id in filter(None, (message.request_id, message.client_id)):
                caller.require_own_id(private_id)
        case request_pb2.RequestStatusQuery():
            caller.require_own_id(message.request_id)
        case request_pb2.ReplayRequest():
            _authorize_replay(caller, message.topic)
        case request_pb2.StatsQuery():
            caller.require(Role.READ)
            _require_market_topic(caller, f"{message.exchange}|ticker24h")
        case request_pb2.SymbolQuery():
            if message.refresh:
                caller.require(Role.SUBMIT)
        case trigger_pb2.CEPTriggerRequest():
            _authorize_trigger(caller, message)
        case recording_pb2.RecordingRequest():
            _authorize_recording(caller, message)
        case fetch_pb2.FetchRequest():
            _narrow_to_own_fetches(caller, message)
        case _:
            caller.require(Role.ADMIN)


def authorize_subscription(caller: Caller, subscription: bytes) -> str:
    """Raise unless the caller may subscribe; return the ticker that this keeps live, if any."""
    if subscription in (HEARTBEAT, METADATA_UPDATE) or subscription.startswith(b"PROBE:"):
        return ""
    topic = without_broadcast_prefix(subscription).decode(errors="replace")
    prefix, _, private_id = topic.partition(":")
    if prefix in ("RESPONSE", "HISTORY_READY", "CEP"):
        if prefix == "CEP":
            caller.require(Role.TRIGGERS)
        caller.require_own_id(private_id)
        return ""
    caller.require(Role.SUBSCRIBE)
    _require_market_topic(caller, topic)
    return "" if topic.endswith("|ticker24h") else topic.partition("|")[0]


def _require_market_topic(caller: Caller, topic: str) -> None:
    if caller.has_all_tickers:
        return
    name, bar, kind = topic.partition("|")
    try:
        # Without the "|", the topic is a prefix that may match other tickers.
        is_allowed = (
            caller.may_use_exchange(name) if kind == "ticker24h" else bar and caller.may_use(str(parse_ticker(name)))
        )
    except PeerError:
        is_allowed = False
    if not is_allowed:
        raise caller.outside_ticker_list_error(topic)


def _authorize_replay(caller: Caller, topic: str) -> None:
    if topic.startswith("CEP:"):
        authorize_subscription(caller, topic.encode())
        return
    # The role SUBSCRIBE is enough, because subscribers use replay requests to recover messages that they missed.
    if Role.SUBSCRIBE not in caller.user.roles:
        caller.require(Role.READ)
    _require_market_topic(caller, topic)


def _narrow_to_own_fetches(caller: Caller, message: fetch_pb2.FetchRequest) -> None:
    # The web server's key acts for the user whom it names.
    if not caller.has_any((Role.ADMIN, Role.PROXY)):
        message.owner_mark = caller.user.mark


def _authorize_recording(caller: Caller, message: recording_pb2.RecordingRequest) -> None:
    entry = message.recording
    is_adding = message.action == message.ADD
    manages_all = caller.has_any((Role.ADMIN, Role.PROXY))
    entry.owner_mark = caller.user.mark if is_adding or not manages_all else ""
    if not is_adding:
        return
    if not (entry.notify_user and (Role.PROXY in caller.user.roles or caller.may_notify(entry.notify_user))):
        entry.notify_user = caller.name
    for wanted in [entry, message.of_asset] if message.HasField("of_asset") else [entry]:
        if live_kinds(wanted) or not has_fetched_series(wanted):
            caller.require(Role.SUBSCRIBE)
        if has_fetched_series(wanted) or wanted.since or wanted.starts:
            caller.require(Role.SUBMIT)
    # A wildcard pattern needs no check here: the manager narrows it to the user's allowed tickers.
    if "*" not in entry.name:
        caller.require_ticker(str(parse_ticker(entry.name)))


def _authorize_trigger(caller: Caller, message: trigger_pb2.CEPTriggerRequest) -> None:
    caller.require(Role.TRIGGERS)
    manages_all = caller.has_any((Role.ADMIN, Role.PROXY))
    message.owner_mark = caller.user.mark if message.action == message.LIST and not manages_all else ""
    if message.action == message.LIST or (message.action == message.CANCEL and manages_all):
        return
    caller.require_own_id(message.trigger_id)
    may_notify = Role.PROXY in caller.user.roles or caller.may_notify(message.notify_user)
    if message.notify_user not in ("", caller.name) and not may_notify:
        raise AccessError(f"a trigger of {caller.name} may not notify {message.notify_user[:128]!r}")
    if message.client_id:
        caller.require_own_id(message.client_id)
    if message.action == message.REGISTER and not caller.has_all_tickers:
        for ticker in check_registration(message).tickers:
            caller.require_ticker(ticker)
