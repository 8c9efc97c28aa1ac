"""Logs, counters and the status endpoint that every process has."""

from importlib import import_module
from typing import TYPE_CHECKING

from relay.observability.counters import Counters
from relay.observability.orphan import end_group, is_orphaned, watch_parent
from relay.observability.shared_counters import SharedSet, new_counters

if TYPE_CHECKING:
    from relay.observability.logs import configure_logging
    from relay.observability.status_server import StatusServer

__all__ = [
    "Counters",
    "SharedSet",
    "StatusServer",
    "configure_logging",
    "end_group",
    "is_orphaned",
    "new_counters",
    "watch_parent",
]
_LAZY = {"configure_logging": "logs", "StatusServer": "status_server"}


def __getattr__(name: str) -> object:
    # Clients need only the counters, and should not pay for importing structlog, rich and Prometheus.
    if name in _LAZY:
        return getattr(import_module(f"{__name__}.{_LAZY[name]}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
