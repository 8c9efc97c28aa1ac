"""Removes rows from the tables beside the running jobs, by replacing the files that hold them."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

import pyarrow as pa
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from relay.errors import RetryableError
from relay.tables.bulk import BULK_WRITE_PROPERTY
from relay.tables.catalog import TableSettings, ensure_tables, open_catalog, storage_errors
from relay.tables.data_files import write_files
from relay.tables.schema import NAMESPACE, TABLE_COLUMNS, fitted
from relay.tables.transaction import LeanTransaction

__all__ = ["TableRewriter"]

_TRIES = 20
_FILES_PER_COMMIT = 100


class TableRewriter:
    """Opens the catalog, and creates or upgrades the tables."""

    def __init__(self, settings: TableSettings) -> None:
        self._catalog = open_catalog(settings)
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog)

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()

    def _rewrite(
        self,
        name: str,
        matching: BooleanExpression,
        keep: Callable[[pa.Table], pa.Table],
        *,
        is_gone: Callable[[DataFile], bool] = lambda _: False,
        is_due: Callable[[Table], bool] = lambda _: True,
    ) -> None:
        """Replace each matching file by what ``keep`` leaves of it. One that ``is_gone`` is dropped unread.

        Files are rewritten before their commit starts, which otherwise could never win against a busy job.
        Nothing is committed to a version of the table for which ``is_due`` is False.
        """
        for _ in range(_TRIES):
            with storage_errors(f"removing rows from market.{name}"):
                table = self._table(name)
                if not is_due(table):
                    return
                tasks = list(table.scan(matching).plan_files())
                parts = (tasks[at : at + _FILES_PER_COMMIT] for at in range(0, len(tasks), _FILES_PER_COMMIT))
                changes = (_rewritten(table, name, part, keep, is_gone) for part in parts)
                commit = partial(self._commit, name, matching=matching, is_due=is_due)
                if all(not old or commit(old=old, new=new) for old, new in changes):
                    return
        raise _busy(name)

    def _commit(
        self,
        name: str,
        *,
        properties: Mapping[str, str] | None = None,
        unset: Collection[str] = (),
        old: Sequence[DataFile] = (),
        new: Sequence[DataFile] = (),
        matching: BooleanExpression | None = None,
        is_due: Callable[[Table], bool] = lambda _: True,
    ) -> bool:
        """Return False, with nothing committed, if it is not due or another writer has replaced an old file."""
        for _ in range(_TRIES):
            with storage_errors(f"committing to market.{name}"), contextlib.suppress(CommitFailedException):
                table = self._table(name)
                if not is_due(table):
                    return False
                live = {task.file.file_path for task in table.scan(matching).plan_files()} if matching else set()
                if any(file.file_path not in live for file in old):
                    return False
                with LeanTransaction(table) as change:
                    # Even without files: only a new snapshot makes a concurrent commit fail.
                    update = change.update_snapshot()
                    with update.overwrite() if old else update.fast_append() as snapshot:
                        for file in old:
                            snapshot.delete_data_file(file)
                        for file in new:
                            snapshot.append_data_file(file)
                    # Properties decide which rows a writer admits. Fewer rows in the table change nothing for it.
                    if properties or unset:
                        change.set_properties({**(properties or {}), BULK_WRITE_PROPERTY: uuid.uuid4().hex})
                    if found := table.properties.keys() & set(unset):
                        change.remove_properties(*found)
                return True
        raise _busy(name)

    def _table(self, name: str) -> Table:
        with storage_errors(f"opening market.{name}"):
            return self._catalog.load_table((NAMESPACE, name))


def _busy(name: str) -> RetryableError:
    return RetryableError(f"other writers kept changing market.{name}; try again, or stop the platform first")


def _rewritten(
    table: Table,
    name: str,
    tasks: Sequence[FileScanTask],
    keep: Callable[[pa.Table], pa.Table],
    is_gone: Callable[[DataFile], bool],
) -> tuple[list[DataFile], list[DataFile]]:
    """Return the files that change, and those that replace them."""
    old, new = [], list[DataFile]()
    for task in tasks:
        if is_gone(task.file):
            old.append(task.file)
            continue
        scan = ArrowScan(table.metadata, table.io, table.schema(), AlwaysTrue())
        rows = fitted(scan.to_table([task]), TABLE_COLUMNS[name])
        if not (kept := keep(rows)).equals(rows):
            old.append(task.file)
            new += write_files(table.metadata, kept, table.io)
    return old, new
