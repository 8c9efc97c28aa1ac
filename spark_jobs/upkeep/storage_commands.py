"""``relay backup``, ``relay restore`` and ``relay data rebuild-catalog``. They find the tables as the jobs do."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import TYPE_CHECKING

import click

from relay.config import load_settings
from relay.errors import SettingsError
from relay.gateway.settings import GatewaySettings
from relay.model.periods import format_period
from relay.model.ranges import describe
from relay.supervisor.folder.backup import Server, back_up
from relay.supervisor.folder.data_folder import check_data_folder
from relay.supervisor.folder.restore import restore_server
from relay.tables.settings import TableSettings, folder_table_settings
from spark_jobs.runtime.data_folder import resolve_data_option
from spark_jobs.runtime.settings import JobSettings

if TYPE_CHECKING:
    from relay.tables.backup.rebuild import Repair

__all__ = ["backup", "rebuild", "restore"]

_config_option = click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")


@click.command("backup")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    help="Data folder of relay up; with --config, the folder that holds manager/.  [default: .data]",
)
@_config_option
def backup(folder: Path, data: Path | None, config: Path | None) -> None:
    """Copy the tables, recordings, triggers and keys into FOLDER. The platform may be running.

    FOLDER is new, or an earlier backup of the same tables; then only what is new is copied.

    To restore, run `relay up --data FOLDER`, or on a server with PostgreSQL and S3 `relay restore FOLDER`.
    """
    source = _data_folder(data)
    target = check_data_folder(folder)
    server = _server_from_config(config) if config is not None or data is None else None
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        copied = back_up(source, target, server=server)
    finally:
        signal.signal(signal.SIGTERM, before)
    size = sum(file.stat().st_size for file in target.rglob("*") if file.is_file())
    advice = f"restore it with: relay restore {target}" if server else f"open it with: relay up --data {target}"
    origin = f"the server's tables and {source}" if server else source
    click.echo(f"copied {copied / 1e6:,.1f} MB to {target}, which holds {size / 1e6:,.1f} MB of {origin}; {advice}")
    if server is not None and not any(target.glob("manager*/jobs.*")):
        click.echo(
            f"warning: found no job table in {source / 'manager'}, so the backup has no recordings and triggers; "
            "name the folder that holds manager/ with --data",
            err=True,
        )


@click.command("restore")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--replace", is_flag=True, help="Replace tables that hold rows. Rows newer than the backup are lost.")
@click.option("--data", type=click.Path(path_type=Path), help="The folder that holds manager/.  [default: .data]")
@_config_option
def restore(folder: Path, data: Path | None, config: Path | None, *, replace: bool) -> None:
    """Put the backup in FOLDER on a server with PostgreSQL and S3. Stop the platform's other processes first.

    FOLDER may also be a stopped data folder of `relay up`, which moves its data to the server.
    """
    server = _server_from_config(config)
    if server is None:
        raise SettingsError(
            "expected the server's tables in --config or RELAY_JOB_CATALOG_URI, found neither. Without a server, a "
            f"backup needs no restoring: run `relay up --data {folder}`"
        )
    restore_server(check_data_folder(folder), _data_folder(data), server, replace_tables=replace, report=click.echo)


@click.command("rebuild-catalog")
@click.option("--dry-run", is_flag=True, help="Show what would change, and change nothing.")
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]")
@_config_option
def rebuild(data: Path | None, config: Path | None, *, dry_run: bool) -> None:
    """Rebuild a lost or outdated catalog from the files of the tables. The platform may be running."""
    from relay.tables.backup.rebuild import rebuild_catalog

    server = _server_from_config(config) if config is not None or data is None else None
    repairs = rebuild_catalog(server.tables if server else _folder_tables(data), dry_run=dry_run)
    for repair in repairs:
        state = "outdated" if repair.was else "missing"
        click.echo(f"{repair.table}: {state}; {'would use' if dry_run else 'now at'} version {repair.version.number}")
        if repair.given_up:
            _warn_of_lost_commits(repair, dry_run=dry_run)
        if repair.competing_version is not None:
            click.echo(
                f"warning: {repair.competing_version.location} has the same number and was written later. "
                "It is left out; repeat any import or deletion that ran when the catalog was lost",
                err=True,
            )
    if not repairs:
        click.echo("the catalog is current")


def _warn_of_lost_commits(repair: Repair, *, dry_run: bool) -> None:
    if repair.is_resumed:
        click.echo(f"warning: an interrupted rebuild has left the complete time of {repair.table} in doubt", err=True)
    else:
        click.echo(
            f"warning: {repair.table} {'would lose' if dry_run else 'has lost'} its commits after that version, "
            f"because {repair.given_up} or one of its files is damaged or gone. Repeat the imports and deletions of "
            "that time. If a backup has them, fill from it with `relay import --fill` before you back up into its "
            "folder again",
            err=True,
        )
    for (ticker, period), ranges in sorted(repair.withdrawn.items()):
        series = f"{ticker} {format_period(period)}" if period else ticker
        click.echo(f"  {series}: no longer known to be complete in {describe(ranges)}", err=True)


def _data_folder(data: Path | None) -> Path:
    return check_data_folder(resolve_data_option(data))


def _folder_tables(data: Path | None) -> TableSettings:
    lake = _data_folder(data) / "lake"
    if not lake.is_dir():
        raise SettingsError(f"expected a data folder with tables at {lake.parent}, found none; check --data")
    return folder_table_settings(lake)


def _server_from_config(config: Path | None) -> Server | None:
    """Return the server's tables and keys from the settings, or None if they do not set ``catalog_uri``."""
    settings = load_settings(JobSettings, config_file=config)
    if "catalog_uri" not in settings.model_fields_set:
        if config is not None:
            raise SettingsError(f"expected catalog_uri in the table [job] of {config}, found none; add it")
        return None
    keys = settings.open_keys()
    is_simulated = load_settings(GatewaySettings, config_file=config).simulated
    return Server(settings.tables(), keys.path if keys else None, is_simulated)
