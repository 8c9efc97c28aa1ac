"""Serves the HTTP API, and Kafka's frames over WebSocket."""

from __future__ import annotations

import asyncio
import math
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, cast

from aiohttp import WSMsgType, web
from aiohttp.typedefs import Handler
from pydantic import BaseModel, ValidationError

from relay.logserver.settings import EventLogSettings
from relay.logserver.transports.http_api import ENDPOINTS
from relay.logserver.transports.listener import STALL_S, Listener
from relay.logserver.transports.upstream import RefusedError, Upstream, client_error_code
from relay.observability.hosts import host_name
from relay_accel import AccelError
from relay_accel.log import RemoteLog
from relay_accel.log.remote.streams import WEBSOCKET_BYTES_MAX

__all__ = ["WebServer"]

_BODY_BYTES_MAX = 2 << 20
_STATUS = {
    "INVALID_ARGUMENT": 400,
    "LOGIN_FAILED": 401,
    "ACCESS_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "GROUP_IN_USE": 409,
    "NOT_ASSIGNED": 409,
    "TOO_LARGE": 413,
    "OFFSET_OUT_OF_RANGE": 416,
    "OVERLOADED": 429,
}
_CORS = {
    "Access-Control-Allow-Methods": "GET, POST, PUT, DELETE",
    "Access-Control-Allow-Headers": "Authorization, Content-Type",
}


class WebServer:
    """Serves either the HTTP API or Kafka over WebSocket on one port."""

    def __init__(
        self, settings: EventLogSettings, upstream: Upstream, listener: Listener, *, is_websocket: bool
    ) -> None:
        self._settings = settings
        self._upstream = upstream
        self._listener = listener
        self._slots = asyncio.Semaphore(settings.transport_connections_max)
        self._app = web.Application(middlewares=[self._guard], client_max_size=_BODY_BYTES_MAX)
        if is_websocket:
            self._app.router.add_get("/kafka", self._websocket)
        else:
            for method, path, model, endpoint in ENDPOINTS:
                self._app.router.add_route(method, path, partial(self._call, model, endpoint))

    async def serve(self) -> None:
        """Serve until cancelled."""
        runner = web.AppRunner(self._app, access_log=None, auto_decompress=False, keepalive_timeout=STALL_S / 2)
        await runner.setup()
        await self._listener.serve(cast("web.Server", runner.server))

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        origin = request.headers.get("Origin")
        headers = {"Cache-Control": "no-store"}
        try:
            if host_name(request.headers.get("Host", "")) not in self._settings.server_names:
                raise RefusedError("ACCESS_DENIED", "unknown Host; add the name to the setting transport_names")
            if origin is not None:
                if origin not in self._settings.transport_origins:
                    raise RefusedError("ACCESS_DENIED", "unknown Origin; add it to the setting transport_origins")
                headers |= {"Access-Control-Allow-Origin": origin, **_CORS}
            # Limit requests separately from connections, because a request keeps running after its client disconnects.
            if self._slots.locked():
                raise RefusedError("OVERLOADED", "too many requests are running; try again")
            async with self._slots:
                response = web.Response(status=204) if request.method == "OPTIONS" else await handler(request)
        except web.HTTPException as error:
            code = {404: "NOT_FOUND", 413: "TOO_LARGE"}.get(error.status, "INVALID_ARGUMENT")
            response = web.json_response({"code": code, "message": error.text}, status=error.status)
        except (AccelError, OSError) as error:
            code = client_error_code(error)
            text = "; ".join([str(error), *getattr(error, "__notes__", ())])
            response = web.json_response({"code": code, "message": text}, status=_STATUS.get(code, 503))
            if code == "LOGIN_FAILED":
                headers["WWW-Authenticate"] = "Bearer"
        response.headers.update(headers)
        return response

    async def _call(
        self, model: type[BaseModel], endpoint: Callable[[RemoteLog, str, Any], object], request: web.Request
    ) -> web.Response:
        log = await self._upstream.log_in(
            request.remote or "", **_parse_authorization(request.headers.get("Authorization", ""))
        )
        allow = self._listener.timer(request.transport)
        allow(STALL_S)
        try:
            if request.method in ("GET", "DELETE"):
                given = model.model_validate(dict(request.query))
            elif request.content_type != "application/json" or request.query:
                raise RefusedError("INVALID_ARGUMENT", "expected Content-Type: application/json, and no query")
            else:
                given = model.model_validate_json(await request.read())
        except ValidationError as error:
            first = error.errors()[0]
            place = ".".join(map(str, first["loc"]))[:200] or "body"
            raise RefusedError("INVALID_ARGUMENT", f"{place}: {first['msg']}") from error
        answer = await asyncio.to_thread(endpoint, log, request.match_info.get("name", ""), given)
        allow(STALL_S)
        return web.Response(status=204) if answer is None else web.json_response(answer)

    async def _websocket(self, request: web.Request) -> web.StreamResponse:
        websocket = web.WebSocketResponse(max_msg_size=WEBSOCKET_BYTES_MAX + 1, compress=False)
        await websocket.prepare(request)
        reader, writer = await asyncio.open_connection("127.0.0.1", self._upstream.port)
        allow = self._listener.timer(request.transport)
        # From here on the Kafka server's timeouts apply.
        allow(math.inf)
        responding = asyncio.create_task(_forward_responses(reader, websocket))
        responding.add_done_callback(lambda _: allow(0))
        try:
            with suppress(OSError):
                while (message := await websocket.receive()).type is WSMsgType.BINARY:
                    writer.write(message.data)
                    await writer.drain()
        finally:
            responding.cancel()
            writer.close()
        return websocket


async def _forward_responses(reader: asyncio.StreamReader, websocket: web.WebSocketResponse) -> None:
    """Send each response as one message, or as several if it is large."""
    with suppress(OSError, EOFError):
        while head := await reader.readexactly(4):
            left = int.from_bytes(head)
            while left:
                part = await reader.readexactly(min(left, WEBSOCKET_BYTES_MAX - len(head)))
                await asyncio.wait_for(websocket.send_bytes(head + part), STALL_S)
                head = b""
                left = left - len(part)
    with suppress(OSError):
        await asyncio.wait_for(websocket.close(), STALL_S)


def _parse_authorization(authorization: str) -> dict[str, str]:
    scheme, _, secret = authorization.partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            user, password = b64decode(secret).decode().split(":", 1)
            return {"user": user, "password": password}
    return {"token": secret.strip()} if scheme.lower() == "bearer" else {}
