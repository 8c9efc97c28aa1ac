"""Reads a table's metadata file. Parsing costs more than reading, so a process parses each version once."""

from __future__ import annotations

import hashlib
import io
import threading
from copy import copy
from typing import Any, Self

from cachetools import LRUCache
from pyiceberg.io import InputFile
from pyiceberg.serializers import Compressor, FromByteStream
from pyiceberg.table.metadata import TableMetadata, TableMetadataV2

__all__ = ["read_metadata"]

_TABLES_MAX = 64
_NEWEST: LRUCache[str, tuple[bytes, TableMetadata]] = LRUCache(_TABLES_MAX)
"""By folder, the version that was read last, with the digest of its file."""
_LOCK = threading.Lock()


class _SharedMetadata(TableMetadataV2):
    """Table metadata that shares its snapshots. PyIceberg deep-copies them for each update, but never mutates them."""

    def __deepcopy__(self, memo: dict[int, Any] | None = None) -> Self:
        return copy(self)


def read_metadata(file: InputFile) -> TableMetadata:
    """Return what a metadata file holds now. It is always read, so damage is noticed."""
    with file.open() as stream:
        data = stream.read()
    folder = file.location.rpartition("/")[0].removeprefix("file://")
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
