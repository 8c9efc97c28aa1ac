"""A real manager process for tests: tables out of a file, and a kill after a chosen commit.

Its arguments are ``SETTINGS.json TABLES.jsonl [AddRequest|SaveJob|EndJob]``
"""

from __future__ import annotations

import json
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from relay.manager.engine.commands import Change
from relay.manager.process import run_manager
from relay.manager.settings import ManagerSettings
from relay.manager.store_sqlite import SqliteJobStore
from tests.support.stored.tables import FileTables


def die_after_committing(kind: str) -> None:
    """Kill this process once a change of that kind is on disk, before anything is said about it."""
    commit = SqliteJobStore.commit

    def commit_and_die(store: SqliteJobStore, changes: Sequence[Change]) -> None:
        commit(store, changes)
        if any(type(change).__name__ == kind for change in changes):
            os.kill(os.getpid(), signal.SIGKILL)

    SqliteJobStore.commit = commit_and_die  # type: ignore[method-assign]


def main() -> None:
    settings_path, tables_path, *kill = sys.argv[1:]
    for name in kill:
        die_after_committing(name)
    run_manager(
        ManagerSettings(**json.loads(Path(settings_path).read_text())),
        open_tables=lambda: FileTables(Path(tables_path)),
    )
