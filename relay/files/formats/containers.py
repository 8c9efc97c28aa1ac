"""Chooses the container of a file by its first bytes, and reads the Arrow formats."""

from __future__ import annotations

import mmap
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from relay.errors import SettingsError
from relay.files.content import FileContent
from relay.files.formats.delimited import delimited_table
from relay.files.formats.documents import json_table
from relay.files.formats.nautilus import is_nautilus, nautilus_table
from relay.files.formats.parquet import parquet_batches, without_long_text
from relay.files.formats.workbooks import is_workbook, workbook_table
from relay.files.source import BATCH_ROWS, RawTable, check_width

__all__ = ["open_raw_table"]


def open_raw_table(path: Path, sheet: str = "") -> RawTable:
    """Return the uninterpreted table of a file in any supported container."""
    if is_workbook(path):
        return workbook_table(path, sheet)
    content = FileContent(path)
    if content.compression and content.head.startswith(b"PK\x03\x04"):
        table = _packed_workbook_table(content, sheet)
    elif content.head.startswith((b"PAR1", b"ARROW1", b"\xff\xff\xff\xff")):
        table = _arrow_table(content)
    elif re.match(r"\s*(\{|\[\s*[\[\]{\"\d])", content.head[:4096].decode(content.encoding, "ignore")):
        table = json_table(content)
    else:
        table = delimited_table(content)
    return replace(table, container=", ".join(filter(None, (table.container, content.compression))))


def _packed_workbook_table(content: FileContent, sheet: str) -> RawTable:
    with content.open() as stream, tempfile.NamedTemporaryFile(prefix="relay-workbook-") as file:
        shutil.copyfileobj(stream, file)
        file.flush()
        if not is_workbook(Path(file.name)):
            raise SettingsError("expected a table or an .xlsx workbook in the archive, found a zip; unpack it first")
        return workbook_table(Path(file.name), sheet)


def _arrow_table(content: FileContent) -> RawTable:
    unpacked = _decompress_to_buffer(content) if content.compression else None
    is_parquet = content.head.startswith(b"PAR1")
    is_stream = content.head.startswith(b"\xff")
    open_ipc = pa.ipc.open_stream if is_stream else pa.ipc.open_file

    def open_file() -> pa.NativeFile:
        return pa.OSFile(str(content.path)) if unpacked is None else pa.BufferReader(unpacked)

    def read(file: pa.NativeFile, names: Sequence[str]) -> Iterator[tuple[pa.RecordBatch, float]]:
        if is_parquet:
            yield from parquet_batches(file, names)
        elif is_stream:
            yield from ((batch, file.tell() / file.size()) for batch in open_ipc(file))
        else:
            reader = open_ipc(file)
            count = reader.num_record_batches
            yield from ((reader.get_batch(index), (index + 1) / count) for index in range(count))

    with open_file() as file:
        schema = pq.read_schema(file) if is_parquet else open_ipc(file).schema
    header = tuple(schema.names)

    def batches(positions: Sequence[int]) -> Iterator[list[pa.Array]]:
        names = [header[at] for at in positions]
        with open_file() as file:
            for batch, content.fraction_read in read(file, names):
                for start in range(0, len(batch), BATCH_ROWS):
                    yield [without_long_text(batch[name].slice(start, BATCH_ROWS)) for name in names]

    container = "Parquet" if is_parquet else "Feather"
    table = RawTable(container, header, check_width(len(header)), batches, lambda: content.fraction_read)
    return nautilus_table(table, schema) if is_nautilus(schema) else table


def _decompress_to_buffer(content: FileContent) -> pa.Buffer:
    """Return the decompressed file as a memory-mapped buffer, because Arrow formats need random access."""
    with content.open() as stream, tempfile.TemporaryFile() as file:
        shutil.copyfileobj(stream, file)
        file.flush()
        return pa.py_buffer(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
