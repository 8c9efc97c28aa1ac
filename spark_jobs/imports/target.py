"""The tables that an import stores into, and whether their prices are simulated."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from relay.config import load_settings
from relay.gateway.settings import GatewaySettings
from relay.supervisor.settings import UpSettings
from relay.tables import TableSettings
from relay.tables.folder_source import MIXED_FILE
from spark_jobs.runtime.settings import JobSettings

__all__ = ["target_tables"]

_SIMULATION_MARKER = "market-model"
_SIGNS_OF_REAL_ROWS = ("live-spill", "live-spare-spill", MIXED_FILE)


def target_tables(settings: JobSettings, config: Path | None) -> TableSettings:
    """Return the tables of some settings, which were read with the file ``config``."""
    return replace(settings.tables(), is_simulated=_is_simulated_project(config))


def _is_simulated_project(config: Path | None) -> bool:
    """Return whether this is a project of containers that has only ever had simulated prices.

    An import deletes a market's simulated rows. The gateway's setting alone does not justify that, because containers
    set it by default. So the ingestors' volume must show that the simulation has run, and that no real feed has.
    """
    volume = load_settings(UpSettings).data_folder / "ingestor"
    if not (volume / _SIMULATION_MARKER).exists() or any((volume / name).exists() for name in _SIGNS_OF_REAL_ROWS):
        return False
    return load_settings(GatewaySettings, config_file=config).simulated
