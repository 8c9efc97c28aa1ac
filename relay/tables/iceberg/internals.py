"""All that we use of PyIceberg's private classes and functions. Its version is pinned for the sake of this module.

To upgrade it, compare each name below with the new source, and run ``tests/integration/relay/tables``. The other
place to look at is :mod:`relay.tables.iceberg.sql_catalog`, which overrides three hooks of the public ``SqlCatalog``.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Self

import pyarrow as pa
from cachetools import LRUCache, cached
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import BooleanExpression
from pyiceberg.expressions.visitors import _StrictMetricsEvaluator
from pyiceberg.io import OutputFile
from pyiceberg.io.pyarrow import _get_parquet_writer_kwargs, _pyarrow_to_schema_without_ids
from pyiceberg.manifest import (
    DEFAULT_READ_VERSION,
    MANIFEST_ENTRY_SCHEMAS,
    MANIFEST_LIST_FILE_SCHEMAS,
    DataFile,
    DataFileContent,
    FileFormat,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestListWriterV2,
    ManifestWriterV2,
    PartitionFieldSummary,
    _inherit_from_manifest,
)
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.table import Table, Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.update import TableRequirement, TableUpdate, update_table_metadata

from relay.tables.iceberg.avro_files import AvroDecoder, AvroEncoder

__all__ = [
    "HeaderManifestWriter",
    "LeanTransaction",
    "ListWriter",
    "all_rows_match",
    "decode_live_entries",
    "decode_manifest_list",
    "iceberg_schema",
    "manifest_field_values",
    "parquet_options",
]

_LISTS = AvroDecoder(
    MANIFEST_LIST_FILE_SCHEMAS[DEFAULT_READ_VERSION],
    {-1: ManifestFile, 508: PartitionFieldSummary},
    {517: ManifestContent},
)
_MANIFESTS = AvroDecoder(
    MANIFEST_ENTRY_SCHEMAS[DEFAULT_READ_VERSION],
    {-1: ManifestEntry, 2: DataFile},
    {0: ManifestEntryStatus, 101: FileFormat, 134: DataFileContent},
)
"""The numbers are field ids of Iceberg's specification, and -1 is the whole record."""


class LeanTransaction(Transaction):
    """A transaction whose cost does not grow with the number of snapshots, and that never commits blindly.

    The plain one deep-copies all snapshots about twenty times a commit, which after a few hundred small commits is
    most of a commit's time. Nobody changes the copy, so one for each staged change is enough.

    The plain one also moves a change that lost a race onto the new head without reading it: an append that was
    decided on an empty range would then double its keys. Here the conflict is raised, and the writer starts over.

    Args:
        table: to be changed; the change is committed at the end of the ``with`` block.
    """

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self._built: tuple[TableMetadata, tuple[TableUpdate, ...], TableMetadata] | None = None

    def __enter__(self) -> Self:
        return self

    @property
    def table(self) -> Table:
        """The table without the staged updates."""
        return self._table

    @property
    def table_metadata(self) -> TableMetadata:
        """Metadata with the staged updates, rebuilt only when the table or the updates have changed."""
        base = self._table.metadata
        updates = self._updates
        if self._built is None or self._built[0] is not base or self._built[1] is not updates:
            self._built = (base, updates, update_table_metadata(base, updates) if updates else base)
        return self._built[2]

    def stage(self, updates: tuple[TableUpdate, ...], requirements: tuple[TableRequirement, ...] = ()) -> None:
        """Stage updates, and the requirements that the table must meet at the commit."""
        self._stage(updates, requirements)

    def _rebuild_snapshot_updates(self) -> None:
        """Raise instead of letting PyIceberg retry a conflicting commit on the new head. The caller must decide."""
        raise CommitFailedException("the table has another head by now; decide again on it")


class HeaderManifestWriter(ManifestWriterV2):
    """Writes a manifest with further keys in its Avro header, and with all entries in one compressed block."""

    def __init__(self, metadata: TableMetadata, spec_id: int, output: OutputFile, snapshot_id: int) -> None:
        super().__init__(metadata.specs()[spec_id], metadata.schema(), output, snapshot_id, "deflate")
        self.header: Mapping[str, str] = {}

    def new_writer(self) -> Any:
        return _SingleBlockAvroFile(self._output_file, self._encoder(), {**self._meta, **self.header})

    @cached(LRUCache(64), key=lambda self: str(self._spec.partition_type(self._schema)), lock=threading.Lock())
    def _encoder(self) -> AvroEncoder:
        return AvroEncoder(
            "manifest_entry",
            file_schema=self._with_partition(self.version),
            record_schema=self._with_partition(DEFAULT_READ_VERSION),
        )


class ListWriter(ManifestListWriterV2):
    """Writes a manifest list."""

    _writer: Any

    def __enter__(self) -> Self:
        self._writer = _SingleBlockAvroFile(self._output_file, _list_encoder(), self._meta)
        return self


@cache
def _list_encoder() -> AvroEncoder:
    schemas = MANIFEST_LIST_FILE_SCHEMAS
    return AvroEncoder("manifest_file", file_schema=schemas[2], record_schema=schemas[DEFAULT_READ_VERSION])


class _SingleBlockAvroFile:
    """Stands in for ``AvroOutputFile``, which compresses each entry separately. That is slower and much larger."""

    def __init__(self, output_file: OutputFile, encoder: AvroEncoder, header: Mapping[str, str]) -> None:
        self.output_file = output_file
        self._encoder = encoder
        self._header = header
        self._records: list[object] = []

    def __enter__(self) -> Self:
        return self

    def write_block(self, objects: list[object]) -> None:
        self._records += objects

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None:
            with self.output_file.create(overwrite=True) as stream:
                stream.write(self._encoder.encode(self._records, self._header))


def decode_manifest_list(data: bytes) -> list[ManifestFile]:
    """Decode a manifest list from bytes, like PyIceberg's ``read_manifest_list``."""
    return list(_LISTS.records(data))


def decode_live_entries(manifest: ManifestFile, data: bytes) -> list[ManifestEntry]:
    """Decode a manifest's live entries from bytes, like PyIceberg's ``fetch_manifest_entry``."""
    entries = (one for one in _MANIFESTS.records(data) if one.status != ManifestEntryStatus.DELETED)
    return [_inherit_from_manifest(one, manifest) for one in entries]


def manifest_field_values(manifest: ManifestFile) -> list[Any]:
    """Return a manifest record's field values, from which an independent copy can be built.

    A record made with ``copy`` would share this list with the original.
    """
    return manifest._data


def all_rows_match(schema: Schema, matching: BooleanExpression) -> Callable[[DataFile], bool]:
    """Return a test of whether a file's statistics prove that all its rows match."""
    return _StrictMetricsEvaluator(schema, matching).eval


def parquet_options(properties: Mapping[str, str]) -> dict[str, Any]:
    """Return the arguments of pyarrow's writer that a table's properties ask for."""
    return _get_parquet_writer_kwargs(dict(properties))


def iceberg_schema(columns: pa.Schema) -> Schema:
    """Return the schema of a new table, with the field ids that a partition spec refers to."""
    return assign_fresh_schema_ids(_pyarrow_to_schema_without_ids(columns))
