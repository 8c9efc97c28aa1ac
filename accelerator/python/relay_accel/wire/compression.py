"""Compressed frames with a length and a checksum, in the archive's token format, LZ4 or Zstandard.

The GIL is released for ``bytes`` input. Layouts: proto/spec/0017.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from relay_accel import _wire

if TYPE_CHECKING:
    from collections.abc import Buffer

__all__ = ["Compression", "decompress"]


class Compression(StrEnum):
    """A format; ``token`` is the archive's own, ``lz4`` the quickest, ``zstd`` the smallest."""

    TOKEN = "token"  # noqa: S105 — the name of a format
    LZ4 = "lz4"
    ZSTD = "zstd"

    @classmethod
    def of_frame(cls, frame: Buffer) -> Compression | None:
        """Return the format of a frame by its first four bytes; None for other bytes."""
        name = _wire.format_of(frame)
        return None if name is None else cls(name)

    @property
    def is_built_in(self) -> bool:
        """Whether this build has it; one without a C compiler has no ``zstd``."""
        return self.value in _wire.formats()

    def compress_bound(self, length: int) -> int:
        """Return the maximum size of a frame that holds ``length`` bytes."""
        return _wire.compress_bound(self.value, length)

    def compress(self, data: Buffer) -> bytes:
        """Compress ``data`` into a frame.

        Raises:
            WireError: INVALID: more than 1 GiB for ``token``, or the format is not built in.
        """
        return _wire.compress(self.value, data)

    def declared_length(self, frame: Buffer) -> int:
        """Return the decompressed length that a frame declares, without decompressing it.

        Raises:
            WireError: the header is truncated, damaged, or has no length.
        """
        return _wire.declared_length(self.value, frame)

    def decompress(self, frame: Buffer, *, length_max: int) -> bytes:
        """Decompress exactly one frame.

        Args:
            length_max: the largest allowed result, checked before memory is allocated.

        Raises:
            WireError: TRUNCATED, CHECKSUM, or INVALID (damaged, too long, or with trailing bytes).
        """
        return _wire.decompress(self.value, frame, length_max)


def decompress(frame: Buffer, *, length_max: int) -> bytes:
    """Decompress a frame of any format, to at most ``length_max`` bytes.

    Raises:
        WireError: as in :meth:`Compression.decompress`.
        ValueError: the first four bytes match no format.
    """
    found = Compression.of_frame(frame)
    if found is None:
        raise ValueError("expected a frame of token, lz4 or zstd, got other bytes")
    return found.decompress(frame, length_max=length_max)
