"""Reads and writes a table's metadata file. A process parses each version, and encodes each snapshot, at most once."""

from __future__ import annotations

import hashlib
import io
import threading
from copy import copy
from typing import Any, Self

from cachetools import LRUCache
from pyiceberg.io import InputFile, OutputFile
from pyiceberg.serializers import Compressor, FromByteStream, ToOutputFile
from pyiceberg.table.metadata import TableMetadata, TableMetadataV2
from pyiceberg.table.snapshots import Snapshot

__all__ = ["read_metadata", "write_metadata"]

_TABLES_MAX = 64
_NEWEST: LRUCache[str, tuple[bytes, TableMetadata]] = LRUCache(_TABLES_MAX)
"""By folder, the version that was read or written last, with the digest of its file."""
_ENCODED: LRUCache[str, dict[int, tuple[Snapshot, bytes]]] = LRUCache(_TABLES_MAX)
"""By folder and ``id()``, the JSON of the snapshots that were written last. Holding each keeps its ``id()`` unique."""
_LOCK = threading.Lock()


class _SharedMetadata(TableMetadataV2):
    """Table metadata that shares its snapshots. PyIceberg deep-copies them for each update, but never mutates them."""

    def __deepcopy__(self, memo: dict[int, Any] | None = None) -> Self:
        return copy(self)


def read_metadata(file: InputFile) -> TableMetadata:
    """Return what a metadata file holds now. It is always read, so damage is noticed."""
    with file.open() as stream:
        data = stream.read()
    folder = _folder_of(file.location)
    digest = hashlib.sha256(data).digest()
    with _LOCK:
        known = _NEWEST.get(folder)
    if known is not None and known[0] == digest:
        return known[1]
    metadata = FromByteStream.table_metadata(io.BytesIO(data), compression=Compressor.get_compressor(file.location))
    if isinstance(metadata, TableMetadataV2):
        metadata = _SharedMetadata.model_construct(**dict(metadata))
    with _LOCK:
        _NEWEST[folder] = (digest, metadata)
    return metadata


def write_metadata(metadata: TableMetadata, file: OutputFile) -> None:
    """Write a new metadata file. The other catalogs of this process then need not parse it."""
    if not isinstance(metadata, _SharedMetadata) or metadata.current_snapshot_id is None:
        ToOutputFile.table_metadata(metadata, file)
        return
    folder = _folder_of(file.location)
    with _LOCK:
        known = _ENCODED.get(folder, {})
    encoded = {id(one): known.get(id(one)) or (one, one.model_dump_json().encode()) for one in metadata.snapshots}
    others = metadata.model_dump_json(exclude={"snapshots"}).encode().removesuffix(b"}")
    snapshots = b",".join(text for _, text in encoded.values())
    compress = Compressor.get_compressor(file.location).bytes_compressor()
    data = compress(b'%b,"snapshots":[%b]}' % (others, snapshots))
    with file.create() as stream:
        stream.write(data)
    digest = hashlib.sha256(data).digest()
    with _LOCK:
        _ENCODED[folder] = encoded
        _NEWEST[folder] = (digest, metadata)


def _folder_of(location: str) -> str:
    return location.rpartition("/")[0].removeprefix("file://")
