"""The keys folder: ``access.toml``, the server processes' key files and the audit log."""

from __future__ import annotations

import os
import threading
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import structlog
from pydantic import ValidationError

from relay.access.audit import AuditLog
from relay.access.files import write_private
from relay.access.locks import lock_file
from relay.access.table import AccessTable
from relay.errors import SettingsError

__all__ = ["KeysFolder"]

_LOG = structlog.get_logger(__name__)
_RELOAD_S = 0.25
_REVOKED_KEYS_MAX = 200


class KeysFolder:
    """Access to the keys folder. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.table_path = path / "access.toml"
        self.root_key_path = self.part_key_path("root")
        self.cluster_secret_path = path / "parts" / "cluster.secret"
        self.audit = AuditLog(path / "audit")
        self._lock = threading.Lock()
        self._table: AccessTable | None = None
        self._text = b""
        self._error = ""
        self._reload_at = 0.0

    def part_key_path(self, part: str) -> Path:
        """Return the path of a server process's key file."""
        return self.path / "parts" / f"{part}.key"

    def table(self) -> AccessTable:
        """Return the table, at most 0.25 s old; the same object until the file changes.

        If the file becomes invalid, the last valid table stays in force. Only the first call raises.
        """
        with self._lock:
            if self._table is None:
                self._text = self._read()
                self._table = self._parse(self._text)
            elif time.monotonic() >= self._reload_at:
                self._reload_at = time.monotonic() + _RELOAD_S
                try:
                    if (text := self._read()) != self._text:
                        self._table = self._parse(text)
                        self._text = text
                        self._error = ""
                except SettingsError as error:
                    if str(error) != self._error:
                        self._error = str(error)
                        _LOG.error("access_table_not_reloaded", error=self._error)
            return self._table

    def write(self, table: AccessTable) -> None:
        """Replace ``access.toml`` with the given table."""
        values = {"format": table.format} | table.model_dump(mode="json", exclude_defaults=True)
        try:
            # Imported late, because every process loads this module and only `relay keys` writes the table.
            import tomlkit

            write_private(self.table_path, tomlkit.dumps(values), mode=0o640)
        except OSError as error:
            raise SettingsError(
                f"cannot write {self.table_path}: {error.strerror}; run `relay keys` where the folder is writable"
            ) from error
        self._reload_at = 0.0

    @contextmanager
    def edit(self, action: str, *, who: str, detail: str, release: str = "") -> Iterator[dict[str, Any]]:
        """Yield the users as plain dictionaries, under a lock; then validate, store and audit the result.

        Inboxes and trigger notifications are addressed by user name, so a removed user's name is reserved until it is
        released.
        """
        self._read()
        lock = os.open(self.path, os.O_RDONLY)
        try:
            lock_file(lock)
            table = self._parse(self._read())
            now_ns = time.time_ns()
            values: dict[str, Any] = table.model_dump() | {"version": table.version + 1}
            for name, user in table.users.items():
                values["users"][name]["tokens"] = {n: one for n, one in user.tokens.items() if one.is_valid(now_ns)}
            yield values["users"]
            if reused := values["users"].keys() & set(table.removed) - table.users.keys():
                raise SettingsError(
                    f"{min(reused)} was removed, and a new user of that name would get their events and trigger "
                    f"notifications; choose another name, or accept that with: relay keys release {min(reused)}"
                )
            self.write(_with_removals(_validate(values, "invalid change"), table, release))
            self.audit.record(action, who=who, detail=detail)
        finally:
            os.close(lock)

    def _read(self) -> bytes:
        try:
            return self.table_path.read_bytes()
        except OSError as error:
            raise SettingsError(
                f"cannot read {self.table_path}: {error.strerror}; `relay keys init` creates it"
            ) from error

    def _parse(self, text: bytes) -> AccessTable:
        try:
            values = tomllib.loads(text.decode())
        except ValueError as error:
            raise SettingsError(f"expected TOML in {self.table_path}: {error}") from None
        if "format" not in values:
            raise SettingsError(f"expected the line `format = 1` in {self.table_path}")
        return _validate(values, f"invalid {self.table_path}")


def _with_removals(new: AccessTable, old: AccessTable, release: str) -> AccessTable:
    """Record the users and keys that a change removes."""
    gone = {name: user.mark for name, user in old.users.items() if name not in new.users}
    kept = {key.public for user in new.users.values() for key in user.keys.values()}
    revoked = [(public, name) for public, name in old.key_names.items() if public not in kept]
    return new.model_copy(
        update={
            "removed": tuple(sorted({*old.removed, *gone} - {*new.users, release})),
            "removed_marks": (*old.removed_marks, *gone.values()),
            "revoked_keys": dict(revoked[-_REVOKED_KEYS_MAX:]),
        }
    )


def _validate(values: dict[str, Any], what: str) -> AccessTable:
    try:
        return AccessTable.model_validate(values)
    except ValidationError as error:
        faults = "; ".join(f"{'.'.join(map(str, one['loc']))}: {one['msg']}" for one in error.errors())
        faults = faults.replace(".[key]:", ":").replace("Value error, ", "")
        raise SettingsError(f"{what}: {faults}") from None
