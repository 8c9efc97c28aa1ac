"""Settings that every server process has."""

from __future__ import annotations

import os
from pathlib import Path

from pydantic import model_validator

from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.config.known import SHARED_VARIABLES
from relay.config.settings import ApplicationSettings
from relay.errors import SettingsError

__all__ = ["PartSettings"]


class PartSettings(ApplicationSettings):
    """Settings that tell a server process where its keys are."""

    keys_folder: Path | None = None
    """Folder from ``relay keys init``; with it, every port requires keys. ``RELAY_KEYS`` sets it for all processes."""
    key: Path | None = None
    """This process's key file, if it is not in ``parts/`` of the keys folder."""
    trusted_network: bool = False
    """Serve a closed network without keys. ``RELAY_TRUSTED_NETWORK`` sets it for all processes."""

    @model_validator(mode="before")
    @classmethod
    def _apply_shared_variables(cls, values: dict[str, object]) -> dict[str, object]:
        return {name: os.environ[one] for one, name in SHARED_VARIABLES.items() if os.environ.get(one)} | values

    def own_key_path(self) -> Path | None:
        """Return the path of this process's key file; None without keys."""
        return self.key or (KeysFolder(self.keys_folder).part_key_path(self.application) if self.keys_folder else None)

    def own_key(self) -> KeyFile | None:
        """Read this process's key file; None without keys."""
        return KeyFile.read(path) if (path := self.own_key_path()) else None

    def open_keys(self) -> KeysFolder | None:
        """Return the keys folder with its table loaded; None without keys."""
        if self.keys_folder is None:
            if self.key is not None:
                raise SettingsError(f"{self.application}.key needs keys_folder too: the folder with access.toml")
            return None
        folder = KeysFolder(self.keys_folder)
        folder.table()
        return folder
