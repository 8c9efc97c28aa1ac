"""Empty tables for fixtures, copied from ones that the product has created once in this process."""

import json
import sqlite3
import tempfile
import time
import uuid
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import NamedTuple

from relay.tables import TableSettings
from relay.tables.catalog import ensure_tables, open_catalog
from relay.tables.writer import TableWriter, open_writable_tables

__all__ = ["copied_tables"]


class _Template(NamedTuple):
    """The catalog's file, and the text of each metadata file by its path within the warehouse."""

    warehouse: str
    catalog: bytes
    metadata: dict[Path, str]


def copied_tables(settings: TableSettings) -> TableWriter:
    """Like ``open_writable_tables``, but cheap for new local tables. Not for tests of their creation."""
    catalog = Path(settings.catalog_uri.removeprefix("sqlite:///"))
    warehouse = Path(settings.warehouse.removeprefix("file://"))
    is_plain = settings == TableSettings(f"sqlite:///{catalog}", f"file://{warehouse}")
    if not is_plain or catalog.exists() or warehouse.exists():
        return open_writable_tables(settings)
    template = _template()
    for name, text in template.metadata.items():
        metadata = json.loads(text)
        metadata["location"] = metadata["location"].replace(template.warehouse, settings.warehouse)
        metadata["table-uuid"] = str(uuid.uuid4())
        metadata["last-updated-ms"] = time.time_ns() // 10**6
        (warehouse / name).parent.mkdir(parents=True)
        (warehouse / name).write_text(json.dumps(metadata, separators=(",", ":"), ensure_ascii=False))
    _write_catalog(template, catalog, settings.warehouse)
    return TableWriter(open_catalog(settings))


def _write_catalog(template: _Template, path: Path, warehouse: str) -> None:
    """A reader may be waiting for the file, so it appears whole."""
    draft = path.with_suffix(".draft")
    draft.write_bytes(template.catalog)
    change = "UPDATE iceberg_tables SET metadata_location = replace(metadata_location, ?, ?)"
    with closing(sqlite3.connect(draft)) as database, database:
        database.execute(change, (template.warehouse, warehouse))
    draft.rename(path)


@cache
def _template() -> _Template:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "catalog.db")
        warehouse = Path(folder, "warehouse")
        settings = TableSettings(f"sqlite:///{path}", f"file://{warehouse}")
        with closing(open_catalog(settings)) as catalog:
            ensure_tables(catalog)
        metadata = {one.relative_to(warehouse): one.read_text() for one in warehouse.rglob("*") if one.is_file()}
        return _Template(settings.warehouse, path.read_bytes(), metadata)
