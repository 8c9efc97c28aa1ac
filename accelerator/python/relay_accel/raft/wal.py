"""The write-ahead log without Raft."""

from __future__ import annotations

from os import PathLike
from typing import Literal, NamedTuple, Self

from relay_accel._raft import WalHandle
from relay_accel.raft.errors import invalid

__all__ = ["Record", "WriteAheadLog"]


class Record(NamedTuple):
    """One entry; ``number`` is its index."""

    number: int
    term: int
    payload: bytes


class WriteAheadLog:
    """Checksummed records, indexed from 1. Opening truncates a torn tail. Thread-safe.

    Args:
        folder: created and locked.
        sync: when :meth:`append` syncs: always, after every ``n`` records, or never.

    Raises:
        StorageError: code ``DAMAGED`` if a synced record is corrupt; nothing is changed then.
    """

    def __init__(
        self,
        folder: str | PathLike[str],
        *,
        sync: Literal["every_entry", "every_n", "explicit"] = "every_entry",
        n: int = 100,
    ) -> None:
        policies = {"every_entry": 1, "every_n": n, "explicit": None}
        if sync not in policies or n < 1:
            raise invalid(f"expected one of {', '.join(policies)} and n of at least 1, found {sync!r} and {n}")
        self._handle = WalHandle(folder, policies[sync])

    @property
    def first_index(self) -> int:
        """The lowest index that can be read."""
        return self._handle.indexes()[0]

    @property
    def last_index(self) -> int:
        """The highest index; 0 in a new log."""
        return self._handle.indexes()[1]

    @property
    def synced_index(self) -> int:
        """The highest index that survives a power cut."""
        return self._handle.indexes()[2]

    def append(self, payload: bytes, *, term: int = 0) -> int:
        """Append up to 16 MiB; return the index."""
        return self._handle.append(payload, term)

    def read(self, start: int = 1, end: int | None = None) -> list[Record]:
        """Return the records from ``start`` up to, but not including, ``end``."""
        return [Record(*row) for row in self._handle.read(start, self.last_index + 1 if end is None else end)]

    def truncate_from(self, index: int) -> None:
        """Durably remove this record and all later ones."""
        self._handle.truncate_from(index)

    def discard_through(self, index: int) -> None:
        """Remove the full 16 MiB segments that hold nothing after this record."""
        self._handle.discard_through(index)

    def sync(self) -> None:
        """Make all records durable."""
        self._handle.sync()

    def close(self) -> None:
        """Sync, and release the folder."""
        self._handle.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
