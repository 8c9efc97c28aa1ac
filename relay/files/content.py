"""The bytes of a file, decompressed within limits. Formats are recognized by content, not by file name."""

from __future__ import annotations

import gzip
import io
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final

from relay.errors import SettingsError

__all__ = ["RATIO_MAX", "FileContent"]

DECOMPRESSED_BYTES_MAX: Final = 256 * 2**30
RATIO_MAX: Final = 200
"""The highest compression ratio that is accepted. Market data compresses about tenfold."""
_RATIO_FROM_BYTES = 16 * 2**20
_HEAD_BYTES = 256 * 1024
_BLOCK_BYTES = 2**20


class FileContent:
    """A plain, gzip, tar.gz or zip file that can be read more than once.

    Args:
        is_wanted: chooses among the members of a tar archive, by their names.

    Attributes:
        compression: ``gzip``, ``zip`` or empty.
        head: the first decompressed bytes.
        fraction_read: how much of the file on disk the latest read has consumed, from 0 to 1.
    """

    def __init__(self, path: Path, *, is_wanted: Callable[[str], bool] = lambda _: True) -> None:
        self.path = path
        self._is_wanted = is_wanted
        self._size = max(1, path.stat().st_size)
        self.fraction_read = 0.0
        with path.open("rb") as file:
            magic = file.read(4)
        self.compression = "gzip" if magic[:2] == b"\x1f\x8b" else "zip" if magic == b"PK\x03\x04" else ""
        self._is_tar = False
        self.head = self._read_head()
        if self.compression == "gzip" and self.head[257:262] == b"ustar":
            self._is_tar = True
            try:
                self.head = self._read_head()
            except tarfile.TarError as error:
                raise EOFError(str(error)) from error

    def _read_head(self) -> bytes:
        with self.open(is_head=True) as stream:
            return stream.read(_HEAD_BYTES)

    @property
    def encoding(self) -> str:
        """UTF-16 if a byte-order mark says so, else UTF-8, else Latin-1 as older Windows programs write."""
        if self.head[:2] in (b"\xff\xfe", b"\xfe\xff"):
            return "utf-16"
        try:
            self.head.decode()
        except UnicodeDecodeError as error:
            return "utf-8-sig" if error.start >= _HEAD_BYTES - 3 else "latin-1"
        return "utf-8-sig"

    @contextmanager
    def open(self, *, is_head: bool = False) -> Iterator[io.BufferedReader[Any]]:
        """Open the decompressed bytes. With ``is_head``, a tar archive's further members are not looked at."""
        with ExitStack() as stack:
            file = stack.enter_context(self.path.open("rb"))
            inner: Any = file
            if self.compression == "gzip":
                inner = stack.enter_context(gzip.GzipFile(fileobj=file))
            elif self.compression == "zip":
                inner = stack.enter_context(_open_only_member(stack.enter_context(zipfile.ZipFile(file))))
            if self._is_tar:
                archive = stack.enter_context(tarfile.open(fileobj=inner, mode="r:"))
                inner = stack.enter_context(_TarMember(archive, inner, self._is_wanted, is_head=is_head))
            yield io.BufferedReader(_CountingReader(self, file, inner))

    def verify(self) -> None:
        """Read the whole file, so that the checksum at the end of a compressed file is checked.

        Raises like any read.
        """
        with self.open() as stream:
            while stream.read(_BLOCK_BYTES):
                pass

    def count(self, *, stored: int, produced: int) -> None:
        """Note the progress of a read, and refuse a file that expands beyond the limits."""
        self.fraction_read = stored / self._size
        if self.compression and produced > min(DECOMPRESSED_BYTES_MAX, max(_RATIO_FROM_BYTES, RATIO_MAX * stored)):
            raise SettingsError(
                f"expected a file that expands at most {RATIO_MAX}-fold and to {DECOMPRESSED_BYTES_MAX >> 30} GiB, "
                f"found {produced} bytes in the first {stored}; if it is genuine, decompress it first"
            )


class _CountingReader(io.RawIOBase):
    def __init__(self, content: FileContent, file: IO[bytes], inner: io.BufferedIOBase) -> None:
        self._content = content
        self._file = file
        self._inner = inner
        self._produced = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._inner.readinto(memoryview(buffer)[: 4 * 2**20])
        self._produced += count
        self._content.count(stored=self._file.tell(), produced=self._produced)
        return count


class _TarMember(io.RawIOBase):
    """The only wanted member of a tar archive. A second one is detected only when the first has been read."""

    def __init__(
        self, archive: tarfile.TarFile, unpacked: IO[bytes], is_wanted: Callable[[str], bool], *, is_head: bool
    ) -> None:
        self._unpacked = unpacked
        named = ((one, PurePosixPath(one.name).name) for one in archive if one.isfile())
        members = (one for one, name in named if name[:1] != "." and is_wanted(name))
        first = next(members, None)
        self._members = iter(()) if is_head else members
        self._text: Any = io.BytesIO() if first is None else archive.extractfile(first)

    def readinto(self, buffer: Any) -> int:
        try:
            count: int = self._text.readinto(buffer)
            other = None if count else next(self._members, None)
        except tarfile.TarError as error:
            raise EOFError(str(error)) from error
        if other is not None:
            raise SettingsError(f"expected one file in the tar archive, found also {other.name!r}; unpack it first")
        if not count:
            # Read the padding after the tar archive's end, so that gzip reaches and checks its checksum.
            self._unpacked.read(_BLOCK_BYTES)
        return count


def _open_only_member(archive: zipfile.ZipFile) -> IO[bytes]:
    if "xl/workbook.bin" in archive.NameToInfo or "content.xml" in archive.NameToInfo:
        raise SettingsError("expected an .xlsx workbook, found one of another format; save it as .xlsx")
    # macOS adds hidden files to every archive.
    members = [one for one in archive.infolist() if not one.is_dir() and PurePosixPath(one.filename).name[:1] != "."]
    if len(members) != 1:
        names = [one.filename for one in members[:5]]
        raise SettingsError(f"expected one file in the zip archive, found {len(members)} {names}; unpack it first")
    if members[0].flag_bits & 1 or members[0].compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
        raise SettingsError("expected a plain zip archive, found a password or another compression; unpack it first")
    return archive.open(members[0])
