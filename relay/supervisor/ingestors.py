"""The ingestors of ``relay up`` beyond the first, and the spare one that a restart uses."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from relay.config.public_data import inherited_public_data, keep_public_data
from relay.supervisor.part import Part
from relay.supervisor.settings import UpSettings

__all__ = ["SPARE", "adopt_spills", "local_ingestors"]

SPARE = "ingestor-spare"
_SEGMENTS = "*.spill"


def local_ingestors(settings: UpSettings, first: Part, running: Mapping[str, int]) -> tuple[list[Part], Part]:
    """Return the further ingestors and the spare. Each has an id, a spill folder and a free status port of its own."""
    folder = settings.data_folder.resolve()
    parts = []
    with ExitStack() as held:
        for name in (*_further_names(settings), SPARE):
            port = running.get(name) or held.enter_context(socket.create_server((settings.host, 0))).getsockname()[1]
            spill = _spill_of(folder, name)
            keep_public_data(spill, inherited_public_data(folder, is_used=False))
            own = {
                "RELAY_INGESTOR_INGESTOR_ID": name.replace("ingestor", "embedded"),
                "RELAY_INGESTOR_SPILL_PATH": str(spill),
                "RELAY_INGESTOR_STATUS_PORT": str(port),
            }
            url = f"http://{settings.host}:{port}/health"
            parts.append(replace(first, name=name, ready_url=url, environment={**first.environment, **own}))
    return parts[:-1], parts[-1]


def adopt_spills(settings: UpSettings) -> None:
    """Before any ingestor runs: give the first one the records that wait in the spill of one that will not start."""
    folder = settings.data_folder.resolve()
    first = _spill_of(folder, "ingestor")
    used = {_spill_of(folder, name) for name in _further_names(settings)}
    for spill in sorted(set(first.parent.glob("spill-*")) - used):
        for segment in sorted(spill.glob(_SEGMENTS)):
            first.mkdir(exist_ok=True)
            number = max((int(one.stem) for one in first.glob(_SEGMENTS)), default=0) + 1
            segment.rename(first / f"{number:0{len(segment.stem)}d}{segment.suffix}")


def _further_names(settings: UpSettings) -> list[str]:
    return [f"ingestor-{number}" for number in range(2, settings.ingestors + 1)]


def _spill_of(folder: Path, name: str) -> Path:
    return folder / "ingestor" / name.replace("ingestor", "spill")
