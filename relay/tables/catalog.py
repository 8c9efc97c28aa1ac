"""Opening the Iceberg catalog and making its tables."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import cast

import pyarrow as pa
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import (
    CommitFailedException,
    CommitStateUnknownException,
    NamespaceAlreadyExistsError,
    NoSuchTableError,
    RESTError,
    TableAlreadyExistsError,
)
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.table import Table
from pyiceberg.table.update import AddPartitionSpecUpdate
from pyiceberg.transforms import BucketTransform, DayTransform
from pyiceberg.types import StringType
from sqlalchemy import select
from sqlalchemy.exc import IntegrityError, SQLAlchemyError
from sqlalchemy.orm import Session

from relay.errors import RetryableError, SettingsError
from relay.protocol.codes import ErrorCode
from relay.tables.errors import RESTORE_ADVICE, SET_ASIDE_ADVICE, DamagedTableError, unreadable_file
from relay.tables.iceberg.checked_scans import CheckedTable
from relay.tables.iceberg.data_files import day_partition_spec
from relay.tables.iceberg.definitions import TICKER_BUCKETS, define_table
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.internals import LeanTransaction
from relay.tables.iceberg.recovery import DAMAGE, local_tables, roll_back
from relay.tables.iceberg.versions import stored_versions, table_location
from relay.tables.schema import (
    NAMESPACE,
    OHLC_TABLE,
    SERIES_TABLES,
    TABLE_COLUMNS,
)
from relay.tables.settings import TableSettings, catalog_type_from_uri

__all__ = [
    "TICKER_BUCKETS",
    "DamagedTableError",
    "TableSettings",
    "add_day_partition_spec",
    "check_catalog_name",
    "check_not_lost",
    "ensure_tables",
    "existing_table",
    "open_catalog",
    "open_sql_catalog",
    "open_table",
    "storage_errors",
    "ticker_bucket",
]

_VERSIONS_KEPT = "write.metadata.previous-versions-max"
_TABLE_PROPERTIES = {
    # Keep few metadata files, because each lists every snapshot.
    _VERSIONS_KEPT: "5",
    # Thousands of small commits: without merging every reader would open a manifest for each of them.
    "commit.manifest-merge.enabled": "true",
    "commit.manifest.min-count-to-merge": "20",
    "commit.retry.num-retries": "10",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.parquet.compression-codec": "zstd",
    "format-version": "2",
}

_CATALOGS = {
    "sql": "relay.tables.iceberg.sql_catalog.TimedSqlCatalog",
    "rest": "relay.tables.iceberg.rest_catalog.TimedRestCatalog",
}


def open_catalog(settings: TableSettings) -> Catalog:
    """Open the catalog.

    Raises:
        SettingsError: the address is of no known kind.
        RetryableError: the catalog does not answer.
    """
    kind = catalog_type_from_uri(settings.catalog_uri)
    properties = {
        "py-catalog-impl": _CATALOGS[kind],
        "uri": settings.catalog_uri,
        "warehouse": settings.warehouse,
        # Replaces connections that a database restart or a firewall has cut.
        "pool_pre_ping": "false" if settings.catalog_uri.startswith("sqlite") else "true",
        **_file_io_properties(settings.warehouse),
        **{name: value for name, value in settings.properties.items() if name != "type"},
    }
    with storage_errors("opening the catalog"):
        return load_catalog(settings.catalog_name, **properties)


def _file_io_properties(warehouse: str) -> dict[str, str]:
    if warehouse.startswith(("s3:", "s3a:", "s3n:")):
        return {"py-io-impl": "relay.tables.iceberg.object_store.ObjectStoreIO"}
    # Keep PyIceberg's default for these schemes, which is fsspec instead of pyarrow.
    if warehouse.startswith(("abfs", "wasb", "hf:")):
        return {}
    return {"py-io-impl": "relay.tables.iceberg.files.SyncedFileIO"}


@contextmanager
def open_sql_catalog(settings: TableSettings, *, what: str) -> Iterator[SqlCatalog]:
    """Open a catalog whose rows are to be read or written directly.

    Raises:
        SettingsError: it is a REST catalog.
        RetryableError: the catalog does not answer.
    """
    if catalog_type_from_uri(settings.catalog_uri) != "sql":
        raise SettingsError(
            f"expected an SQLite or PostgreSQL catalog to {what}, got a REST catalog; use its own tools"
        )
    with open_catalog(settings) as catalog:
        yield cast("SqlCatalog", catalog)


def ensure_tables(catalog: Catalog, *, rolls_back: bool = True) -> None:
    """Create the namespace and the tables that are missing, and give older tables the columns that were added since.

    Args:
        rolls_back: undo a job's newest commit if one of its files is lost.

    Raises:
        SettingsError: the catalog holds our tables under another catalog name, or has lost a table.
    """
    check_catalog_name(catalog)
    with suppress(NamespaceAlreadyExistsError, IntegrityError):
        catalog.create_namespace(NAMESPACE)
    if rolls_back and isinstance(catalog, SqlCatalog):
        for row in local_tables(catalog):
            if row.table_namespace == NAMESPACE:
                roll_back(catalog, row)
    for name, columns in TABLE_COLUMNS.items():
        # Another process may create the table first. A damaged table fails only the jobs that use it.
        with suppress(TableAlreadyExistsError, CommitFailedException, DamagedTableError):
            table = open_table(catalog, name)
            if table is None:
                check_not_lost(catalog, name)
                table = _create_table(catalog, name, columns)
            else:
                _add_missing_columns(table, columns)
                if table.properties.get(_VERSIONS_KEPT) == "20":  # Table formats 1 to 3 kept 20 metadata files.
                    table.transaction().set_properties({_VERSIONS_KEPT: "5"}).commit_transaction()
            if name in SERIES_TABLES and not is_local(table.location()):
                add_day_partition_spec(table)


def check_catalog_name(catalog: Catalog) -> None:
    """Refuse a wrong catalog name. An SQL catalog stores tables by it, and would look empty under another."""
    if not isinstance(catalog, SqlCatalog):
        return
    with Session(catalog.engine) as session:
        rows = select(CatalogRow.catalog_name).where(
            CatalogRow.table_namespace == NAMESPACE, CatalogRow.table_name == OHLC_TABLE
        )
        names = set(session.scalars(rows))
    if names and catalog.name not in names:
        raise SettingsError(
            f"expected catalog_name {' or '.join(sorted(names))}, under which the catalog holds the tables, got "
            f"{catalog.name}; give every process the same catalog_name"
        )


def check_not_lost(catalog: Catalog, name: str) -> None:
    """Refuse to recreate a table that the catalog has lost. A new table in its folder would hide the old rows."""
    if not isinstance(catalog, SqlCatalog):
        return
    location = table_location(catalog.properties["warehouse"], name)
    # Ignore version 0, which an interrupted creation leaves. Ask the catalog again, because another process may just
    # have created the table.
    has_commits = any(version.number > 0 for version in stored_versions(location, catalog.properties))
    if has_commits and not catalog.table_exists((NAMESPACE, name)):
        raise SettingsError(
            f"expected the catalog to name the table in {location}, but it does not; check catalog_uri, or if the "
            "catalog was lost, run `relay data rebuild-catalog`. If the table was dropped on purpose, remove its folder"
        )


def _add_missing_columns(table: Table, columns: pa.Schema) -> None:
    """Add columns, and allow null in columns that need it. Neither rewrites a row."""
    while missing := _columns_to_upgrade(columns, table):
        try:
            with table.update_schema() as change:
                change.union_by_name(pa.schema(missing))
        except CommitFailedException:
            table.refresh()  # another process is adding the same columns


def _columns_to_upgrade(columns: pa.Schema, table: Table) -> list[pa.Field]:
    is_required = {field.name: field.required for field in table.schema().fields}
    return [one for one in columns if one.name not in is_required or (one.nullable and is_required[one.name])]


def add_day_partition_spec(table: Table) -> None:
    """Add a second partition spec, by day only, so that one file can hold all ticker buckets."""
    if day_partition_spec(table.metadata) is not None:
        return
    days = [field for field in table.spec().fields if isinstance(field.transform, DayTransform)]
    spec = PartitionSpec(*days, spec_id=max(table.specs()) + 1)
    # A ValueError means that another process has just added the spec.
    with suppress(ValueError), LeanTransaction(table) as change:
        change.stage((AddPartitionSpecUpdate(spec=spec),))


def _create_table(catalog: Catalog, name: str, columns: pa.Schema) -> Table:
    """Create a table in one step. A transaction would copy its metadata for each field that it adds."""
    schema, spec, order = define_table(name, columns)
    properties = dict(_TABLE_PROPERTIES)
    return catalog.create_table((NAMESPACE, name), schema, partition_spec=spec, sort_order=order, properties=properties)


@lru_cache(16_384)
def ticker_bucket(ticker: str) -> int:
    """Return a ticker's partition of ``market.ticks``."""
    return BucketTransform(TICKER_BUCKETS).transform(StringType())(ticker) or 0


def open_table(catalog: Catalog | None, name: str) -> Table | None:
    """Load a table at its head, or None when it, or the whole catalog, does not exist (yet)."""
    if catalog is None:
        return None
    try:
        return CheckedTable.of(catalog.load_table((NAMESPACE, name)))
    except NoSuchTableError:
        return None
    except DAMAGE as error:
        raise DamagedTableError(
            f"table {NAMESPACE}.{name} cannot be opened, the catalog is outdated or its metadata file is damaged "
            f"({' '.join(str(error).split())[:300]}); {RESTORE_ADVICE}"
        ) from error


def existing_table(catalog: Catalog, name: str) -> Table:
    """Load a table at its head.

    Raises:
        RetryableError: it does not exist, or is unavailable.
    """
    with storage_errors(f"opening market.{name}"):
        table = open_table(catalog, name)
    if table is None:
        raise RetryableError(f"market.{name} does not exist; was it dropped?", code=ErrorCode.STORAGE)
    return table


@contextmanager
def storage_errors(what: str) -> Iterator[None]:
    """Translate what PyIceberg raises while catalog or store are unavailable.

    Raises:
        RetryableError: chained to the cause; reading again later may work.
    """
    try:
        yield
    except (RESTError, SQLAlchemyError, OSError, CommitStateUnknownException) as error:
        if location := unreadable_file(error):
            raise RetryableError(
                f"{what}: the data file {location} is gone. If maintenance has just replaced it, try again; "
                f"if it is lost, {SET_ASIDE_ADVICE}",
                code=ErrorCode.STORAGE,
            ) from error
        raise RetryableError(f"{what}: the tables cannot be reached: {error}", code=ErrorCode.STORAGE) from error
