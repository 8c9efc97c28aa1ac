"""Ports that clients look up at the gateway or in the status, so any free port will do."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress

from relay.supervisor.settings import Ports, UpSettings

__all__ = ["OPTIONAL_PORTS", "with_free_ports"]

OPTIONAL_PORTS = ("events", "reader", "reader_status", "spark_ui")


def with_free_ports(settings: UpSettings, report: Callable[[str], None]) -> UpSettings:
    """Return the settings with a free port for each optional port that is taken or assigned to another process."""
    ports = settings.ports.model_dump()
    with ExitStack() as held:
        for name in OPTIONAL_PORTS:
            wanted = ports.pop(name)
            # If the user has not set this port, try its default only when the request port is the default too.
            # Otherwise two platforms on one machine would race for it.
            is_wanted = name in settings.ports.model_fields_set or settings.ports.request == Ports().request
            if is_wanted and wanted not in ports.values():
                with suppress(OSError):
                    held.enter_context(socket.create_server((settings.host, wanted)))
                    ports[name] = wanted
                    continue
            ports[name] = held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
            if is_wanted:
                report(f"port {wanted} ({name}) is taken, so {ports[name]} is used")
    return settings.model_copy(update={"ports": Ports(**ports)})
