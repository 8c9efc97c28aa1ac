"""New tables are partitioned and sorted as the released ones, because one reader and one compaction serve both."""

import tarfile
from pathlib import Path

from pyiceberg.table.metadata import TableMetadataUtil

from relay.tables.catalog import ensure_tables, open_catalog
from tests.support.stored.lake import lake_in


def layout(metadata):
    name = metadata.schema().find_column_name
    order = metadata.sort_order_by_id(metadata.default_sort_order_id)
    return {
        "partitions": [(one.name, name(one.source_id), one.transform) for one in metadata.spec().fields],
        "order": [(name(one.source_id), one.transform, one.direction, one.null_order) for one in order.fields],
    }


def test_new_tables_have_the_layout_of_format_4(tmp_path):
    with tarfile.open(Path(__file__).parent / "v4" / "data.tar.xz") as archive:
        files = {one.name: archive.extractfile(one).read() for one in archive if one.name.endswith(".metadata.json")}
    newest = {Path(name).parents[1].name: content for name, content in sorted(files.items())}
    assert {"ticks", "ohlc", "books", "quotes"} <= newest.keys()
    catalog = open_catalog(lake_in(tmp_path))
    ensure_tables(catalog)
    for name, content in newest.items():
        released = TableMetadataUtil.parse_raw(content)
        assert layout(catalog.load_table(("market", name)).metadata) == layout(released), name
