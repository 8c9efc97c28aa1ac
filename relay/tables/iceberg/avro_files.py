"""Reads and writes Avro files with PyIceberg's codecs, which are built once for each schema.

PyIceberg builds them for each file, and that takes many times as long as the few records of a commit do.
"""

from __future__ import annotations

import hashlib
import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from typing import Any

from pyiceberg.avro.codecs import AVRO_CODEC_KEY
from pyiceberg.avro.codecs.deflate import DeflateCodec
from pyiceberg.avro.decoder import new_decoder
from pyiceberg.avro.encoder import BinaryEncoder
from pyiceberg.avro.file import MAGIC, META_SCHEMA, SYNC_SIZE, AvroFileHeader
from pyiceberg.avro.reader import Reader
from pyiceberg.avro.resolver import construct_reader, construct_writer, resolve_reader, resolve_writer
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record
from pyiceberg.types import StructType
from pyiceberg.utils.schema_conversion import AvroSchemaConversion

__all__ = [
    "AvroDecoder",
    "AvroEncoder",
    "avro_header",
    "fails_avro_checksum",
    "is_readable_avro",
    "is_whole_avro",
    "rewritten_avro",
]

_SCHEMA_KEY = "avro.schema"
_SCHEMAS_MAX = 64
_CHECKSUM_TAG = b"\xc7relay\x8e\x01"
"""Begins a sync marker whose other eight bytes are a checksum. Avro leaves the marker's bytes to the writer."""
_HEADER_READER = construct_reader(META_SCHEMA, {-1: AvroFileHeader})
_HEADER_WRITER = construct_writer(META_SCHEMA)


def avro_header(data: bytes) -> dict[str, str]:
    """Return the keys and values of a file's header."""
    header: AvroFileHeader = _HEADER_READER.read(new_decoder(data))
    return header.meta


def is_whole_avro(data: bytes) -> bool:
    """Return whether an Avro file ends where its header or a block ends."""
    marker = data[-SYNC_SIZE:]
    # The header's map ends with a zero byte, then comes the marker that also ends each block.
    return data.startswith(MAGIC) and any(marker) and b"\0" + marker in data


def fails_avro_checksum(data: bytes) -> bool:
    """Return whether a whole file's bytes have changed. Files of other engines and of 0.6.0 have no checksum."""
    marker = data[-SYNC_SIZE:]
    return marker.startswith(_CHECKSUM_TAG) and marker != _checksum_marker(*data.split(marker))


def is_readable_avro(data: bytes) -> bool:
    """Return whether all records of a file can be decoded by its own schema."""
    if not is_whole_avro(data):
        return False
    try:
        rewritten_avro(data, lambda *_: None)
    except Exception:  # noqa: BLE001 - the codecs raise errors of many types for damaged bytes
        return False
    return True


class AvroDecoder:
    """Reads files of any compatible schema as records of one. ``types`` and ``enums`` are by field id."""

    def __init__(
        self, schema: Schema, types: dict[int, Callable[..., Any]], enums: dict[int, Callable[..., Enum]]
    ) -> None:
        def reader_for_schema(text: str) -> Reader:
            return resolve_reader(AvroSchemaConversion().avro_to_iceberg(json.loads(text)), schema, types, enums)

        self._reader_of = lru_cache(_SCHEMAS_MAX)(reader_for_schema)

    def records(self, data: bytes) -> Iterator[Any]:
        """Yield a file's records.

        Raises:
            ValueError: it is damaged.
        """
        source = new_decoder(data)
        header: AvroFileHeader = _HEADER_READER.read(source)
        reader = self._reader_of(_schema_text(header.meta))
        codec = header.compression_codec()
        while source.tell() < len(data):
            count = source.read_int()
            size = source.read_int()
            # PyIceberg's decoder does not check a length against its buffer.
            if size < 0 or not data.startswith(header.sync, source.tell() + size):
                raise ValueError("expected the sync marker after an Avro block, found other bytes")
            stored = source.read(size)
            source.skip(SYNC_SIZE)
            block = new_decoder(codec.decompress(stored) if codec else stored)
            for _ in range(count):
                yield reader.read(block)


class AvroEncoder:
    """Writes files of one schema, with all records in one compressed block."""

    def __init__(self, name: str, *, file_schema: Schema, record_schema: Schema) -> None:
        self._writer = resolve_writer(record_schema=record_schema, file_schema=file_schema)
        text = json.dumps(AvroSchemaConversion().iceberg_to_avro(file_schema, schema_name=name))
        self._header = {_SCHEMA_KEY: text, AVRO_CODEC_KEY: "deflate"}

    def encode(self, records: Iterable[Any], header: Mapping[str, str]) -> bytes:
        """Return a file's content."""
        block = io.BytesIO()
        into_block = BinaryEncoder(block)
        count = 0
        for record in records:
            self._writer.write(into_block, record)
            count += 1
        head = io.BytesIO()
        _HEADER_WRITER.write(BinaryEncoder(head), AvroFileHeader(MAGIC, {**header, **self._header}, bytes(SYNC_SIZE)))
        body = io.BytesIO()
        into_body = BinaryEncoder(body)
        into_body.write_int(count)
        into_body.write_bytes(DeflateCodec.compress(block.getvalue())[0])
        parts = head.getvalue()[:-SYNC_SIZE], body.getvalue()
        sync = _checksum_marker(*parts)
        return b"".join(part + sync for part in parts)


def rewritten_avro(data: bytes, change: Callable[[Record, StructType], None]) -> bytes:
    """Return a file with each record changed in place. Its own schema keeps the fields that only Spark writes.

    Raises:
        ValueError: it is damaged.
    """
    if fails_avro_checksum(data):
        raise ValueError("expected an Avro file that matches its checksum, found other bytes")
    header = avro_header(data)
    fields, decoder, encoder = _codecs(_schema_text(header))
    records = list(decoder.records(data))
    for record in records:
        change(record, fields)
    return encoder.encode(records, header) if records else data


@lru_cache(_SCHEMAS_MAX)
def _codecs(text: str) -> tuple[StructType, AvroDecoder, AvroEncoder]:
    described = json.loads(text)
    schema = AvroSchemaConversion().avro_to_iceberg(described)
    encoder = AvroEncoder(described["name"], file_schema=schema, record_schema=schema)
    return schema.as_struct(), AvroDecoder(schema, {}, {}), encoder


def _checksum_marker(*parts: bytes) -> bytes:
    """Return the sync marker of a file with these bytes around its markers."""
    digest = hashlib.blake2b(b"".join(parts), digest_size=SYNC_SIZE - len(_CHECKSUM_TAG))
    return _CHECKSUM_TAG + digest.digest()


def _schema_text(header: Mapping[str, str]) -> str:
    if _SCHEMA_KEY not in header:
        raise ValueError("expected a schema in the Avro header, found none")
    return header[_SCHEMA_KEY]
