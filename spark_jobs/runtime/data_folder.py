"""Finds the job settings that ``relay up`` wrote into a data folder."""

from __future__ import annotations

from pathlib import Path

from relay.config import load_settings
from relay.errors import SettingsError
from spark_jobs.runtime.settings import JobSettings

__all__ = ["written_config"]


def written_config(data: Path | None, *, is_batch: bool) -> Path | None:
    """Return the settings file of ``relay up``; batch jobs find the default one if nothing else names the tables."""
    if data is None and (not is_batch or "catalog_uri" in load_settings(JobSettings).model_fields_set):
        return None
    folder = (data or Path(".data")).resolve()
    config = folder / "run" / "relay.toml"
    # The file of a folder that was copied still names the original's tables.
    if not config.is_file() or f"{folder}/" not in config.read_text():
        raise SettingsError(f"relay up has not run in {folder}; start it there once, or choose --data or --config")
    return config
