"""The server of an exchange's sockets: handshakes, reading, and frames written in one go."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import WSMsgType, web

from ingestors.simulation.market_feed import SocketSession
from ingestors.simulation.serving.http_server import Clock, html_answer
from ingestors.simulation.serving.request_log import RequestLog, SeenRequest
from ingestors.simulation.serving.socket_frames import BINARY, PING, PONG, TEXT, frame
from ingestors.simulation.serving.socket_hub import SocketHub
from ingestors.simulation.socket_faults import SocketFaultKind
from ingestors.simulation.socket_values import ABRUPT, Binary, CloseSession, Moment, Ping, ToSend

__all__ = ["ExchangeSocketServer", "MakeSession"]

MakeSession = Callable[[web.Request], SocketSession | web.Response]
"""Returns the session of a handshake, or the answer that refuses it."""

_MESSAGE_BYTES_MAX = 256 * 1024
_CLOSE_SECONDS = 1


class ExchangeSocketServer:
    """Serves one exchange's sockets.

    Args:
        make_session: called for each handshake.
        clock: the exchange's time.
        requests: records each handshake, under the path without its last part.
    """

    def __init__(
        self,
        hub: SocketHub,
        make_session: MakeSession,
        *,
        clock: Clock,
        wall_clock: Clock,
        requests: RequestLog,
    ) -> None:
        self._hub = hub
        self._make_session = make_session
        self._clock = clock
        self._wall_clock = wall_clock
        self._requests = requests
        self._clients: set[_OpenConnection] = set()

    @property
    def hub(self) -> SocketHub:
        """The exchange's hub."""
        return self._hub

    def handler(self, path: str) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        """Return the handler of a path, which is also its name in the request log."""

        async def serve(request: web.Request) -> web.StreamResponse:
            if self._hub.faults.take(SocketFaultKind.DROP_HANDSHAKE, self._hub.name) and request.transport is not None:
                request.transport.close()
                return web.Response(status=500)
            refusal = self._handshake_refusal(request)
            session = refusal or self._make_session(request)
            status = session.status if isinstance(session, web.Response) else 101
            kinds = () if refusal is None else (SocketFaultKind.REFUSE.value,)
            self._requests.add(path, SeenRequest(dict(request.query), status, kinds))
            return session if isinstance(session, web.Response) else await self._run(request, session)

        return serve

    async def stop(self) -> None:
        """Close every connection with 1001."""
        for client in list(self._clients):
            client.send([CloseSession(1001, "going away")])
        await asyncio.gather(*(client.ended() for client in list(self._clients)))

    def moment(self) -> Moment:
        """Return the current exchange time and wall time."""
        return Moment(self._clock(), self._wall_clock())

    def _handshake_refusal(self, request: web.Request) -> web.Response | None:
        fault = self._hub.faults.take(SocketFaultKind.REFUSE, self._hub.name)
        if fault is None:
            if self._hub.admits(request.remote or "", wall_ns=self._wall_clock()):
                return None
            return html_answer(429, {})
        headers = {"Retry-After": str(fault.retry_after_seconds)} if fault.retry_after_seconds else {}
        if fault.is_json:
            return web.json_response({"message": "refused"}, status=fault.status, headers=headers)
        return html_answer(fault.status, headers)

    async def _run(self, request: web.Request, session: SocketSession) -> web.StreamResponse:
        socket = web.WebSocketResponse(
            autoping=False, compress=False, max_msg_size=_MESSAGE_BYTES_MAX, timeout=_CLOSE_SECONDS
        )
        await socket.prepare(request)
        if request.transport is None:
            return socket
        client = _OpenConnection(session, socket, request.transport)
        self._clients.add(client)
        try:
            self._hub.add(client, self.moment())
            async for message in socket:
                self._on_frame(client, message.type, message.data)
        finally:
            self._hub.remove(client)
            self._clients.discard(client)
        return socket

    def _on_frame(self, client: _OpenConnection, kind: WSMsgType, data: str | bytes) -> None:
        if client.is_closing:
            return
        payload = data.encode() if isinstance(data, str) else data
        if kind in (WSMsgType.TEXT, WSMsgType.BINARY):
            items = self._hub.answer(client, payload, self.moment())
        elif kind == WSMsgType.PING:
            self._pong(client, payload)
            items = self._hub.answer_ping(client, self.moment())
        elif kind == WSMsgType.PONG:
            items = client.session.ponged(payload, self.moment())
        else:
            items = ()
        self._hub.say(client, list(items))

    def _pong(self, client: _OpenConnection, payload: bytes) -> None:
        faults = self._hub.faults
        name = self._hub.name
        if faults.take(SocketFaultKind.NO_PONG, name) is not None:
            return
        slow = faults.take(SocketFaultKind.SLOW_PONG, name)
        if slow is None:
            client.write(frame(PONG, payload))
        else:
            asyncio.get_running_loop().call_later(slow.delay_ms / 1_000, client.write, frame(PONG, payload))


class _OpenConnection:
    """One connection. It writes whole frames directly to the transport, so they never split the library's own."""

    def __init__(self, session: SocketSession, socket: web.WebSocketResponse, transport: asyncio.Transport) -> None:
        self.session = session
        self.is_closing = False
        self._socket = socket
        self._transport = transport
        self._closing: asyncio.Task[bool] | None = None

    @property
    def unsent_bytes(self) -> int:
        """How many bytes the client has not read yet."""
        return self._transport.get_write_buffer_size()

    def send(self, items: list[ToSend]) -> None:
        """Write everything up to a close in one go."""
        frames: list[bytes] = []
        end: CloseSession | None = None
        for item in items:
            if isinstance(item, bytes):
                frames.append(frame(BINARY if isinstance(item, Binary) else TEXT, item))
            elif isinstance(item, Ping):
                frames.append(frame(PING, item.payload))
            else:
                end = item
                break
        if frames:
            self.write(b"".join(frames))
        if end is not None:
            self._close_connection(end)

    def write(self, data: bytes) -> None:
        """Write whole frames, unless the connection is closing."""
        if not self.is_closing and not self._transport.is_closing():
            self._transport.write(data)

    async def ended(self) -> None:
        """Wait for the end of a closing connection."""
        if self._closing is not None:
            await asyncio.wait([self._closing])

    def _close_connection(self, close: CloseSession) -> None:
        if self.is_closing:
            return
        self.is_closing = True
        if close.code == ABRUPT:
            self._transport.abort()
        else:
            self._closing = asyncio.ensure_future(self._socket.close(code=close.code, message=close.reason.encode()))
