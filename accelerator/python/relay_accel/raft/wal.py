"""The write-ahead log without Raft."""

from __future__ import annotations

from os import PathLike
from pathlib import Path
from typing import Literal, NamedTuple, Self

from relay_accel._raft import WalHandle, salvage
from relay_accel.raft.errors import invalid

__all__ = ["Record", "Salvage", "WriteAheadLog"]


class Record(NamedTuple):
    """One entry; ``number`` is its index."""

    number: int
    term: int
    payload: bytes


class Salvage(NamedTuple):
    """What a damaged log still holds.

    Attributes:
        records: the intact ones, with their original indexes.
        lost: the indexes that are missing among them, and after them up to ``synced_index``.
        synced_index: how far the log was synced. None if that is lost too: records may then be missing at the end.
    """

    records: list[Record]
    lost: list[range]
    synced_index: int | None


class WriteAheadLog:
    """Checksummed records, indexed from 1. Opening truncates a torn tail. Thread-safe.

    Args:
        folder: created and locked.
        sync: when :meth:`append` syncs: always, after every ``n`` records, or never.

    Raises:
        StorageError: code ``DAMAGED`` if a synced record is corrupt; nothing is changed then. See :meth:`salvage`.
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

    @classmethod
    def salvage(cls, folder: str | PathLike[str], *, into: str | PathLike[str] | None = None) -> Salvage:
        """Read every intact record of a closed log, also those after damage. The folder is not changed.

        Args:
            into: an empty folder in which to write the intact records as a new log. They are renumbered from 1, because
                a log's indexes cannot have gaps.
        """
        if not any(any(Path(folder).glob(name)) for name in ("wal_*", "synced")):
            raise invalid(f"expected a log's files in {folder}, found none; check the path")
        if into is not None and any(path.name != "lost+found" for path in Path(into).glob("*")):
            raise invalid(f"expected an empty folder for the new log, but {into} holds files")
        rows, lost, synced_index = salvage(folder)
        if into is not None:
            with cls(into, sync="explicit") as log:
                for _, term, payload in rows:
                    log.append(payload, term=term)
        return Salvage([Record(*row) for row in rows], [range(*ends) for ends in lost], synced_index)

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
