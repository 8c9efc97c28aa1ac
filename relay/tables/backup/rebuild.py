"""Rebuilds a lost or outdated SQL catalog from the warehouse, which has every table's newest metadata."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NamespaceAlreadyExistsError
from pyiceberg.io import load_file_io
from pyiceberg.table import Table

from relay.errors import SettingsError
from relay.model.ranges import union
from relay.tables.backup.dropped_losses import mark_saved_losses, save_dropped_losses
from relay.tables.backup.repair_plan import (
    Repair,
    plan_repairs,
    recorded_location,
    rows_by_table,
    still_needed,
    versions_after_repair,
)
from relay.tables.catalog import check_catalog_name, ensure_tables, open_sql_catalog, storage_errors
from relay.tables.iceberg.claims import (
    EVIDENCE_TABLES,
    ROW_TABLES,
    UNFINISHED,
    Claims,
    has_removals_after,
)
from relay.tables.iceberg.commit_order import is_ahead_of
from relay.tables.iceberg.files import file_system
from relay.tables.iceberg.metadata_files import read_metadata
from relay.tables.iceberg.recovery import add_tables, point_to
from relay.tables.iceberg.versions import (
    stored_tables,
    version_number,
)
from relay.tables.schema import NAMESPACE, SPANS_TABLE
from relay.tables.settings import TableSettings, catalog_timeout_s
from relay.tables.upkeep.lost_commits import LostCommits

__all__ = ["Repair", "rebuild_catalog"]


def rebuild_catalog(
    settings: TableSettings, *, dry_run: bool = False, wait: Callable[[float], None] = time.sleep
) -> list[Repair]:
    """Point the catalog at the newest whole version of each table. Writers may be running.

    If a table goes back to an earlier version, the time of the rows that it loses no longer counts as complete.

    Raises:
        SettingsError: the catalog is no SQL catalog, or the warehouse holds no table.
        StorageError: no version of a table is whole, or one would go back in a moved folder. Nothing is changed then.
        RetryableError: the catalog or the warehouse does not answer.
    """
    with open_sql_catalog(settings, what="rebuild") as catalog, storage_errors("rebuilding the catalog"):
        check_catalog_name(catalog)
        names = stored_tables(settings.warehouse, settings.properties)
        if not names:
            raise SettingsError(f"expected tables in {settings.warehouse}, found none; check the setting warehouse")
        rows = rows_by_table(catalog)
        repairs = plan_repairs(settings, catalog, names, rows)
        if dry_run:
            return repairs
        if any(repair.was for repair in repairs):
            # Wait for commits in progress, which write their file before they update the catalog. Such a commit would
            # mistake this repair for a conflict, and store its rows again.
            wait(catalog_timeout_s(settings.properties))
            repairs = still_needed(catalog, repairs)
        with suppress(NamespaceAlreadyExistsError):
            catalog.create_namespace(NAMESPACE)
        # All lost tables are added at once, because a table that the catalog lacks reads as empty. One that will go
        # back first gets its damaged version, so that its reads fail until its evidence is right.
        lost = {one.table: recorded_location(catalog, one, one.given_up) for one in repairs if one.was is None}
        added = add_tables(catalog, NAMESPACE, lost)
        done = [
            one
            for one in repairs
            if not one.given_up and (_apply_repair(catalog, one, rows[one.table]) if one.was else one.table in added)
        ]
        done += _go_back(settings, catalog, [one for one in repairs if one.given_up])
        done += _replace_removed_tables(settings, catalog)
        mark_saved_losses(settings, catalog)
        return done


def _replace_removed_tables(settings: TableSettings, catalog: SqlCatalog) -> list[Repair]:
    """Create the tables anew whose folder is gone although others rely on them, and withdraw their evidence."""
    rows = rows_by_table(catalog)
    versions = versions_after_repair(catalog, [], rows).values()
    absent = sorted(set(ROW_TABLES) - rows.keys())
    if not any(is_ahead_of(version, name, None) for version in versions for name in absent):
        return []
    ensure_tables(catalog, rolls_back=False)
    repairs = plan_repairs(settings, catalog, absent, rows_by_table(catalog))
    return _go_back(settings, catalog, [one for one in repairs if one.given_up])


def _go_back(settings: TableSettings, catalog: SqlCatalog, repairs: list[Repair]) -> list[Repair]:
    """Take tables back to earlier versions, and withdraw the evidence that then has no rows."""
    if not repairs:
        return []
    of_evidence = [one for one in repairs if one.table in EVIDENCE_TABLES]
    of_rows = {one.table: one for one in repairs if one.table in ROW_TABLES}
    versions = versions_after_repair(catalog, repairs, rows_by_table(catalog))
    doubted = {name for name, one in of_rows.items() if one.is_resumed} | {
        name
        for name in versions.keys() & ROW_TABLES
        for one in of_evidence
        if has_removals_after(name, versions[name], one.table, versions[one.table])
    }
    for one in of_evidence:
        if one.table == SPANS_TABLE:
            table_of = partial(_table_after_repair, catalog, repairs)
            save_dropped_losses(settings, table_of, [version.location for version in one.skipped])
    readable = {name for name, one in of_rows.items() if one.was == one.version.location}
    blocked = {name: _block_table(catalog, name) for name in sorted(doubted | readable)}
    rows = rows_by_table(catalog)
    # The evidence goes back first, because a withdrawal reads it.
    done = [one for one in of_evidence if _apply_repair(catalog, one, rows[one.table])]
    mark_saved_losses(settings, catalog)
    with closing(LostCommits(settings)) as lost:
        for name, repair in of_rows.items():
            withdraws_all = name in doubted or not versions[name].snapshots
            withdrawn = lost.withdraw(name, 0 if withdraws_all else versions[name].last_updated_ms)
            if _apply_repair(catalog, repair, rows[name]):
                done.append(replace(repair, withdrawn=withdrawn))
        for name in blocked.keys() - of_rows.keys():
            withdrawn = lost.withdraw(name, 0)
            point_to(catalog, rows[name], blocked[name])
            if done:
                done[0] = replace(done[0], withdrawn=_merged(done[0].withdrawn, withdrawn))
        for name in doubted:
            lost.forget_followed(name, EVIDENCE_TABLES)
    for repair in done:
        _rename_skipped_versions(settings, repair)
    return done


def _table_after_repair(catalog: SqlCatalog, repairs: list[Repair], name: str) -> Table:
    location = next((one.version.location for one in repairs if one.table == name), None)
    if location is None:
        return catalog.load_table((NAMESPACE, name))
    io = load_file_io(catalog.properties, location)
    return Table((NAMESPACE, name), read_metadata(io.new_input(location)), location, io, catalog)


def _rename_skipped_versions(settings: TableSettings, repair: Repair) -> None:
    """Rename the versions that were given up, so that a later rebuild does not withdraw time for them again."""
    for version in repair.skipped:
        files, path = file_system(version.location, settings.properties)
        with suppress(FileNotFoundError):
            files.move(path, f"{path}.given-up")


def _block_table(catalog: SqlCatalog, name: str) -> str:
    """Make a table unreadable, and return the metadata file that the catalog named.

    If the process ends before the table's evidence is right, reads fail, and the next rebuild finishes the work.
    """
    while True:
        row = rows_by_table(catalog)[name]
        location = str(row.metadata_location)
        if point_to(catalog, row, f"{location.rpartition('/')[0]}/{version_number(location):05d}{UNFINISHED}"):
            return location


def _merged(first: Claims, second: Claims) -> Claims:
    return {key: union([*first.get(key, ()), *second.get(key, ())]) for key in first | second}


def _apply_repair(catalog: SqlCatalog, repair: Repair, row: CatalogRow) -> bool:
    """Point the catalog at a repair's version. Return False if a writer has moved the table's entry meanwhile."""
    return point_to(catalog, row, recorded_location(catalog, repair))
