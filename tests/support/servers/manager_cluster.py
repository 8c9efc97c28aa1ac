"""Three manager processes and a gateway. Raft traffic passes through proxies that can partition it."""

from __future__ import annotations

import json
import select
import socket
import socketserver
import threading
from contextlib import suppress
from pathlib import Path

from relay.supervisor.children import get_json
from tests.support.forked import ForkedRelay
from tests.support.processes import free_port, wait_until

__all__ = ["ManagerCluster", "RaftProxy"]


class RaftProxy(socketserver.ThreadingTCPServer):
    """Drops the packets of isolated addresses, and of those of its ``connections`` that are ``stuck``."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, isolated: set[str]) -> None:
        super().__init__(("127.0.0.1", free_port()), socketserver.BaseRequestHandler)
        self.address, self.target, self._isolated = f"127.0.0.1:{self.server_address[1]}", free_port(), isolated
        self.connections, self.stuck = [], set()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def finish_request(self, request, _address) -> None:
        self.connections.append(request)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as upstream:
            upstream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # The hello ends with the caller's address.
            ends = {self.address, request.recv(512, socket.MSG_PEEK)[41:].decode()}
            poller, routes = (
                select.poll(),
                {request.fileno(): (request, upstream), upstream.fileno(): (upstream, request)},
            )
            for descriptor in routes:
                poller.register(descriptor, select.POLLIN)
            while True:
                source, target = routes[poller.poll()[0][0]]
                if not (data := source.recv(65536)):
                    return
                if not (ends & self._isolated or request in self.stuck):
                    target.sendall(data)


class ManagerCluster:
    """Managers are numbered from 0. The packets of the addresses in ``isolated`` are dropped."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.tables, self.isolated = folder, folder / "tables.jsonl", set()
        self._proxies = [RaftProxy(self.isolated) for _ in range(3)]
        self.addresses = [proxy.address for proxy in self._proxies]
        (folder / "secret").write_text("0123456789abcdef\n")
        self.settings = [
            {
                f"{name}_endpoint": f"tcp://127.0.0.1:{free_port()}"
                for name in ("request", "work", "notification", "publish")
            }
            | {
                "status_port": free_port(),
                "store_path": str(folder / str(n) / "jobs.sqlite"),
                "catalog_uri": "sqlite:///unused",
                "warehouse": "file:///unused",
                "reconcile_seconds": 1,
                "closing_grace_seconds": 1,
                "statistics_every_seconds": 0,
                "symbols_every_seconds": 0,
                "cluster": n == 0,
                "cluster_join": self.addresses,
                "cluster_address": proxy.address,
                "cluster_bind": f"127.0.0.1:{proxy.target}",
                "cluster_secret_file": str(folder / "secret"),
                "election_timeout_ms": 400,
                "snapshot_entries": 50,
            }
            for n, proxy in enumerate(self._proxies)
        ]
        self.processes: dict[int, ForkedRelay] = {}
        self.ports = {name: free_port() for name in ("request", "subscribe", "fast_path")}
        endpoints = {name: f"tcp://127.0.0.1:{port}" for name, port in self.ports.items()}
        endpoints |= {f"manager_{name}": self.endpoints(name) for name in ("request", "publish")}
        environment = {f"RELAY_GATEWAY_{name.upper()}_ENDPOINT": value for name, value in endpoints.items()}
        self._gateway = ForkedRelay(
            ["gateway"], log=folder / "gateway.log", environment=environment | {"RELAY_GATEWAY_STATUS_PORT": "0"}
        )

    def endpoints(self, name: str) -> str:
        return ",".join(settings[f"{name}_endpoint"] for settings in self.settings)

    def start(self, n: int) -> None:
        path = self.folder / f"{n}.json"
        path.write_text(json.dumps(self.settings[n]))
        self.processes[n] = ForkedRelay(
            [str(path), str(self.tables)],
            log=self.folder / f"{n}.log",
            main="tests.support.servers.manager_process:main",
        )

    def command(self, n: int, *arguments: str, **changes: object) -> ForkedRelay:
        """Start ``relay manager`` with a member's settings."""
        environment = {
            f"RELAY_MANAGER_{name.upper()}": json.dumps(value).strip('"')
            for name, value in (self.settings[n] | changes).items()
        }
        return ForkedRelay(
            ["manager", *arguments], log=self.folder / f"command-{free_port()}.log", environment=environment
        )

    def status(self, n: int) -> dict:
        assert self.processes[n].returncode is None, self.processes[n].tail()
        try:
            return get_json(f"http://127.0.0.1:{self.settings[n]['status_port']}/status")
        except OSError:
            return {}

    def leader(self, *, without: int | None = None) -> int:
        """Wait until the managers are ready and one of them leads."""

        def leaders() -> list[int]:
            views = {n: self.status(n) for n in self.processes if n != without}
            return [
                n
                for n, view in views.items()
                if all(v.get("ready") for v in views.values()) and view["role"] == "leader"
            ]

        return wait_until(leaders, what="a leader", deadline_s=120, every_s=0.1)[0]

    def close(self) -> None:
        for process in (*self.processes.values(), self._gateway):
            process.kill()
        for proxy in self._proxies:
            proxy.close()
