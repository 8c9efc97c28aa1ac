"""Records on disk which time ranges a file turned out not to cover.

At a restart, the manager forgets which holes could not be filled. Without these notes, each such hole's file would be
downloaded again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from relay import __version__
from relay.model.ranges import Range, subtract, union

__all__ = ["UnprovedNotes"]


class _Note(msgspec.Struct):
    version: str
    ranges: list[tuple[int, int]]


class UnprovedNotes:
    """Stores for each archive file the ranges that it did not fill. A lost or damaged note only costs a download."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def version_lacking(self, name: str, wanted: Sequence[Range]) -> str:
        """Return the ``ETag`` of a file that is known to fill none of the wanted ranges; otherwise an empty string."""
        note = self._read(name)
        lacking = [Range(*one) for one in note.ranges]
        return "" if any(subtract(one, lacking) for one in wanted) else note.version

    def add(self, name: str, version: str, unproved: Sequence[Range]) -> None:
        """Record the ranges that a version of a file did not prove complete."""
        before = self._read(name)
        kept = [Range(*one) for one in before.ranges] if before.version == version else []
        note = _Note(version, [(one.start_ns, one.end_ns) for one in union([*kept, *unproved])])
        with suppress(OSError):
            self._folder.mkdir(parents=True, exist_ok=True)
            self._path_of(name).write_bytes(msgspec.json.encode(note))

    def _read(self, name: str) -> _Note:
        try:
            return msgspec.json.decode(self._path_of(name).read_bytes(), type=_Note)
        except OSError, ValueError:
            return _Note("", [])

    def _path_of(self, name: str) -> Path:
        """Return a note's path.

        It depends on the release, since another release may read more rows from the same file.
        """
        return self._folder / f"{hashlib.sha256(f'{__version__} {name}'.encode()).hexdigest()[:32]}.json"
