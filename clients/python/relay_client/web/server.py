"""Runs the application on uvicorn."""

from __future__ import annotations

import asyncio
import signal
import socket
from pathlib import Path

import structlog
import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol

from relay.errors import SettingsError
from relay.observability.orphan import watch_parent
from relay.transport.ports import port_holder
from relay_client.async_client import AsyncClient
from relay_client.web.app import create_app
from relay_client.web.guard import BODY_BYTES_MAX, REQUEST_SECONDS
from relay_client.web.settings import WebSettings

__all__ = ["serve"]

_HTTP_CONNECTIONS_MAX = 400


class _TimedProtocol(H11Protocol):
    """Closes a connection that does not finish its request headers; uvicorn would wait for ever."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._start_request_timeout()

    def on_response_complete(self) -> None:
        self._start_request_timeout()
        super().on_response_complete()

    def _start_request_timeout(self) -> None:
        previous = self.cycle

        def expire() -> None:
            # A connection that was upgraded to a WebSocket is no longer in self.connections, and stays open.
            if self.cycle is previous and self in self.connections:
                self.transport.close()

        self.loop.call_later(REQUEST_SECONDS, expire)


def serve(settings: WebSettings, *, config_file: Path | None, parent_pid: int | None) -> None:
    """Serve until SIGTERM or Ctrl-C."""
    config = uvicorn.Config(
        create_app(AsyncClient(config_file=config_file, key=settings.own_key_path()), settings),
        http=_TimedProtocol,
        ws="websockets-sansio",
        ws_max_size=BODY_BYTES_MAX,
        # Compression would be repeated for every subscriber.
        ws_per_message_deflate=False,
        # A slow client answers a ping only after it has read everything before it.
        ws_ping_timeout=180,
        limit_concurrency=settings.sockets_max + _HTTP_CONNECTIONS_MAX,
        timeout_graceful_shutdown=2,
        ssl_certfile=settings.certificate_file,
        ssl_keyfile=settings.key_file,
        proxy_headers=False,
        server_header=False,
        log_config=None,
        log_level="warning",
    )
    try:
        config.load()
    except OSError as error:
        raise SettingsError(f"cannot load certificate_file and key_file: {error}") from error
    server = uvicorn.Server(config)

    def stop(*_: object) -> None:
        server.should_exit = True

    # uvicorn raises the signal again after its shutdown, which would otherwise become the exit code.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    watch_parent(parent_pid, stop)
    with _listen(settings) as listener:
        structlog.get_logger().info("web_listening", address=settings.address, port=settings.port)
        server.run([listener])


def _listen(settings: WebSettings) -> socket.socket:
    family = socket.AF_INET6 if ":" in settings.address else socket.AF_INET
    try:
        listener = socket.create_server((settings.address, settings.port), family=family)
    except OSError as error:
        where = f"{settings.address}:{settings.port}"
        raise SettingsError(f"cannot bind {where}: {error}{port_holder(where)}; choose another with --port") from error
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener
