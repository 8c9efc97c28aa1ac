"""The data files of tables: where they lie, as earlier releases wrote them, compacted, and damaged."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pyarrow.parquet as pq

from relay.tables import TableSettings
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.iceberg import data_files
from relay.tables.iceberg.encodings import usual_encodings
from relay.tables.iceberg.files import plain_path
from relay.tables.upkeep.maintenance import MAINTAINED_TABLES, CompactionRules, TableMaintenance

_ALL_CLOSED_NS = 2**62


def stored_paths(lake: TableSettings, name: str) -> list[Path]:
    """Return the files of a table's head, the oldest first."""
    with open_catalog(lake) as catalog:
        table = existing_table(catalog, name)
        manifests = snapshot.manifests(table.io) if (snapshot := table.current_snapshot()) else []
        entries = [entry for manifest in manifests for entry in manifest.fetch_manifest_entry(table.io)]
    entries.sort(key=lambda entry: (entry.sequence_number, entry.data_file.file_path))
    return [Path(plain_path(entry.data_file.file_path)) for entry in entries]


def compact_all(lake: TableSettings) -> None:
    """Leave the files and manifests as maintenance does when all days are long past."""
    never = threading.Event()
    with closing(TableMaintenance(lake)) as tables:
        for name in MAINTAINED_TABLES:
            tables.rewrite_old_days(name, CompactionRules(), closed_before_ns=_ALL_CLOSED_NS, stopping=never)
            tables.tidy_manifests(name, closed_before_ns=_ALL_CLOSED_NS, stopping=never)


def flip(path: Path, place: int = 40, bit: int = 0) -> None:
    """Flip a bit of a file, by default in its first page."""
    with path.open("r+b") as file:
        file.seek(place)
        [byte] = file.read(1)
        file.seek(place)
        file.write(bytes([byte ^ 1 << bit]))


@contextmanager
def without_checksums(*, has_page_checksums: bool = False) -> Iterator[None]:
    """Write files without our checksums: as earlier releases do, or with those of pages as Spark does."""
    writer = pq.ParquetWriter

    def older_writer(*arguments: Any, **options: Any) -> pq.ParquetWriter:
        return writer(*arguments, **options | {"write_page_checksum": has_page_checksums})

    with (
        patch.object(pq, "ParquetWriter", older_writer),
        patch.object(data_files, "with_checksums", lambda file, *_, **__: [file]),
    ):
        yield


@contextmanager
def as_release_0_4_0() -> Iterator[None]:
    """Write files without checksums, and with the encoding of each column's type."""
    with without_checksums(), patch.object(data_files, "smallest_encodings", lambda _, own, __: usual_encodings(own)):
        yield
