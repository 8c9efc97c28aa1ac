"""A data folder remembers its exchanges, so that a start without the setting continues the same recordings."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from relay.config import load_settings
from relay.errors import SettingsError
from relay.supervisor.settings import UpSettings

__all__ = ["remember_exchanges", "with_remembered_exchanges"]

_FILE = "exchanges"


def with_remembered_exchanges(settings: UpSettings, overrides: Mapping[str, Any], config: Path | None) -> UpSettings:
    """Return the settings, with the data folder's last used exchanges if the settings name none.

    Args:
        overrides, config: the command-line values and the file that the settings were read from.

    Raises:
        SettingsError: the folder names an exchange that cannot be served.
    """
    path = settings.data_folder / _FILE
    names = []
    with suppress(OSError):
        names = path.read_text(errors="replace").split()
    if "exchanges" in settings.model_fields_set or not names:
        return settings
    try:
        return load_settings(UpSettings, overrides={**overrides, "exchanges": names}, config_file=config)
    except SettingsError as error:
        raise SettingsError(f"{error}; the exchanges come from {path}, unless you set RELAY_UP_EXCHANGES") from error


def remember_exchanges(settings: UpSettings) -> None:
    """Save the current exchanges in the data folder, if the user has set them.

    Raises:
        OSError: the disk is full or broken.
    """
    if "exchanges" not in settings.model_fields_set:
        return
    path = settings.data_folder / _FILE
    draft = path.with_suffix(".draft")
    draft.write_text("\n".join(settings.exchanges) + "\n")
    draft.replace(path)
