"""Which event log a data folder uses."""

from __future__ import annotations

from relay.errors import SettingsError
from relay.logserver.cli import require_accelerator
from relay.supervisor.settings import UpSettings

__all__ = ["choose_event_log"]

_FOLDERS = {"kafka": "kafka", "embedded": "eventlog"}


def choose_event_log(settings: UpSettings) -> str:
    """Return the log that was asked for, else the one whose files are in the data folder, else Kafka.

    Raises:
        SettingsError: the folder holds the other log, or the embedded one is not installed.
    """
    data = settings.data_folder.resolve()
    present = [name for name, folder in _FOLDERS.items() if (data / folder).is_dir()]
    current = present[0] if present else None
    chosen = settings.event_log or current or "kafka"
    if chosen == "embedded":
        require_accelerator()
    if current is not None and current != chosen:
        raise SettingsError(
            f"{data} uses the event log {current}, not {chosen}. To switch, run with {current} until `relay status` "
            f"shows no lag, stop, move {data / _FOLDERS[current]} away, and start with --event-log {chosen}. "
            "The tables stay; records that are only in the old log do not. Or choose another --data folder"
        )
    return chosen
