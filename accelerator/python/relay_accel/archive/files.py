"""Exports and imports recordings as ZigBolt archive files: segments, sparse indexes and a catalog (spec 0025)."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, NamedTuple
from zlib import crc32

from relay_accel.archive.entries import PAYLOAD_BYTES_MAX
from relay_accel.archive.recording import Recording
from relay_accel.log.errors import invalid

__all__ = ["Imported", "export_files", "import_files"]

_PREFIX, _FIELDS = struct.Struct("<4sI"), struct.Struct("<QIi")
_OVERHEAD = 4 + _FIELDS.size
_CATALOG, _CATALOG_ROW = struct.Struct("<IH2xI"), struct.Struct("<IQQQQIIQ?3x")
_INDEX, _INDEX_ROW = struct.Struct("<IH2xIII"), struct.Struct("<IQQI")
_CATALOG_MAGIC, _INDEX_MAGIC = 0x5A424354, 0x5A424958


class Imported(NamedTuple):
    """How many messages were imported, and what could not be read."""

    messages: int
    problems: list[str]


def export_files(recording: Recording, folder: str | os.PathLike[str], *, index_interval: int = 1000) -> int:
    """Write a recording into an empty folder, and return the number of messages. The catalog is written last."""
    folder = Path(folder)
    if not 0 < index_interval < 1 << 32 or any(folder.glob("*")):
        raise invalid(f"expected an empty folder and a positive index_interval, got {folder} and {index_interval}")
    folder.mkdir(parents=True, exist_ok=True)
    segments, rows = recording.catalog(), []
    for number, segment in enumerate(segments):
        path, index = _segment_path(folder, number), []
        with _open_for_atomic_write(path) as file:
            for sequence, entry in enumerate(recording.replay(position=segment.start, limit=segment.messages)):
                if sequence % index_interval == 0:
                    index.append(_INDEX_ROW.pack(sequence, file.tell(), entry.timestamp_ns, entry.stream_id))
                length = (_OVERHEAD + len(entry.payload)).to_bytes(4, "little")
                body = _FIELDS.pack(entry.timestamp_ns, entry.stream_id, entry.type_id) + entry.payload
                file.writelines((_PREFIX.pack(length, crc32(body, crc32(length))), body))
            summary = (segment.start_ns, segment.end_ns, segment.stream_id, segment.messages, segment.payload_bytes)
            rows.append(_CATALOG_ROW.pack(number, 0, file.tell(), *summary, True))
        with _open_for_atomic_write(path.with_suffix(".idx")) as file:
            file.writelines([_INDEX.pack(_INDEX_MAGIC, 1, number, index_interval, len(index)), *index])
    with _open_for_atomic_write(folder / "catalog.zbct") as file:
        file.writelines([_CATALOG.pack(_CATALOG_MAGIC, 2, len(rows)), *rows])
    return sum(segment.messages for segment in segments)


def import_files(folder: str | os.PathLike[str], recording: Recording) -> Imported:
    """Append a folder's segments to a recording. Damage ends only the segment that it is in."""
    folder, messages, problems = Path(folder), 0, []
    paths = set(folder.glob(f"segment_{'[0-9]' * 10}.dat"))
    if (catalog := folder / "catalog.zbct").exists():
        data = catalog.read_bytes()
        count, rest = divmod(len(data[_CATALOG.size :]), _CATALOG_ROW.size)
        if rest or not data.startswith(_CATALOG.pack(_CATALOG_MAGIC, 2, count)):
            problems.append(f"{catalog}: expected a catalog of version 2 whose count fits its size")
        else:
            paths |= {_segment_path(folder, row[0]) for row in _CATALOG_ROW.iter_unpack(data[_CATALOG.size :])}
    elif not paths:
        raise invalid(f"expected files named like segment_0000000000.dat in {folder}, found none")
    for path in sorted(paths):
        for body in _read_record_bodies(path, problems):
            time_ns, stream_id, type_id = _FIELDS.unpack_from(body)
            recording.append(body[_FIELDS.size :], stream_id=stream_id, type_id=type_id, timestamp_ns=time_ns)
            messages += 1
    return Imported(messages, problems)


def _read_record_bodies(path: Path, problems: list[str]) -> Iterator[bytes]:
    if not path.exists():
        problems.append(f"{path}: missing")
        return
    with path.open("rb") as file:
        while prefix := file.read(_PREFIX.size):
            at, size = file.tell() - len(prefix), int.from_bytes(prefix[:4], "little")
            body = file.read(size - 4) if 0 <= size - _OVERHEAD <= PAYLOAD_BYTES_MAX else b""
            if len(body) < _FIELDS.size or prefix != _PREFIX.pack(prefix[:4], crc32(body, crc32(prefix[:4]))):
                problems.append(f"{path}: the record at byte {at} is torn or damaged; the rest of the file was skipped")
                return
            yield body


def _segment_path(folder: Path, number: int) -> Path:
    return folder / f"segment_{number:010}.dat"


@contextmanager
def _open_for_atomic_write(path: Path) -> Iterator[BinaryIO]:
    temporary = path.with_suffix(".tmp")
    with temporary.open("wb") as file:
        yield file
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
