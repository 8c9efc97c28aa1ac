"""Checks every request before it is routed: peer, ``Host``, ``Origin``, login, size and concurrency."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from ipaddress import ip_address

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from relay.access.policy import RequestRate
from relay.access.table import LOCAL
from relay.errors import RetryableError
from relay.observability.hosts import host_name, is_loopback
from relay_client.common.acting import ACTING_MARK, ACTING_USER
from relay_client.web.logins import Logins, bearer_token
from relay_client.web.problems import ApiError
from relay_client.web.rights import CALLER
from relay_client.web.settings import WebSettings

__all__ = ["BODY_BYTES_MAX", "REQUEST_SECONDS", "Guard"]

BODY_BYTES_MAX = 4_096
REQUEST_SECONDS = 10
_STALLED_SECONDS = 60
# Inline styles are allowed, because the chart library injects a style element for its attribution logo.
_POLICY = b"default-src 'self'; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'; base-uri 'none'"
_HEADERS = [
    (b"content-security-policy", _POLICY),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"same-origin"),
    (b"cache-control", b"private, no-cache"),
]
_LIST_PARAMETERS = {
    **dict.fromkeys(("history", "ticks", "records", "quotes", "book-samples", "book-updates"), "ticker"),
    **dict.fromkeys(("inventory", "verdicts"), "tickers"),
    **dict.fromkeys(("recordings", "fetches"), "name"),
}
"""By route, the parameter that names markets and may be repeated."""


class Guard:
    """ASGI middleware for HTTP and WebSocket requests."""

    def __init__(self, app: ASGIApp, settings: WebSettings, logins: Logins) -> None:
        self._app = app
        self._settings = settings
        self._logins = logins
        self._hosts = {host_name(host) for host in ("localhost", settings.address, *settings.hosts)} - {""}
        self._running: Counter[str] = Counter()
        self._rates: dict[str, RequestRate] = {}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            return await self._app(scope, receive, send)
        is_socket = scope["type"] == "websocket"
        key = "sockets" if is_socket else scope["path"]
        try:
            self._check(HTTPConnection(scope))
            if not is_socket:
                _refuse_repeated_parameters(HTTPConnection(scope))
                receive = await _with_bounded_body(receive)
            limit = "sockets_max" if is_socket else "requests_max"
            if scope["path"].startswith("/api/") and self._running[key] >= getattr(self._settings, limit):
                raise ApiError(429, "OVERLOADED", f"{self._running[key]} are in progress; retry, or raise {limit}")
        except ApiError as error:
            self._logins.audit("refused", HTTPConnection(scope), detail=str(error))
            return await error.response()(scope, receive, send)

        async def send_with_security_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *_HEADERS]
            # Without a timeout, a client that stops reading would count against requests_max and hold its rows forever.
            async with asyncio.timeout(_STALLED_SECONDS):
                await send(message)

        self._running[key] += 1
        try:
            return await self._app(scope, receive, send if is_socket else send_with_security_headers)
        finally:
            self._running -= Counter([key])

    def _check(self, request: HTTPConnection) -> None:
        path = request.scope["path"]
        headers = request.headers
        proxies = self._settings.behind_proxy
        if path == "/health":
            return
        if proxies and (request.client is None or ip_address(request.client.host) not in proxies):
            raise ApiError(403, "DENIED", "expected a request through a proxy of the setting behind_proxy")
        authority = headers.get("host", "").lower()
        if (host := host_name(authority)) not in self._hosts and not is_loopback(host):
            raise ApiError(403, "DENIED", f"unknown host {host!r}; add it to the setting hosts", "Host")
        if not path.startswith("/api/"):
            return
        own = f"{'https' if self._settings.is_https else 'http'}://{authority}"
        # Check Sec-Fetch-Site too: browsers send no Origin for an image or a link, and even a GET can start a fetch
        # from an exchange.
        origin = headers.get("origin", own)
        is_own = origin == own and headers.get("sec-fetch-site", "none") in ("none", "same-origin")
        # A site in cors_origins may use a bearer token, but never the visitor's cookie.
        is_listed = origin in self._settings.cors_origins and (
            path == "/api/login" or bearer_token(request) is not None
        )
        if not (is_own or is_listed):
            raise ApiError(403, "DENIED", f"expected a request from {own}, got one from another site", "Origin")
        if path not in ("/api/session", "/api/login"):
            self._authenticate(request)

    def _authenticate(self, request: HTTPConnection) -> None:
        if (caller := self._logins.caller(request)) is None:
            raise ApiError(401, "DENIED", "log in, or send the header Authorization: Bearer TOKEN", "Authorization")
        CALLER.set(caller)
        if caller is LOCAL:
            return
        ACTING_MARK.set(caller.user.mark)
        ACTING_USER.set(caller.name)
        if caller.name not in self._rates or self._rates[caller.name].limits != caller.user.limits:
            self._rates[caller.name] = RequestRate(caller.user.limits)
        try:
            self._rates[caller.name].charge(caller, time.monotonic_ns())
        except RetryableError as error:
            raise ApiError(429, error.code, str(error)) from error


def _refuse_repeated_parameters(request: HTTPConnection) -> None:
    """Refuse a repeated query parameter, of which FastAPI would silently keep the last value."""
    path = request.scope["path"]
    for name, count in Counter(name for name, _ in request.query_params.multi_items()).items():
        if count > 1 and path.startswith("/api/") and _LIST_PARAMETERS.get(path.removeprefix("/api/")) != name:
            text = f"expected {name[:80]} once, got it {count} times; send one request for each value"
            raise ApiError(400, "INVALID_REQUEST", text, name[:80])


async def _with_bounded_body(receive: Receive) -> Receive:
    """Read the whole body, and return a ``receive`` that yields it again."""
    body = b""
    has_more = True
    try:
        async with asyncio.timeout(REQUEST_SECONDS):
            while has_more:
                message = await receive()
                body = body + message.get("body", b"")
                has_more = message.get("more_body", False)
                if len(body) > BODY_BYTES_MAX:
                    raise ApiError(413, "INVALID_REQUEST", f"expected at most {BODY_BYTES_MAX} bytes", "body")
    except TimeoutError:
        raise ApiError(408, "TIMEOUT", f"expected the body within {REQUEST_SECONDS} s", "body") from None
    first: list[Message] = [{"type": "http.request", "body": body}]

    async def replay() -> Message:
        return first.pop() if first else await receive()

    return replay
