"""Starts the transports that the settings ask for."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from relay.access.folder import KeysFolder
from relay.errors import SettingsError
from relay.logserver.settings import EventLogSettings
from relay.logserver.transports.certificates import load_certificate
from relay.logserver.transports.listener import Listener
from relay.logserver.transports.pubsub import PubSubServer
from relay.logserver.transports.upstream import Upstream
from relay_accel.log.tunnel import Tunnel

__all__ = ["Transports"]


class Transports:
    """Runs the optional transports until ``opened`` closes. All forward to the Kafka server on loopback ``port``."""

    def __init__(self, settings: EventLogSettings, port: int, keys: KeysFolder | None, opened: ExitStack) -> None:
        self._settings = settings
        self._upstream = Upstream(port, keys)
        self._needs_login = keys is not None
        self._tunnels: list[Tunnel] = []
        self._listeners: dict[str, Listener] = {}
        try:
            self._bind_listeners(opened)
            services = [self._create_service(name, listener) for name, listener in self._listeners.items()]
        except ImportError as error:
            raise SettingsError(f"{error}; install market-relay[eventlog]", code="MISSING_EXTRA") from error
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve(services)), name="transports")
        self._thread.start()
        opened.callback(self._thread.join)
        opened.callback(self._stopping.set)

    @property
    def is_running(self) -> bool:
        """Whether every transport is serving."""
        return self._thread.is_alive() and all(tunnel.is_running for tunnel in self._tunnels)

    def stats(self) -> dict[str, int]:
        """Return the connections that each listener has accepted and refused."""
        return {
            f"{name}.connections.{what}": count
            for name, listener in self._listeners.items()
            for what, count in (("accepted", listener.accepted), ("refused", listener.refused))
        }

    def _bind_listeners(self, opened: ExitStack) -> None:
        settings = self._settings
        target = f"127.0.0.1:{self._upstream.port}"
        tls = load_certificate(settings)
        host = settings.transport_host
        limit = settings.transport_connections_max
        for name, port in settings.transport_ports.items():
            try:
                if name in ("tls", "quic"):
                    tunnel = Tunnel(name, host, port, target, settings.tls_certificate, settings.tls_key, limit)
                    self._tunnels.append(opened.enter_context(closing(tunnel)))
                else:
                    self._listeners[name] = opened.enter_context(closing(Listener(host, port, tls, limit)))
            except OSError as error:
                raise SettingsError(f"cannot serve {name}_port {port} on {host}: {error}") from error

    def _create_service(self, name: str, listener: Listener) -> Callable[[], Coroutine[None, None, None]]:
        if name == "pubsub":
            limit = self._settings.transport_connections_max
            return PubSubServer(self._upstream, listener, limit, needs_login=self._needs_login).serve
        from relay.logserver.transports.web import WebServer

        return WebServer(self._settings, self._upstream, listener, is_websocket=name == "websocket").serve

    async def _serve(self, services: list[Callable[[], Coroutine[None, None, None]]]) -> None:
        # A thread for each HTTP request, publisher and subscription that the limits allow; started on demand.
        threads = ThreadPoolExecutor(3 * self._settings.transport_connections_max + 1)
        asyncio.get_running_loop().set_default_executor(threads)
        tasks = [
            asyncio.create_task(work) for work in (asyncio.to_thread(self._stopping.wait), *(s() for s in services))
        ]
        ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        self._stopping.set()
        ended.pop().result()
