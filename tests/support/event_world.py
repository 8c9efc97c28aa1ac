"""A manager and two gateways as processes, for user events."""

from pathlib import Path

from relay_client import Client, ClientSettings, UserEvents
from tests.support.forked import ForkedRelay
from tests.support.processes import free_port


class EventWorld:
    """The gateways have only released settings, so they choose their event ports."""

    def __init__(self, folder: Path, **shared: str):
        self.folder, self.processes = folder, {}
        self.ports = [{name: free_port() for name in ("request", "subscribe", "fast_path")} for _ in range(2)]
        manager = {name: free_port() for name in ("request", "work", "notification", "publish")}
        upstream = {f"manager_{name}": manager[name] for name in ("request", "publish")}
        self._environments = {
            f"gateway {n}": _endpoints("GATEWAY", one | upstream) | shared for n, one in enumerate(self.ports)
        }
        self._environments["manager"] = _endpoints("MANAGER", manager) | shared
        self._environments["manager"] |= {
            "RELAY_MANAGER_STORE_PATH": str(folder / "jobs.sqlite"),
            "RELAY_MANAGER_CATALOG_URI": f"sqlite:///{folder}/catalog.db",
            "RELAY_MANAGER_WAREHOUSE": f"file://{folder}/warehouse",
            "RELAY_MANAGER_REPAIR_JOBS_MAX": "0",
        }
        for name in self._environments:
            self.start(name)

    def start(self, name: str) -> None:
        self.processes[name] = ForkedRelay(
            name.split()[:1], log=self.folder / f"{name}.log", environment=self._environments[name]
        )

    def settings(self, gateway: int = 0, **more) -> ClientSettings:
        ports = self.ports[gateway]
        return ClientSettings(
            request_port=ports["request"], subscribe_port=ports["subscribe"], request_timeout_seconds=90, **more
        )

    def client(self, gateway: int = 0, **more) -> Client:
        return Client(settings=self.settings(gateway, **more))

    def producer(self, user: str | None = None, **more) -> UserEvents:
        return UserEvents(user=user, settings=self.settings(), **more)

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()


def _endpoints(part: str, ports: dict[str, int]) -> dict[str, str]:
    endpoints = {f"RELAY_{part}_{name.upper()}_ENDPOINT": f"tcp://127.0.0.1:{port}" for name, port in ports.items()}
    return endpoints | {f"RELAY_{part}_STATUS_PORT": "0"}
