"""The ingestors of ``relay up`` beyond the first, and the spare one that a restart uses."""

from __future__ import annotations

import socket
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from relay.config.public_data import inherited_public_data, save_public_data
from relay.eventlog.spill_folder import transfer_segments
from relay.supervisor.part import ProcessSpec
from relay.supervisor.settings import UpSettings

__all__ = ["SPARE", "adopt_orphaned_spills", "local_ingestors"]

SPARE = "ingestor-spare"


def local_ingestors(
    settings: UpSettings, first: ProcessSpec, running: Mapping[str, int]
) -> tuple[list[ProcessSpec], ProcessSpec]:
    """Return the further ingestors and the spare. Each has an id, a spill folder and a free status port of its own."""
    folder = settings.data_folder.resolve()
    parts = []
    with ExitStack() as held:
        for name in (*_extra_ingestor_names(settings), SPARE):
            port = running.get(name) or held.enter_context(socket.create_server((settings.host, 0))).getsockname()[1]
            spill = _spill_folder(folder, name)
            save_public_data(spill, inherited_public_data(folder, is_used=False))
            own = {
                "RELAY_INGESTOR_INGESTOR_ID": name.replace("ingestor", "embedded"),
                "RELAY_INGESTOR_SPILL_PATH": str(spill),
                "RELAY_INGESTOR_STATUS_PORT": str(port),
            }
            url = f"http://{settings.host}:{port}/health"
            parts.append(replace(first, name=name, ready_url=url, environment={**first.environment, **own}))
    return parts[:-1], parts[-1]


def adopt_orphaned_spills(settings: UpSettings, running: Collection[str] | None = None) -> None:
    """Move the spilled records of stopped ingestors to the first ingestor's spill, even while that one runs.

    Args:
        running: the names of the running processes; by default, those that are about to start.
    """
    folder = settings.data_folder.resolve()
    first = _spill_folder(folder, "ingestor")
    used = {_spill_folder(folder, name) for name in (_extra_ingestor_names(settings) if running is None else running)}
    for spill in sorted(set(first.parent.glob("spill-*")) - used):
        transfer_segments(spill, first)


def _extra_ingestor_names(settings: UpSettings) -> list[str]:
    return [f"ingestor-{number}" for number in range(2, settings.ingestors + 1)]


def _spill_folder(folder: Path, name: str) -> Path:
    return folder / "ingestor" / name.replace("ingestor", "spill")
