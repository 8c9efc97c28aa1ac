"""``relay manager``: the manager process by itself."""

from __future__ import annotations

from pathlib import Path

import click

from relay.config import load_settings
from relay.errors import RelayError, SettingsError
from relay.eventlog import EventLog
from relay.manager.process import require_accelerator, run_manager
from relay.manager.settings import ManagerSettings
from relay.observability import configure_logging, watch_parent
from relay.observability.footprint import keep_pandas_out
from relay.observability.garbage import reduce_gc_frequency
from relay.protocol.codes import ErrorCode
from relay.tables import TableSettings
from relay.tables.port import TableReader

__all__ = ["command"]


@click.command("manager")
@click.option("--config", type=click.Path(path_type=Path), help="TOML file whose table [manager] is read.")
@click.option("--store", "store_path", type=click.Path(path_type=Path), help="File of the job table.")
@click.option("--catalog-uri", help="Iceberg catalog: sqlite:///PATH, postgresql+psycopg2://… or http(s)://…")
@click.option("--warehouse", help="Where the tables' files are: file://PATH or s3://BUCKET/PREFIX.")
@click.option("--cluster", is_flag=True, default=None, help="Create a cluster from this job table, or resume it.")
@click.option("--join", multiple=True, metavar="HOST:PORT", help="Join the cluster of this manager; may be repeated.")
@click.option("--address", "cluster_address", metavar="HOST:PORT", help="Where the other managers reach this one.")
@click.option("--secret-file", "cluster_secret_file", type=click.Path(path_type=Path), help="The cluster's secret.")
@click.option("--rejoin", is_flag=True, help="Set this member's files aside and join as a new node.")
@click.option("--leave-cluster", is_flag=True, help="Turn a stopped member's files into a single job table, and exit.")
@click.option("--remove", metavar="HOST:PORT", help="On the running leader's host: remove that member, and exit.")
@click.option("--parent-pid", type=int, help="Exit when this process is no longer the parent.")
def command(
    config: Path | None,
    join: tuple[str, ...],
    rejoin: bool,
    leave_cluster: bool,
    remove: str | None,
    parent_pid: int | None,
    **overrides: object,
) -> None:
    """Run the manager: accepts requests, assigns jobs to ingestors, notifies clients when history is ready.

    Settings come from options, then RELAY_MANAGER_… variables, then [manager] in the settings file.
    Stops on SIGTERM with exit code 0; exit code 2 means that settings or arguments must be fixed.
    """
    if rejoin + leave_cluster + (remove is not None) > 1:
        raise click.UsageError("expected only one of --rejoin, --leave-cluster and --remove")
    overrides["cluster_join"] = join or None
    if rejoin:
        overrides["cluster"] = False
    if leave_cluster or remove is not None:
        # These options only change the member's own files, so they need --store but no catalog.
        overrides |= {"catalog_uri": "sqlite:///unused", "warehouse": "file:///unused"}
    try:
        settings = load_settings(ManagerSettings, overrides=overrides, config_file=config)
        configure_logging(process="manager", level=settings.log_level)
        if rejoin or leave_cluster or remove is not None:
            require_accelerator()
            from relay.manager.cluster import folder, removal

            if remove is not None:
                with folder.translated_errors(settings):
                    removal.request_removal(settings.raft_folder, remove)
                click.echo(f"removed {remove}")
                return
            if leave_cluster:
                folder.leave_cluster(settings)
                click.echo(f"wrote {settings.store_path}; start this manager alone, and the other members never again")
                return
            folder.set_aside_for_rejoin(settings)
        watch_parent(parent_pid, lambda: None)
        reduce_gc_frequency()
        run_manager(
            settings,
            open_tables=lambda: _open_tables(settings),
            open_log=(lambda: _open_log(settings)) if settings.log_bootstrap_servers else None,
            parent_pid=parent_pid,
        )
    except RelayError as error:
        click.echo(f"relay manager: {error}", err=True)
        raise SystemExit(2 if error.code == "INVALID_SETTINGS" else 1) from error


def _open_tables(settings: ManagerSettings) -> TableReader:
    keep_pandas_out()
    # PyIceberg takes most of a second to import: only the thread that reads the tables waits for it.
    from relay.tables.reader import open_tables

    return open_tables(
        TableSettings(
            catalog_uri=settings.catalog_uri,
            warehouse=settings.warehouse,
            catalog_name=settings.catalog_name,
            properties=settings.catalog_properties,
        )
    )


def _open_log(settings: ManagerSettings) -> EventLog:
    try:
        from relay.eventlog.kafka import KafkaEventLog
    except ImportError as error:
        raise SettingsError(
            "the event log's client is not installed; install the extra market-relay[kafka], or serve no replays",
            code=ErrorCode.MISSING_EXTRA,
        ) from error
    return KafkaEventLog(settings.log_bootstrap_servers, options=settings.log_options(), client_id="manager")
