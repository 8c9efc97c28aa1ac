"""The one writer of CSV, Parquet and Arrow files, for commands, exports and HTTP."""

from __future__ import annotations

import gzip
import io
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from relay.errors import StorageError
from relay.model.row_bytes import split_into_bounded_tables
from relay_client.common.csv_text import csv_header, csv_lines

__all__ = [
    "STANDARD_OUTPUT",
    "batch_writer",
    "encode_file_chunks",
    "open_for_atomic_write",
    "write_batches",
    "write_table",
]

STANDARD_OUTPUT = Path("-")
_CSV_CHUNK_ROWS = 8_192
_CSV_CHUNK_BYTES = 2 << 20
"""The most bytes of rows that are converted to CSV in one step."""
type Rows = pa.Table | pa.RecordBatch


@contextmanager
def batch_writer(file: Any, schema: pa.Schema, container: str) -> Iterator[Callable[[Rows], None]]:
    """Yield a function that appends rows to a file: ``parquet``, ``feather``, ``arrow`` (uncompressed) or ``csv``."""
    if container == "parquet":
        with pq.ParquetWriter(file, schema, compression="zstd") as parquet:
            yield parquet.write
    elif container == "csv":

        def write(rows: Rows) -> None:
            for part in split_into_bounded_tables(
                [pa.table(rows)], rows_max=_CSV_CHUNK_ROWS, bytes_max=_CSV_CHUNK_BYTES
            ):
                for batch in part.to_batches():
                    file.write(csv_lines(batch.columns))

        file.write(csv_header(schema.names))
        yield write
    else:
        options = pa.ipc.IpcWriteOptions(compression="lz4" if container == "feather" else None)
        with pa.ipc.new_file(file, schema, options=options) as arrow:
            yield arrow.write


def write_batches(batches: Iterable[Rows], path: Path, container: str) -> int:
    """Write a file and the folders above it, and return the number of rows. Without a batch, no file is written."""
    rest = iter(batches)
    if (first := next(rest, None)) is None:
        return 0
    count = 0
    with open_for_atomic_write(path, makes_folders=True) as file, batch_writer(file, first.schema, container) as write:
        for batch in chain([first], rest):
            write(batch)
            count += len(batch)
    return count


def write_table(rows: pa.Table, path: Path) -> None:
    """Write a table, even an empty one, in the file format that the path's suffix names."""
    with open_for_atomic_write(path) as file, batch_writer(file, rows.schema, path.suffix.removeprefix(".")) as write:
        write(rows)


def encode_file_chunks(pages: Iterator[pa.Table], container: str) -> Iterator[bytes]:
    """Encode one or more tables as a single file, and yield its bytes in chunks for an HTTP response."""
    file = _Pipe()
    factor = 1 if container == "csv" else 16
    first = next(pages)
    with batch_writer(file, first.schema, container) as write:
        for part in split_into_bounded_tables(
            chain([first], pages), rows_max=factor * _CSV_CHUNK_ROWS, bytes_max=factor * _CSV_CHUNK_BYTES
        ):
            write(part)
            yield file.take()
    yield file.take()


@contextmanager
def open_for_atomic_write(path: Path, *, makes_folders: bool = False) -> Iterator[Any]:
    """Open a file for an atomic write. A name that ends in ``.gz`` is compressed.

    Raises:
        StorageError: it cannot be written.
    """
    if path == STANDARD_OUTPUT:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    unfinished = path.with_name(f".{path.name}.unfinished")
    try:
        if makes_folders:
            path.parent.mkdir(parents=True, exist_ok=True)
        try:
            with ExitStack() as stack:
                file: Any = stack.enter_context(unfinished.open("wb"))
                if path.suffix == ".gz":
                    file = stack.enter_context(gzip.GzipFile("", "wb", 4, file, 0))
                yield file
            unfinished.replace(path)
        finally:
            unfinished.unlink(missing_ok=True)
    except OSError as error:
        raise StorageError(f"cannot write {path}: {error}") from error


class _Pipe(io.RawIOBase):
    """An in-memory file that buffers writes until :meth:`take` removes them."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self._parts.append(bytes(data))
        return len(self._parts[-1])

    def take(self) -> bytes:
        data = b"".join(self._parts)
        self._parts.clear()
        return data
