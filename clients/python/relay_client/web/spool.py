"""Holds the rows of a response, in a temporary file if they are many.

A response begins with its status and what is missing, which are certain only when all rows have been read.
"""

from __future__ import annotations

import tempfile
import weakref
from collections.abc import Iterable, Iterator
from typing import IO, TYPE_CHECKING

from relay.errors import StorageError
from relay_client.web.problems import ApiError

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Spool"]

_HELD_BYTES_MAX = 16 << 20
_FILE_BYTES_MAX = 512 << 20
"""The size limit of the temporary file, which may share its disk with recorded data."""


class Spool:
    """A buffer of pages of rows. The constructor blocks to read them all; iteration yields them, or one empty table.

    Raises:
        ApiError: the pages exceed the size limit.
        StorageError: the file cannot be written.
    """

    def __init__(self, pages: Iterable[pa.Table], schema: pa.Schema) -> None:
        self.rows = 0
        self._schema = schema
        self._held: list[pa.Table] = []
        self._file: IO[bytes] | None = None
        self._sizes: list[int] = []
        seen_bytes = 0
        for page in filter(len, pages):
            self.rows += len(page)
            seen_bytes += page.nbytes
            if seen_bytes <= _HELD_BYTES_MAX:
                self._held.append(page)
            else:
                self._write(page)

    def __iter__(self) -> Iterator[pa.Table]:
        import pyarrow as pa

        yield from self._held if self.rows else [self._schema.empty_table()]
        if self._file is not None:
            self._file.seek(0)
            options = pa.ipc.IpcReadOptions(use_threads=False)
            for size in self._sizes:
                yield pa.ipc.open_stream(self._file.read(size), options=options).read_all()

    def _write(self, page: pa.Table) -> None:
        import pyarrow as pa

        packed = pa.BufferOutputStream()
        options = pa.ipc.IpcWriteOptions(compression="lz4", use_threads=False)
        with pa.ipc.new_stream(packed, page.schema, options=options) as writer:
            writer.write_table(page)
        self._sizes.append(packed.tell())
        if sum(self._sizes) > _FILE_BYTES_MAX:
            message = f"expected at most {_FILE_BYTES_MAX >> 20} MiB of compressed rows, but the range has more"
            raise ApiError(400, "INVALID_RANGE", f"{message}; request it in parts", "start")
        try:
            if self._file is None:
                self._file = tempfile.TemporaryFile(prefix="relay-web-")  # noqa: SIM115
                weakref.finalize(self, self._file.close)
            self._file.write(packed.getvalue())
            self._file.flush()
        except OSError as error:
            raise StorageError(
                f"the web server cannot write a temporary file: {error.strerror}; make room, or request less"
            ) from error
