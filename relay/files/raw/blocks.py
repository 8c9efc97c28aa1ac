"""The files of raw messages. Each is a series of blocks, and ``zstdcat`` shows their text.

A block is a skippable zstd frame with its head, and an ordinary frame with its text. Numbers are little-endian::

    magic u32 | bytes of the rest of the head u32 | first_ns i64 | last_ns i64 | number u64 | text_bytes u32 |
    packed_bytes u32 | CRC-32 of the packed bytes u32 | has_markets u8 | stream, in UTF-8

A *stream* is the connections of one exchange, segment and kind in one process. Its blocks of messages have consecutive
numbers, so a missing number shows that messages are lost.

The text of a block of messages has a section for each connection; REST answers count as connection 0. A section starts
with a note, which is a line of JSON that the recorder adds. The note is dated when the connection opened, and has the
keys ``connection`` and ``bytes``, the length of the lines that follow.

In each file, a block with ``has_markets`` precedes a stream's first messages. It has the note ``source``, and a note
``market`` for each listing.
"""

from __future__ import annotations

import json
import re
import struct
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import pyarrow as pa

from relay.files.capture_lines import parse_line

__all__ = [
    "FILE_NS_MAX",
    "BlockHead",
    "RawFile",
    "file_name",
    "packed",
    "raw_files",
    "read_block_heads",
    "read_block_text",
    "sections",
]

FILE_NS_MAX: Final = 900 * 10**9
"""A file's blocks begin within this time after the time in its name."""
_MAGIC = 0x184D2A5D
_FRAME = struct.Struct("<II")
_HEAD = struct.Struct("<qqQIII?")
_STREAM_BYTES_MAX = 1_024
_NAME = re.compile(r"(\d{8}T\d{6}Z)-([0-9a-f]+)-(\d+)\.capture\.zst")
_CODEC = pa.Codec("zstd", compression_level=1)


class RawFile(NamedTuple):
    """A file of raw messages. ``place`` is its index among the files of the process ``writer``."""

    path: Path
    start_ns: int
    writer: str
    place: int


class BlockHead(NamedTuple):
    """A block's header, which is readable without decompression. ``offset`` is where the compressed bytes start."""

    first_ns: int
    last_ns: int
    number: int
    text_bytes: int
    packed_bytes: int
    checksum: int
    has_markets: bool
    stream: str
    offset: int


class Section(NamedTuple):
    """Where a connection's lines start and end in a block's text. A line break precedes each line."""

    connection: int
    url: str
    opened_ns: int
    start: int
    end: int


def file_name(start_ns: int, writer: str, place: int) -> str:
    """Return the name of a new file."""
    return f"{datetime.fromtimestamp(start_ns // 10**9, UTC):%Y%m%dT%H%M%SZ}-{writer}-{place}.capture.zst"


def raw_files(folder: Path) -> list[RawFile]:
    """Return the files of a folder, oldest first."""
    if not folder.is_dir():
        return []
    files = []
    for path in folder.iterdir():
        if found := _NAME.fullmatch(path.name):
            start_ns = int(datetime.fromisoformat(found[1]).timestamp()) * 10**9
            files.append(RawFile(path, start_ns, found[2], int(found[3])))
    return sorted(files, key=lambda one: one[1:])


def packed(text: bytes, stream: str, number: int, first_ns: int, last_ns: int, *, has_markets: bool = False) -> bytes:
    """Return a compressed block with its head. Compression releases the GIL."""
    body = _CODEC.compress(text, asbytes=True)
    head = _HEAD.pack(first_ns, last_ns, number, len(text), len(body), zlib.crc32(body), has_markets) + stream.encode()
    return b"".join((_FRAME.pack(_MAGIC, len(head)), head, body))


def read_block_heads(file: BinaryIO) -> Iterator[BlockHead]:
    """Yield the block headers until one is truncated or damaged. The caller may read the file between them."""
    offset = 0
    while True:
        file.seek(offset)
        data = file.read(_FRAME.size + _HEAD.size + _STREAM_BYTES_MAX)
        magic, length = _FRAME.unpack_from(data.ljust(_FRAME.size))
        if magic != _MAGIC or not _HEAD.size <= length <= len(data) - _FRAME.size:
            return
        stream = data[_FRAME.size + _HEAD.size : _FRAME.size + length].decode(errors="replace")
        head = BlockHead._make((*_HEAD.unpack_from(data, _FRAME.size), stream, offset + _FRAME.size + length))
        yield head
        offset = head.offset + head.packed_bytes


def read_block_text(file: BinaryIO, head: BlockHead) -> bytes | None:
    """Return a block's text; None if it is cut short or damaged."""
    file.seek(head.offset)
    body = file.read(head.packed_bytes)
    if zlib.crc32(body) != head.checksum:
        return None
    try:
        text: bytes = _CODEC.decompress(body, head.text_bytes, asbytes=True)
    except OSError, pa.ArrowException:
        return None
    return text


def sections(text: bytes) -> Iterator[Section]:
    """Yield the sections of a block of messages."""
    at = 0
    while (start := text.find(b"\n", at)) >= 0 and (note := parse_line(text[at:start])) is not None:
        fields = json.loads(note.text)
        yield Section(fields["connection"], note.url, note.time_ns, start, start + fields["bytes"])
        at = start + fields["bytes"] + 1
