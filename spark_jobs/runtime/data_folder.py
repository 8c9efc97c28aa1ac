"""Finds a command's data folder, and the job settings that ``relay up`` wrote into it."""

from __future__ import annotations

from pathlib import Path

from relay.config import load_settings
from relay.config.default_folder import resolve_data_folder
from relay.errors import SettingsError
from relay.supervisor.settings import UpSettings
from spark_jobs.runtime.settings import JobSettings

__all__ = ["platform_config_path", "resolve_data_option"]


def resolve_data_option(data: Path | None) -> Path:
    """Return the folder that a command with this value of ``--data`` acts on; see :func:`resolve_data_folder`."""
    return resolve_data_folder(load_settings(UpSettings, overrides={"data_folder": data}), data)


def platform_config_path(data: Path | None, *, is_batch: bool) -> Path | None:
    """Return the settings file of ``relay up``; batch jobs find the default one if nothing else names the tables."""
    if data is None and (not is_batch or "catalog_uri" in load_settings(JobSettings).model_fields_set):
        return None
    folder = resolve_data_option(data)
    config = folder / "run" / "relay.toml"
    # The file of a folder that was copied still names the original's tables.
    if not config.is_file() or f"{folder}/" not in config.read_text():
        raise SettingsError(f"relay up has not run in {folder}; start it there once, or choose --data or --config")
    return config
