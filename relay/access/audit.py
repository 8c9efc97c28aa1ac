"""The audit log: JSON lines, one file for each month, each line holding the hash of the previous one."""

from __future__ import annotations

import hashlib
import json
import os
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import structlog

from relay.access.locks import lock_file
from relay.access.redaction import redact
from relay.errors import StorageError

__all__ = ["AuditLog"]

_LOG = structlog.get_logger(__name__)
_WINDOW_S = 60
_KINDS_MAX = 100
_FIELD_MAX = 300
_LINE_BYTES_MAX = 32_768
_MONTHS_KEPT = 13
_FIELDS = ("action", "who", "address", "port")


class AuditLog:
    """Appends under a file lock, so processes and threads can share one folder."""

    def __init__(self, folder: Path, clock: Callable[[], float] = time.time) -> None:
        self._folder = folder
        self._clock = clock
        self._lock = threading.Lock()
        self._repeats: dict[tuple[str, ...], int] = {}
        self._pending: list[dict[str, object]] = []
        self._window_end = clock() + _WINDOW_S

    def record(self, action: str, *, who: str = "", detail: str = "") -> None:
        """Write an administrative change at once."""
        self._append([_change_entry(action, who, detail)])

    def require(self, action: str, *, who: str, detail: str) -> None:
        """Write a change that must not happen unrecorded, and flush it to the disk.

        Raises:
            StorageError: it was not written.
        """
        try:
            self._folder.parent.mkdir(parents=True, exist_ok=True)
            self._write([_change_entry(action, who, detail)], is_synced=True)
        except OSError as error:
            raise StorageError(f"the audit log {self._folder} cannot be written: {error.strerror}") from error

    def report(self, action: str, *, who: str = "", address: str = "", port: str = "", detail: str = "") -> None:
        """Queue an event caused by a peer for :meth:`flush`. Repeats become one line a minute, to bound the file."""
        kind: tuple[str, ...] = (action, who[:_FIELD_MAX], address, port)
        with self._lock:
            if kind not in self._repeats and len(self._repeats) >= _KINDS_MAX:
                kind = (action, "*", "*", "*")
            if kind not in self._repeats:
                self._pending.append({**dict(zip(_FIELDS, kind, strict=True)), "detail": detail[:_FIELD_MAX]})
            self._repeats[kind] = self._repeats.get(kind, -1) + 1

    def flush(self, *, is_final: bool = False) -> None:
        """Write what is queued, and the repeat counts once a minute."""
        with self._lock:
            entries = self._pending
            self._pending = []
            if is_final or self._clock() >= self._window_end:
                repeats = self._repeats
                self._repeats = {}
                self._window_end = self._clock() + _WINDOW_S
                entries += [{**dict(zip(_FIELDS, k, strict=True)), "repeats": n} for k, n in repeats.items() if n]
        if entries:
            self._append(entries)

    def entries(self) -> Iterator[dict[str, Any]]:
        """Yield every entry, oldest first, raising :class:`StorageError` where the hash chain is broken.

        A line that a full disk has cut short gives an entry "torn". The line before it cannot be verified.
        """
        previous = None
        for path in self._files():
            with path.open("rb") as file:
                for number, line in enumerate(file, 1):
                    try:
                        entry = json.loads(line)
                        is_intact = previous in (None, entry.pop("previous"))
                    except ValueError:
                        entry = {"action": "torn", "detail": f"line {number} of {path.name} is cut short"}
                        is_intact = line.startswith(b"{")
                    except KeyError, TypeError, AttributeError:
                        is_intact = False
                    if not is_intact:
                        raise StorageError(f"the audit log was altered at or just before line {number} of {path}")
                    previous = _hash(line)
                    yield entry

    def _files(self) -> list[Path]:
        return sorted(self._folder.glob("????-??.jsonl"))

    def _append(self, entries: list[dict[str, object]]) -> None:
        try:
            self._write(entries, is_synced=False)
        except OSError as error:
            # Only log the error, because a full disk must not block a key's revocation or stop the service.
            _LOG.error("audit_not_written", error=str(error), entries=entries)

    def _write(self, entries: list[dict[str, object]], *, is_synced: bool) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        lock = os.open(self._folder, os.O_RDONLY)
        try:
            lock_file(lock)
            self._write_locked(entries, is_synced=is_synced)
        finally:
            os.close(lock)

    def _write_locked(self, entries: list[dict[str, object]], *, is_synced: bool) -> None:
        now = datetime.fromtimestamp(self._clock(), UTC)
        files = self._files()
        line = next(filter(None, map(_last_line, reversed(files))), b"\n")
        with max([self._folder / f"{now:%Y-%m}.jsonl", *files]).open("ab") as file:
            if not line.endswith(b"\n"):
                file.write(b"\n")
            for entry in entries:
                fields = {"time": now.isoformat(timespec="seconds"), **entry, "previous": _hash(line)}
                line = redact(json.dumps({name: value for name, value in fields.items() if value})).encode()
                file.write(line + b"\n")
            if is_synced:
                file.flush()
                os.fsync(file.fileno())
        for old in files[:-_MONTHS_KEPT]:
            old.unlink()


def _change_entry(action: str, who: str, detail: str) -> dict[str, object]:
    return {"action": action, "who": who[:_FIELD_MAX], "detail": detail[:_FIELD_MAX]}


def _hash(line: bytes) -> str:
    return hashlib.sha256(line.rstrip(b"\n")).hexdigest()


def _last_line(path: Path) -> bytes:
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - _LINE_BYTES_MAX))
        return b"".join(file.readlines()[-1:])
