"""Our own queries of the SQL catalog answer as PyIceberg's do, and the fixtures' copied tables equal created ones."""

import pytest
from pyiceberg.catalog.sql import SqlCatalog
from sqlalchemy import text

from relay.tables.catalog import open_catalog, open_table
from relay.tables.schema import TABLE_COLUMNS
from relay.tables.writer import open_writable_tables
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import lake_in


@pytest.mark.parametrize(
    ("change", "has_table"),
    [
        ("UPDATE iceberg_tables SET iceberg_type = NULL", True),
        ("ALTER TABLE iceberg_tables DROP COLUMN iceberg_type", True),
        ("DELETE FROM iceberg_namespace_properties", True),
        ("UPDATE iceberg_tables SET iceberg_type = 'VIEW'", False),
        ("UPDATE iceberg_tables SET catalog_name = 'other'", False),
        ("UPDATE iceberg_tables SET table_namespace = 'other'", False),
        ("UPDATE iceberg_tables SET metadata_location = NULL", False),
    ],
)
def test_tables_and_namespaces_are_found_as_by_pyiceberg(change, has_table, tmp_path):
    settings = lake_in(tmp_path)
    copied_tables(settings)
    with open_catalog(settings) as catalog, catalog.engine.begin() as connection:
        connection.execute(text(change))
    with open_catalog(settings) as ours, SqlCatalog(settings.catalog_name, uri=settings.catalog_uri) as theirs:
        assert ours.table_exists("market.ticks") == theirs.table_exists("market.ticks") == has_table
        for namespace in ("market", "other", "mark"):
            assert ours.namespace_exists(namespace) == theirs.namespace_exists(namespace)


def test_copied_tables_equal_created_ones_and_have_their_own_identity(tmp_path_factory):
    found = []
    identities = set()
    for make in (open_writable_tables, copied_tables, copied_tables):
        settings = lake_in(tmp_path_factory.mktemp("lake"))
        make(settings)
        with open_catalog(settings) as catalog:
            tables = [open_table(catalog, name).metadata for name in TABLE_COLUMNS]
        identities |= {one.table_uuid for one in tables}
        texts = [one.model_dump_json(exclude={"table_uuid", "last_updated_ms"}) for one in tables]
        found.append([one.replace(settings.warehouse, "") for one in texts])
    assert found[0] == found[1] == found[2]
    assert len(identities) == 3 * len(TABLE_COLUMNS)
