"""The commit loop: prepare a change on the table's current version, commit it, and start over after a conflict."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import ExitStack

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.table import Table

from relay.errors import RetryableError
from relay.protocol.codes import ErrorCode
from relay.tables.catalog import existing_table, storage_errors
from relay.tables.commits.priority_lock import hold_priority_lock, wait_for_priority_lock
from relay.tables.iceberg.internals import LeanTransaction

__all__ = ["LeanTransaction", "TableBusyError", "commit"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_TRIES_MAX = 10


class TableBusyError(RetryableError):
    """Every try of a commit is known to have failed."""


def commit[T](catalog: Catalog, name: str, attempt: Callable[[Table], T]) -> T:
    """Call ``attempt`` with the table at its head until it does not lose a race; return its result.

    Raises:
        RetryableError: the table is unavailable, or a writer that ignores the priority lock kept winning.
    """
    with storage_errors(f"committing to market.{name}"), ExitStack() as locks:
        wait_for_priority_lock(catalog, name)
        for tries in range(_TRIES_MAX):
            try:
                return attempt(existing_table(catalog, name))
            except (CommitFailedException, ValidationException) as error:
                _LOG.info("commit_lost_a_race table=%s error=%s", name, error)
            if not tries:
                locks.enter_context(hold_priority_lock(catalog, name))
    raise TableBusyError(
        f"market.{name}: {_TRIES_MAX} commits in a row lost against another committer; is a second writer running?",
        code=ErrorCode.STORAGE,
    )
