"""``relay log acknowledge``."""

from __future__ import annotations

import os
from pathlib import Path

import click

from relay.config.default_folder import default_data_folder
from relay.errors import SettingsError, StorageError
from relay.observability.replaced_log import CHECKPOINTS, acknowledge_replacement

__all__ = ["acknowledge"]


@click.command()
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]")
def acknowledge(data: Path | None) -> None:
    """End the warning that the event log was replaced, for Kafka too. Run it on the server.

    Without --data, RELAY_JOB_CHECKPOINT_FOLDER names the jobs' folder, as in the containers.
    """
    checkpoints = _checkpoint_folder(data).resolve()
    if not checkpoints.is_dir():
        raise SettingsError(f"expected the jobs' folder {checkpoints}, but there is none; check --data")
    try:
        topics = acknowledge_replacement(checkpoints)
    except OSError as error:
        raise StorageError(f"cannot change {error.filename}: {error.strerror}; run this as the jobs' user") from error
    outcome = f"acknowledged the replacement of {', '.join(topics)}" if topics else "no replacement is on record"
    click.echo(f"{outcome} in {checkpoints}")


def _checkpoint_folder(data: Path | None) -> Path:
    if data is not None:
        return data / CHECKPOINTS
    if own := os.environ.get("RELAY_JOB_CHECKPOINT_FOLDER"):
        return Path(own)
    return default_data_folder() / CHECKPOINTS
