"""Batches into a file that appears whole or not at all."""

from __future__ import annotations

import gzip
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from relay.errors import StorageError
from relay_client.export.text import csv_header, csv_lines

__all__ = ["STANDARD_OUTPUT", "write_batches"]

STANDARD_OUTPUT = Path("-")


def write_batches(batches: Iterable[pa.RecordBatch], path: Path, container: str) -> int:
    """Write ``parquet``, ``feather`` or ``csv`` (compressed for a name in ``.gz``), and return the number of rows.

    Without a batch, no file is written.
    """
    rest, count = iter(batches), 0
    if (first := next(rest, None)) is None:
        return 0
    with _opened(path) as file, ExitStack() as stack:
        if container == "parquet":
            write = stack.enter_context(pq.ParquetWriter(file, first.schema, compression="zstd")).write_batch
        elif container == "feather":
            options = pa.ipc.IpcWriteOptions(compression="lz4")
            write = stack.enter_context(pa.ipc.new_file(file, first.schema, options=options)).write_batch
        else:
            text = stack.enter_context(gzip.GzipFile("", "wb", 4, file, 0)) if path.suffix == ".gz" else file
            text.write(csv_header(first.schema.names))
            write = lambda batch: text.write(csv_lines(batch.columns))  # noqa: E731
        for batch in chain([first], rest):
            write(batch)
            count += len(batch)
    return count


@contextmanager
def _opened(path: Path) -> Iterator[Any]:
    if path == STANDARD_OUTPUT:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    unfinished = path.with_name(f".{path.name}.unfinished")
    try:
        with ExitStack() as stack:
            path.parent.mkdir(parents=True, exist_ok=True)
            stack.callback(unfinished.unlink, missing_ok=True)
            with unfinished.open("wb") as file:
                yield file
            unfinished.replace(path)
    except OSError as error:
        raise StorageError(f"cannot write {path}: {error}") from error
