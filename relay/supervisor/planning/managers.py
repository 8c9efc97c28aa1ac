"""Ports and folders of the managers of ``relay up``."""

from __future__ import annotations

import json
from typing import NamedTuple

from relay.errors import SettingsError
from relay.supervisor.settings import UpSettings

__all__ = ["LocalManager", "check_manager_count", "cluster_environment", "cluster_ports", "local_managers"]

_PORTS_EACH = 6


class LocalManager(NamedTuple):
    """A manager's ports and its process name, which is also its folder's name."""

    name: str
    request: int
    work: int
    notification: int
    publish: int
    status: int
    raft: int


def cluster_ports(settings: UpSettings) -> range:
    """Return the ports that a cluster needs beyond those of a single manager."""
    first = settings.ports.manager_cluster
    others = settings.managers - 1
    return range(first, first + 1 + _PORTS_EACH * others if others else first)


def local_managers(settings: UpSettings) -> list[LocalManager]:
    """Return the managers; the first has the ports and the folder of a single one."""
    ports = settings.ports
    more = cluster_ports(settings)[1:]
    first = LocalManager(
        "manager",
        ports.manager_request,
        ports.work,
        ports.notification,
        ports.manager_publish,
        ports.manager_status,
        ports.manager_cluster,
    )
    return [
        first,
        *(
            LocalManager(f"manager-{n + 2}", *more[n * _PORTS_EACH :][:_PORTS_EACH])
            for n in range(settings.managers - 1)
        ),
    ]


def cluster_environment(settings: UpSettings, manager: LocalManager) -> dict[str, str]:
    """Return the environment variables that make a manager a cluster member; none for a single manager."""
    if settings.managers == 1:
        return {}
    values = {
        "store_path": settings.data_folder.resolve() / manager.name / "jobs.sqlite",
        "status_port": manager.status,
        # Only the first manager creates the cluster, and only while no other has Raft files. If it has lost its own, it
        # must rejoin instead of creating a second cluster.
        "cluster": manager.name == "manager" and set(_cluster_member_names(settings)) <= {"manager"},
        "cluster_address": f"127.0.0.1:{manager.raft}",
        "cluster_join": json.dumps([f"127.0.0.1:{other.raft}" for other in local_managers(settings)]),
    } | {
        f"{name}_endpoint": f"tcp://{settings.host}:{getattr(manager, name)}"
        for name in ("request", "work", "notification", "publish")
    }
    return {f"RELAY_MANAGER_{name.upper()}": str(value) for name, value in values.items()}


def check_manager_count(settings: UpSettings) -> None:
    """Refuse to start fewer managers than the data folder's cluster has.

    Also refuse several managers while the folders of a cluster abandoned with ``--leave-cluster`` remain.
    """
    members = _cluster_member_names(settings)
    table = settings.data_folder / "manager" / "jobs.sqlite"
    if "manager" in members and len(members) > settings.managers:
        raise SettingsError(
            f"{settings.data_folder} holds a cluster of {len(members)} managers; start with --managers {len(members)}, "
            f"or go back to one with `relay manager --config {settings.data_folder}/run/relay.toml --leave-cluster`"
        )
    if members and "manager" not in members and settings.managers > 1 and table.exists():
        raise SettingsError(
            f"{', '.join(members)} in {settings.data_folder} belong to a cluster that was left; delete these folders"
        )


def _cluster_member_names(settings: UpSettings) -> list[str]:
    return sorted(path.parents[1].name for path in settings.data_folder.glob("manager*/jobs.raft/node"))
