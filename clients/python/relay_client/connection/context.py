"""The state that a client's calls share: settings, session and tables."""

from __future__ import annotations

import time
import uuid
import weakref
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, get_args

from google.protobuf.message import Message

from relay.config import load_settings
from relay.errors import PeerError, RelayError, RetryableError, SettingsError
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay.tables.time_limits import time_left_s
from relay_client.common.arguments import check_choice, seconds, text, whole
from relay_client.common.flow import Flow, call, result_of
from relay_client.common.lake import Lake, import_table_reader
from relay_client.common.settings import ClientSettings, Encoding, Idle, Transport
from relay_client.connection.session import GatewaySession, PendingResult
from relay_client.values.relay_info import RelayInfo

if TYPE_CHECKING:
    from relay.model.ranges import Range
    from relay.protocol.v1.market_pb2 import Market
    from relay_client.common.lake import Tables

__all__ = ["ClientContext", "Deadline", "open_context", "unexpected_reply_error", "wait_for_reply"]

T = TypeVar("T")


class ClientContext:
    """The settings, gateway session, table readers and caches of one client, blocking or asyncio."""

    def __init__(self, settings: ClientSettings) -> None:
        self.settings = settings
        self.session = GatewaySession(settings)
        self.lake = Lake(settings)
        self.event_sessions: weakref.WeakSet[Any] = weakref.WeakSet()
        self.differing: dict[str, tuple[float, dict[str, list[Range]], str]] = {}
        """A cache by ticker: its expiry time, and for each data kind the ranges whose verdict is ``differs``."""
        self.listings: dict[str, tuple[float, Sequence[Market]]] = {}
        """A cache by ticker: its expiry time, and the history of the market's listing."""
        self.trigger_streams: dict[str, Any] = {}
        """By trigger id, the stream that buffers events from its registration until the user asks for them."""

    def close(self) -> None:
        """Stop the thread, close sockets and catalogs."""
        for session in list(self.event_sessions):
            session.close()
        self.session.close()
        self.lake.close()

    def read(self, function: Callable[[Tables], T], *, timeout_s: float | None) -> Flow[T]:
        """Find the tables, and return what a function reads from them, within the time limit of the running call."""
        reply = yield from self.fetch_probe_reply(timeout_s=timeout_s)

        def read() -> T:
            with self.lake.reader(reply) as tables:
                return function(tables)

        return (yield from call(read))

    def probe(self, *, timeout_s: float | None) -> Flow[RelayInfo]:
        """Ask the relay about itself."""
        answer = yield from wait_for_reply(
            self.ask(request_pb2.Probe(nonce=str(uuid.uuid4())), timeout_s), self.session
        )
        if not isinstance(answer, request_pb2.ProbeReply):
            raise unexpected_reply_error(answer)
        return RelayInfo.of(answer)

    def fetch_probe_reply(self, *, timeout_s: float | None) -> Flow[request_pb2.ProbeReply]:
        """Return the gateway's probe reply, which has the location of the tables."""
        wait_s = seconds("timeout", timeout_s, self.settings.request_timeout_seconds)
        reply: request_pb2.ProbeReply = yield from wait_for_reply(self.session.locate(timeout_s=wait_s), self.session)
        yield from call(lambda: import_table_reader(reply, self.settings))
        return reply

    def ask(self, message: Message, timeout_s: float | None) -> PendingResult[Message]:
        wait_s = seconds("timeout", timeout_s, self.settings.request_timeout_seconds)
        return self.session.ask(message, timeout_s=min(wait_s, time_left_s()))


class Deadline:
    """A deadline for a whole call, or for a part of it. It never outlasts the call's time limit."""

    def __init__(self, timeout_s: float) -> None:
        self._began = time.monotonic()
        self._timeout_s = timeout_s

    def reset(self, left_s: float) -> None:
        self._began = time.monotonic() + left_s - self._timeout_s

    def remaining_s(self) -> float:
        return max(0.0, min(self._began + self._timeout_s - time.monotonic(), time_left_s()))

    def check(self, what: str) -> None:
        """Raise if the deadline has passed; ``what`` names the step that used up the time."""
        if not self.remaining_s():
            raise RetryableError(
                f"{what}, and the {self._timeout_s:g} s of this call are over; allow more time",
                code=ErrorCode.TIMEOUT,
            )

    def elapsed_s(self) -> int:
        return int(time.monotonic() - self._began)


def wait_for_reply(pending: PendingResult[Any], session: GatewaySession) -> Flow[Any]:
    """Wait for one answer, and drop the request if the caller stops waiting."""
    try:
        return (yield from result_of(pending.future))
    finally:
        session.forget(pending)


def unexpected_reply_error(answer: Message) -> RelayError:
    return PeerError(f"the relay answered with a {type(answer).__name__}; is it of another version? Upgrade the older")


def open_context(
    host: str | None,
    request_port: int | None,
    subscribe_port: int | None,
    *,
    transport: Transport | None,
    idle: Idle | None,
    encoding: Encoding | None,
    settings: ClientSettings | None,
    config_file: Path | None,
    key: Path | str | None = None,
) -> ClientContext:
    """Return a new client's context. Arguments override ``settings``, or the environment and the file."""
    given: dict[str, object] = {} if host is None else {"host": text("host", host)}
    if key is not None:
        given["key"] = key if isinstance(key, Path) else Path(text("key", key))
    for name, port in (("request_port", request_port), ("subscribe_port", subscribe_port)):
        if port is not None:
            given[name] = whole(name, port, low=1, high=65_535)
    options = ("transport", transport, Transport), ("idle", idle, Idle), ("encoding", encoding, Encoding)
    for name, value, choices in options:
        if value is not None:
            check_choice(name, value, get_args(choices))
            given[name] = value
    if settings is not None and not isinstance(settings, ClientSettings):
        raise SettingsError(f"expected settings as ClientSettings, got {type(settings).__name__}")
    if config_file is not None:
        try:
            config_file = Path(config_file)
        except TypeError as error:
            raise SettingsError(f"expected config_file as a path, got {type(config_file).__name__}") from error
    if settings is None:
        return ClientContext(load_settings(ClientSettings, overrides=given, config_file=config_file))
    if config_file is not None:
        raise SettingsError("expected either settings or config_file, got both; leave one out")
    return ClientContext(settings.model_copy(update=given))
