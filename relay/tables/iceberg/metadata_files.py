"""Reads and writes a table's metadata file. A process parses each version, and encodes each snapshot, at most once."""

from __future__ import annotations

import hashlib
import io
import json
import threading
import zlib
from collections.abc import Iterable, Mapping
from copy import copy
from typing import Any, Self

from cachetools import LRUCache
from pyiceberg.exceptions import ValidationError
from pyiceberg.io import InputFile, OutputFile
from pyiceberg.serializers import Compressor, FromByteStream, ToOutputFile
from pyiceberg.table.metadata import TableMetadata, TableMetadataV2
from pyiceberg.table.snapshots import Snapshot

__all__ = ["DAMAGE", "decode_metadata", "encode_metadata", "read_metadata", "write_metadata"]

DAMAGE = (FileNotFoundError, ValidationError, ValueError, EOFError, zlib.error)
"""What reading a missing or damaged metadata file raises."""
_CHECKSUM_KEY = "market-relay-crc32"
_CHECKSUM_FORMAT = b',"' + _CHECKSUM_KEY.encode() + b'":"%08x"}'
"""The last member of the JSON object. It covers all bytes before it. Other engines ignore it, and write none."""
_CHECKSUM_BYTES = len(_CHECKSUM_FORMAT % 0)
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
    _check_checksum(data, file.location)
    try:
        metadata = FromByteStream.table_metadata(io.BytesIO(data), compression=Compressor.get_compressor(file.location))
    except ValidationError as error:
        raise ValueError(f"{file.location} is truncated or altered") from error
    _check_current_snapshot(
        metadata.current_snapshot_id, (one.snapshot_id for one in metadata.snapshots), file.location
    )
    if isinstance(metadata, TableMetadataV2):
        metadata = _SharedMetadata.model_construct(**dict(metadata))
    with _LOCK:
        _NEWEST[folder] = (digest, metadata)
    return metadata


def write_metadata(metadata: TableMetadata, file: OutputFile) -> None:
    """Write a new metadata file. The other catalogs of this process then need not parse it."""
    if metadata.current_snapshot_id is None:
        ToOutputFile.table_metadata(metadata, file)
        return
    folder = _folder_of(file.location)
    with _LOCK:
        known = _ENCODED.get(folder, {})
    encoded = {id(one): known.get(id(one)) or (one, one.model_dump_json().encode()) for one in metadata.snapshots}
    others = metadata.model_dump_json(exclude={"snapshots"}).encode().removesuffix(b"}")
    snapshots = b",".join(text for _, text in encoded.values())
    compress = Compressor.get_compressor(file.location).bytes_compressor()
    data = compress(_close_with_checksum(b'%b,"snapshots":[%b]' % (others, snapshots)))
    with file.create() as stream:
        stream.write(data)
    digest = hashlib.sha256(data).digest()
    with _LOCK:
        _ENCODED[folder] = encoded
        if isinstance(metadata, _SharedMetadata):
            _NEWEST[folder] = (digest, metadata)


def decode_metadata(data: bytes, location: str) -> dict[str, Any]:
    """Return the JSON of a metadata file without its checksum, or raise ValueError if the file is damaged."""
    _check_checksum(data, location)
    try:
        metadata: dict[str, Any] = json.loads(data)
    except ValueError as error:
        raise ValueError(f"{location} is truncated or altered") from error
    metadata.pop(_CHECKSUM_KEY, None)
    ids = (one.get("snapshot-id") for one in metadata.get("snapshots", ()))
    _check_current_snapshot(metadata.get("current-snapshot-id"), ids, location)
    return metadata


def encode_metadata(metadata: Mapping[str, Any]) -> bytes:
    """Return the content of a metadata file with this JSON."""
    return _close_with_checksum(json.dumps(metadata).encode().removesuffix(b"}"))


def _close_with_checksum(members: bytes) -> bytes:
    return members + _CHECKSUM_FORMAT % zlib.crc32(members)


def _check_checksum(data: bytes, location: str) -> None:
    has_checksum = _CHECKSUM_KEY.encode() in data[-_CHECKSUM_BYTES:]
    if has_checksum and data[-_CHECKSUM_BYTES:] != _CHECKSUM_FORMAT % zlib.crc32(data[:-_CHECKSUM_BYTES]):
        raise ValueError(f"{location} differs from its checksum")


def _check_current_snapshot(current: int | None, ids: Iterable[int | None], location: str) -> None:
    """Refuse a file without the snapshot that it calls current, which PyIceberg would read as an empty table."""
    if current not in (None, -1) and current not in ids:
        raise ValueError(f"{location} lacks its current snapshot {current}")


def _folder_of(location: str) -> str:
    return location.rpartition("/")[0].removeprefix("file://")
