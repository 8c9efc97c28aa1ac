"""Runs a script's steps, retrying with fewer decimal places after an overflow. Each step takes effect once.

DuckDB adds the scales of a product, so with 18 places ``price * amount`` overflows at 100. Only the step that overflows
gets fewer places (narrow decimals), so that tables created by other steps do not round later inserts.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from enum import Enum, auto
from typing import Any

import pyarrow as pa

from relay.errors import RetryableError
from relay.protocol.codes import ErrorCode
from relay_client.common.extras import import_optional
from relay_client.sql.copies import CopiedTables
from relay_client.sql.definitions import Definitions
from relay_client.sql.script import Statement, Step, has_risky_multiplication
from relay_client.sql.streams import QueryScope
from relay_client.sql.views import Views

__all__ = ["StepRunner"]


class _ScaleReduction(Enum):
    """Which tables have their decimal scale reduced while a step runs."""

    NOTHING = auto()
    OUR_TABLES = auto()
    COPIES_TOO = auto()


class StepRunner:
    """Runs one script in one database."""

    def __init__(self, views: Views, scope: QueryScope, steps: Sequence[Step], parameters: Any) -> None:
        self._views = views
        self._database = views.database
        self._scope = scope
        self._steps = steps
        self._parameters = parameters
        self._definitions = Definitions(views.database)
        self._copies = CopiedTables(views)
        self._duckdb = import_optional("duckdb")

    def run(self) -> pa.Table:
        """Return the result of the last statement."""
        result = pa.table({})
        for place, step in enumerate(self._steps):
            result = self._run_step(step, self._steps[place + 1 :])
        return result

    def _run_step(self, step: Step, later: Sequence[Step]) -> pa.Table:
        words = self._with_definitions(step.words)
        is_clean = step.fails_cleanly(words)
        attempts = [_ScaleReduction.NOTHING, _ScaleReduction.OUR_TABLES]
        if step.is_transaction or self._copies.mentions_copied_table(words):
            attempts.append(_ScaleReduction.COPIES_TOO)
        if self._must_reduce_scale_first(step, words, later):
            attempts = attempts[-1:]
        while True:
            self._views.create_views(is_narrow=attempts[0] is not _ScaleReduction.NOTHING)
            try:
                return self._try_step(step, attempts[0])
            except self._duckdb.Error as error:
                if self._views.failure is None and self._views.has_lost_files():
                    if not is_clean:
                        raise _lost_files_error(step) from error
                    continue
                del attempts[0]
                if not (is_clean and attempts and self._is_overflow(error)):
                    raise

    def _is_overflow(self, error: Exception) -> bool:
        """Return whether narrower decimals may avoid an error."""
        kinds = self._duckdb.OutOfRangeException, self._duckdb.ConversionException
        return isinstance(error, kinds) and self._views.failure is None

    def _with_definitions(self, words: Sequence[str]) -> list[str]:
        return self._definitions.expanded(words, self._views.names)

    def _must_reduce_scale_first(self, step: Step, words: Sequence[str], later: Sequence[Step]) -> bool:
        """Return whether to reduce the scale from the start, since an overflow could not be detected or retried."""
        if _outputs_fixed_scale_decimals(step, later) and any(self._may_multiply(one.words) for one in later):
            return True
        if not self._may_multiply(step.words):
            return False
        if "try" in words:
            return True
        if step.fails_cleanly(words):
            return False
        return not step.statements[0].copy_source or "nextval" in words or not self._passes_dry_run(step.statements[0])

    def _may_multiply(self, words: Sequence[str]) -> bool:
        """Return whether a step may multiply decimals.

        Assume that it does if it has an ``ATTACH`` among several statements, since the attached database's views and
        macros are not known yet.
        """
        hides_some = "attach" in words and words.count(";") > 1
        return hides_some or has_risky_multiplication(self._with_definitions(words))

    def _passes_dry_run(self, copy: Statement) -> bool:
        """Return whether a ``COPY``'s rows can be computed with all 18 places, in a dry run that writes nothing."""
        self._views.create_views(is_narrow=False)
        query = f"SELECT bit_xor(hash(COLUMNS(*))) FROM {copy.copy_source}"  # noqa: S608 - the user's own
        try:
            self._database.execute(query, self._parameters_of(copy)).fetchall()
        except self._duckdb.Error:
            return False
        return True

    def _try_step(self, step: Step, narrow: _ScaleReduction) -> pa.Table:
        released_names = set(self._views.released_names)
        try:
            for statement in step.statements:
                words = self._with_definitions(statement.words)
                # In a transaction, reduce the decimal scale only for statements that multiply. Other statements may
                # rename a column or make it a key while its type is changed.
                is_narrow = narrow is _ScaleReduction.COPIES_TOO and (
                    not step.is_transaction or has_risky_multiplication(words)
                )
                with self._copies.reduce_decimal_scale(words) if is_narrow else nullcontext():
                    result = self._execute(statement)
        except self._duckdb.Error:
            if step.is_transaction:
                self._views.released_names = released_names
            raise
        finally:
            if step.is_transaction:
                # Roll back a transaction that has failed, or that the script has left open.
                with suppress(self._duckdb.TransactionException):
                    self._database.rollback()
        return result

    def _execute(self, statement: Statement) -> pa.Table:
        """Run a statement and read its whole result, since DuckDB is lazy and would otherwise not raise its errors."""
        if self._scope.stopped.is_set():
            raise InterruptedError("the query was stopped")
        self._views.release_name(statement.user_table)
        with self._copies.track_created_tables(statement):
            relation = self._database.sql(statement.parsed, params=self._parameters_of(statement))
            result = pa.table({}) if relation is None else relation.to_arrow_table()
        self._definitions.note(statement)
        return result

    def _parameters_of(self, statement: Statement) -> Any:
        return self._parameters if statement is self._steps[-1].statements[-1] else None


def _outputs_fixed_scale_decimals(step: Step, later: Sequence[Step]) -> bool:
    """Return whether a step passes decimals to later ones at a fixed scale, as in a Parquet file or a variable."""
    if step.writes_files:
        # Look for a later read of Parquet. The target of a later COPY is not a read.
        texts = (one.copy_source or one.parsed.query for other in later for one in other.statements)
        return any("parquet" in text.lower() for text in texts)
    # A variable, or a built-in view that is renamed, keeps the scale that it has at that moment.
    forms = ("SET", "variable"), ("ALTER", "view")
    return any(one.kind == kind and word in one.words for one in step.statements for kind, word in forms)


def _lost_files_error(step: Step) -> RetryableError:
    return RetryableError(
        "expected the files that the script began with, but maintenance has replaced some; the statements before "
        f"{step.statements[0].parsed.query.strip()!a:.80} have run, so go on from there",
        code=ErrorCode.STORAGE,
    )
