"""Aligned buffers and memory-mapped files."""

from __future__ import annotations

import ctypes
import mmap
import os
from typing import Self

__all__ = ["MappedFile", "aligned_buffer"]

_SYNC_FILE_RANGE_WRITE = 2


def aligned_buffer(length: int, alignment: int = 128) -> memoryview:
    """Return ``length`` writable zero bytes whose address is a multiple of ``alignment``, a power of two."""
    if length < 0 or alignment < 1 or alignment.bit_count() != 1:
        raise ValueError(f"expected a length of 0 or more and a power of two, got {length} and {alignment}")
    memory = bytearray(length + alignment)
    start = -ctypes.addressof(ctypes.c_char.from_buffer(memory)) % alignment
    return memoryview(memory)[start : start + length]


class MappedFile:
    """A file mapped for reading and writing.

    Disk space is reserved up front, so a full disk raises OSError here and not SIGBUS at a later write.

    Args:
        path: the file; created if it is missing and ``length`` is given.
        length: bytes to map; the whole file by default. A shorter file grows, a longer one is never truncated.

    Attributes:
        data: the mapped bytes.
    """

    def __init__(self, path: str | os.PathLike[str], length: int | None = None) -> None:
        if length is not None and length < 1:
            raise ValueError(f"length: expected 1 byte or more, got {length}")
        self._file = os.fdopen(os.open(path, os.O_RDWR | (os.O_CREAT if length else 0), 0o600), "r+b", buffering=0)
        try:
            length = length or os.fstat(self._file.fileno()).st_size
            if not length:
                raise ValueError(f"{path} is empty; pass the length to map")
            os.posix_fallocate(self._file.fileno(), 0, length)
            self.data = mmap.mmap(self._file.fileno(), length)
        except BaseException:
            self._file.close()
            raise

    def sync(self, *, wait: bool = True) -> None:
        """Write changed pages to disk. With ``wait=False``, start writing and return."""
        if wait:
            self.data.flush()
            return
        # Use sync_file_range, because msync(MS_ASYNC) does nothing on Linux.
        libc, whole = ctypes.CDLL(None, use_errno=True), ctypes.c_int64(0)
        if libc.sync_file_range(self._file.fileno(), whole, whole, _SYNC_FILE_RANGE_WRITE):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def close(self) -> None:
        """Unmap the file. Changes reach the disk eventually; call :meth:`sync` first to be sure."""
        self.data.close()
        self._file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_args: object) -> None:
        self.close()
