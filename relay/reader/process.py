"""The reader's socket, loop and scan threads."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from math import inf

import structlog

from relay.access.redaction import redact
from relay.access.table import CLIENT_ROLES, Caller
from relay.errors import RelayError
from relay.observability import StatusServer, is_orphaned, new_counters
from relay.observability.footprint import keep_pandas_out, release_freed_memory
from relay.protocol.envelope import EnvelopeLimits, decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.reader.policy import ReadPolicy
from relay.reader.reads import Read, ReadQueue, check_read
from relay.reader.settings import ReaderSettings
from relay.tables.errors import reply_code, unreadable_file
from relay.transport import Poller, SocketKind, SocketLimits, Waker, new_context
from relay.transport.authenticator import Authenticator, PortRules, ReceivedMessage
from relay.transport.bulk import send_bulk

__all__ = ["ReaderServer", "run_reader"]

_log = structlog.get_logger(__name__)
_LIMITS = EnvelopeLimits(frames_max=3)
_RULES = PortRules("reader", CLIENT_ROLES)
"""The port admits every client role, so that a client without the role `read` gets a reply that says so."""
_IDLE_S = 2.0
"""Freed memory returns to the system after this idle time. Sooner, the next page would allocate it again."""
_Page = tuple[ReadPart, list[memoryview]]


class ReaderServer:
    """Binds when it is created, and serves in the thread that calls :meth:`run`.

    Args:
        before_scans: called by each thread before its first scan.
    """

    def __init__(self, settings: ReaderSettings, before_scans: Callable[[], None] | None = None) -> None:
        self._settings = settings
        self._where = settings.tables()
        self.stopping = threading.Event()
        self._queue = ReadQueue(settings.buffer_bytes_max)
        self._policy = ReadPolicy()
        self._scans: dict[Future[_Page], Read] = {}
        with ExitStack() as opened:
            self.counters, shared = new_counters("reader", shared_memory=settings.shared_memory)
            if shared is not None:
                opened.callback(shared.close)
            context = new_context(key=settings.own_key())
            opened.callback(context.term)
            self._authenticator = Authenticator(context, settings.open_keys(), trusted_network=settings.trusted_network)
            limits = SocketLimits(64, 64, 2 * _LIMITS.message_bytes_max)
            self._socket = opened.enter_context(
                self._authenticator.bind(SocketKind.ROUTER, settings.endpoint, _RULES, limits=limits)
            )
            self._waker = opened.enter_context(closing(Waker()))
            self._pool = opened.enter_context(ThreadPoolExecutor(settings.scans_max, "scan", before_scans))
            self.close = opened.pop_all().close

    def run(self, parent_pid: int | None = None) -> None:
        poller = Poller([self._socket, self._waker.fileno()])
        busy_s = inf
        while not self.stopping.is_set() and not is_orphaned(parent_pid):
            poller.wait(200)
            self._waker.drain()
            for _ in range(256):
                if (received := self._authenticator.receive(self._socket)) is None:
                    break
                self._on_message(received)
            self._advance_reads()
            if self._scans or len(self._queue):
                busy_s = time.monotonic()
            elif time.monotonic() - busy_s >= _IDLE_S:
                busy_s = inf
                release_freed_memory()

    def status(self) -> dict[str, object]:
        return {"ready": True, "part": "reader", **self._authenticator.status()}

    def _on_message(self, received: ReceivedMessage) -> None:
        if (caller := received.caller) is None:
            return
        peer = received.frames[0]
        message = None
        now_ns = time.monotonic_ns()
        try:
            match message := decode(received.frames, Channel.READER_REQUEST, limits=_LIMITS).message:
                case ReadRequest():
                    check_read(message)
                    self._policy.check(caller, message, time.time_ns())
                    self._queue.add(Read(peer, caller.name, message, now_ns, caller.user.limits.reads))
                    self.counters.add("reader.reads")
                case ReadMore(read_id=read_id):
                    if self._queue.grant_credit(peer, caller.name, message, now_ns).header is None:
                        send_bulk(self._socket, [peer, b"", *encode(ReadPart(read_id=read_id))])
        except RelayError as error:
            self._authenticator.refused(self._socket, received, error)
            self._refuse(peer, getattr(message, "read_id", 0), error)

    def _advance_reads(self) -> None:
        for scan in [scan for scan in self._scans if scan.done()]:
            read = self._scans.pop(scan)
            try:
                self._queue.finish(read, *scan.result(), time.monotonic_ns())
            except Exception as error:  # noqa: BLE001 - one failed scan must not end the other clients' reads
                self._queue.drop(read)
                self._refuse(read.peer, read.request.read_id, self._client_facing_error(error))
        for read, header, data in self._queue.sendable_parts(time.monotonic_ns()):
            if send_bulk(self._socket, [read.peer, data, *encode(header)]):
                self.counters.add("reader.bytes_sent", len(data))
                self._policy.sent[read.user] += len(data)
            else:
                self._queue.drop(read)
        while len(self._scans) < self._settings.scans_max and (due := self._queue.start_next()):
            self._start_scan(due)
        self.counters.set("reader.reads_open", len(self._queue))

    def _client_facing_error(self, error: Exception) -> RelayError:
        """Log an error and return the reply for it. With keys, hide the cause: it may name the storage's accounts."""
        text = "the reader could not read the tables; its log has the cause"
        if not isinstance(error, RelayError):
            _log.error("scan_failed", exc_info=error)
            return RelayError(text)
        _log.error("scan_failed", error_code=error.code, error=str(error))
        if (location := unreadable_file(error)) is not None:
            text = f"the data file {location.rpartition('/')[2]} is damaged or gone; the reader's log says more"
        return RelayError(text if self._authenticator.has_keys else redact(str(error)), code=reply_code(error))

    def _start_scan(self, read: Read) -> None:
        try:
            # The reads ahead of this one may have used up the quota.
            if user := self._authenticator.table.users.get(read.user):
                self._policy.check(Caller(read.user, user), read.request, time.time_ns())
        except RelayError as error:
            self._authenticator.refused_later(self._socket, read.user, error)
            self._queue.drop(read)
            self._refuse(read.peer, read.request.read_id, error)
            return
        scan = self._pool.submit(self._scan, read.request)
        self._scans[scan] = read
        scan.add_done_callback(lambda _: self._waker.wake())

    def _scan(self, request: ReadRequest) -> _Page:
        # Imported on first use: a reader that nobody asks stays small and does not slow the platform's start.
        from relay.reader.scans import scan

        return scan(self._where, request, self._settings.page_rows)

    def _refuse(self, peer: bytes, read_id: int, error: RelayError) -> None:
        self.counters.add(f"reader.refused.{error.code.lower()}")
        refusal = ReadPart(read_id=read_id, error_code=error.code, error_message=str(error))
        send_bulk(self._socket, [peer, b"", *encode(refusal)])


def run_reader(settings: ReaderSettings, *, parent_pid: int | None = None) -> None:
    """Serve until SIGTERM, SIGINT or the parent's end."""
    with closing(ReaderServer(settings, keep_pandas_out)) as server:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: server.stopping.set())
        status = StatusServer(
            address=settings.status_address,
            hosts=settings.status_hosts,
            keys=settings.open_keys(),
            port=settings.status_port,
            counters=server.counters,
            status=server.status,
        )
        _log.info("reader_started", endpoint=settings.endpoint)
        with closing(status):
            server.run(parent_pid)
