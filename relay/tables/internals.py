"""All that we use of PyIceberg's private classes and functions. Its version is pinned for the sake of this module.

To upgrade it, compare each name below with the new source, and run ``tests/integration/relay/tables``. The other
place to look at is :mod:`relay.tables.storage.sql_catalog`, which overrides two hooks of the public ``SqlCatalog``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from types import TracebackType
from typing import Any, Self

import pyarrow as pa
from pyiceberg.avro.file import AvroOutputFile
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import BooleanExpression
from pyiceberg.expressions.visitors import _StrictMetricsEvaluator
from pyiceberg.io import OutputFile
from pyiceberg.io.pyarrow import _determine_partitions, _get_parquet_writer_kwargs, _pyarrow_to_schema_without_ids
from pyiceberg.manifest import DEFAULT_READ_VERSION, DataFile, ManifestEntry, ManifestFile, ManifestWriterV2
from pyiceberg.partitioning import PartitionKey, PartitionSpec
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.table import Table, Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.update import TableRequirement, TableUpdate, update_table_metadata

__all__ = [
    "HeaderManifestWriter",
    "LeanTransaction",
    "all_rows_match",
    "fields_of",
    "iceberg_schema",
    "parquet_options",
    "partitions_of",
]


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
        """Add updates, and what the table must still be like at the commit."""
        self._stage(updates, requirements)

    def _rebuild_snapshot_updates(self) -> None:
        """Raise instead of letting PyIceberg retry a conflicting commit on the new head. The caller must decide."""
        raise CommitFailedException("the table has another head by now; decide again on it")


class HeaderManifestWriter(ManifestWriterV2):
    """Writes a manifest with further keys in its Avro header, and with all entries in one compressed block."""

    def __init__(self, metadata: TableMetadata, spec_id: int, output: OutputFile, snapshot_id: int) -> None:
        super().__init__(metadata.specs()[spec_id], metadata.schema(), output, snapshot_id, "deflate")
        self.header: Mapping[str, str] = {}

    def new_writer(self) -> AvroOutputFile[ManifestEntry]:
        return _OneBlock(
            output_file=self._output_file,
            file_schema=self._with_partition(self.version),
            record_schema=self._with_partition(DEFAULT_READ_VERSION),
            schema_name="manifest_entry",
            metadata={**self._meta, **self.header},
        )


class _OneBlock(AvroOutputFile[ManifestEntry]):
    """Writes all entries as one block. PyIceberg compresses each separately, which is slower and much larger."""

    def __enter__(self) -> AvroOutputFile[ManifestEntry]:
        self._entries: list[ManifestEntry] = []
        return super().__enter__()

    def write_block(self, objects: list[ManifestEntry]) -> None:
        self._entries += objects

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        super().write_block(self._entries)
        super().__exit__(kind, error, traceback)


def fields_of(manifest: ManifestFile) -> list[Any]:
    """Return the values from which a copy of a manifest's record is made; ``copy`` would share them."""
    return manifest._data


def all_rows_match(schema: Schema, matching: BooleanExpression) -> Callable[[DataFile], bool]:
    """Return a test of whether a file's statistics prove that all its rows match."""
    return _StrictMetricsEvaluator(schema, matching).eval


def parquet_options(properties: Mapping[str, str]) -> dict[str, Any]:
    """Return the arguments of pyarrow's writer that a table's properties ask for."""
    return _get_parquet_writer_kwargs(dict(properties))


def partitions_of(spec: PartitionSpec, schema: Schema, rows: pa.Table) -> Iterator[tuple[PartitionKey, pa.Table]]:
    """Yield the rows of each partition, in their order."""
    for part in _determine_partitions(spec, schema, rows):
        yield part.partition_key, part.arrow_table_partition


def iceberg_schema(columns: pa.Schema) -> Schema:
    """Return the schema of a new table, with the field ids that a partition spec refers to."""
    return assign_fresh_schema_ids(_pyarrow_to_schema_without_ids(columns))
