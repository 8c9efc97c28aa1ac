"""Runs the steps of a script, each with the widest decimals under which it works, and so that it takes effect once.

DuckDB adds the scales of a product, so with 18 decimals ``price * amount`` overflows at 100. Only the step that
overflows gets narrow decimals: what other steps copy must not round the numbers that are put into it later.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from enum import Enum, auto
from typing import Any

import pyarrow as pa

from relay.errors import RetryableError
from relay.protocol.codes import ErrorCode
from relay_client.common.extras import extra
from relay_client.sql.copies import Copies
from relay_client.sql.definitions import Definitions
from relay_client.sql.script import Statement, Step, multiplies
from relay_client.sql.streams import Scope
from relay_client.sql.views import Views

__all__ = ["StepRunner"]


class _Narrow(Enum):
    """What has narrow decimals in an attempt."""

    NOTHING = auto()
    OUR_TABLES = auto()
    COPIES_TOO = auto()


class StepRunner:
    """Runs one script in one database."""

    def __init__(self, views: Views, scope: Scope, steps: Sequence[Step], parameters: Any) -> None:
        self._views = views
        self._database = views.database
        self._scope = scope
        self._steps = steps
        self._parameters = parameters
        self._definitions = Definitions(views.database)
        self._copies = Copies(views)
        self._duckdb = extra("duckdb")

    def run(self) -> pa.Table:
        """Return the result of the last statement."""
        result = pa.table({})
        for place, step in enumerate(self._steps):
            result = self._run_step(step, self._steps[place + 1 :])
        return result

    def _run_step(self, step: Step, later: Sequence[Step]) -> pa.Table:
        words = self._expanded(step.words)
        is_clean = step.fails_cleanly(words)
        attempts = [_Narrow.NOTHING, _Narrow.OUR_TABLES]
        if step.is_transaction or self._copies.may_be_read(words):
            attempts.append(_Narrow.COPIES_TOO)
        if self._must_begin_narrow(step, words, later):
            attempts = attempts[-1:]
        while True:
            self._views.show(is_narrow=attempts[0] is not _Narrow.NOTHING)
            try:
                return self._attempt(step, attempts[0])
            except self._duckdb.Error as error:
                if self._views.failure is None and self._views.has_lost_files():
                    if not is_clean:
                        raise _lost_files(step) from error
                    continue
                del attempts[0]
                if not (is_clean and attempts and self._is_overflow(error)):
                    raise

    def _is_overflow(self, error: Exception) -> bool:
        """Return whether narrower decimals may avoid an error."""
        kinds = self._duckdb.OutOfRangeException, self._duckdb.ConversionException
        return isinstance(error, kinds) and self._views.failure is None

    def _expanded(self, words: Sequence[str]) -> list[str]:
        return self._definitions.expanded(words, self._views.names)

    def _must_begin_narrow(self, step: Step, words: Sequence[str], later: Sequence[Step]) -> bool:
        """Return whether an overflow would go unseen, or come too late to be made good."""
        if _hands_on(step, later) and any(self._may_multiply(one.words) for one in later):
            return True
        if not self._may_multiply(step.words):
            return False
        if "try" in words:
            return True
        if step.fails_cleanly(words):
            return False
        return not step.statements[0].copied or "nextval" in words or not self._can_read(step.statements[0])

    def _may_multiply(self, words: Sequence[str]) -> bool:
        """What is not attached yet may hold any product, but to attach it alone computes none."""
        hides_some = "attach" in words and words.count(";") > 1
        return hides_some or multiplies(self._expanded(words))

    def _can_read(self, copy: Statement) -> bool:
        """Compute the rows of a ``COPY`` with wide decimals, without writing them."""
        self._views.show(is_narrow=False)
        query = f"SELECT bit_xor(hash(COLUMNS(*))) FROM {copy.copied}"  # noqa: S608 - the user's own
        try:
            self._database.execute(query, self._parameters_of(copy)).fetchall()
        except self._duckdb.Error:
            return False
        return True

    def _attempt(self, step: Step, narrow: _Narrow) -> pa.Table:
        given_up = set(self._views.given_up)
        try:
            for statement in step.statements:
                words = self._expanded(statement.words)
                # The other statements of a transaction may rename a column, or make it a key.
                is_narrow = narrow is _Narrow.COPIES_TOO and (not step.is_transaction or multiplies(words))
                with self._copies.narrowed(words) if is_narrow else nullcontext():
                    result = self._result(statement)
        except self._duckdb.Error:
            if step.is_transaction:
                self._views.given_up = given_up
            raise
        finally:
            if step.is_transaction:
                # It has failed, or the script ends without a commit.
                with suppress(self._duckdb.TransactionException):
                    self._database.rollback()
        return result

    def _result(self, statement: Statement) -> pa.Table:
        """Run a statement. DuckDB computes a result only as it is read, and a script may rely on its errors."""
        if self._scope.stopped.is_set():
            raise InterruptedError("the query was stopped")
        self._views.give_up(statement.own_table)
        with self._copies.noting(statement):
            relation = self._database.sql(statement.parsed, params=self._parameters_of(statement))
            result = pa.table({}) if relation is None else relation.to_arrow_table()
        self._definitions.note(statement)
        return result

    def _parameters_of(self, statement: Statement) -> Any:
        return self._parameters if statement is self._steps[-1].statements[-1] else None


def _hands_on(step: Step, later: Sequence[Step]) -> bool:
    """Return whether later steps may get decimals from a step in a form that cannot be narrowed."""
    if step.writes_files:
        # Where a later statement copies to is no file that it reads.
        texts = (one.copied or one.parsed.query for other in later for one in other.statements)
        return any("parquet" in text.lower() for text in texts)
    # One of our views that is renamed stays as it is then.
    forms = ("SET", "variable"), ("ALTER", "view")
    return any(one.kind == kind and word in one.words for one in step.statements for kind, word in forms)


def _lost_files(step: Step) -> RetryableError:
    return RetryableError(
        "expected the files that the script began with, but maintenance has replaced some; the statements before "
        f"{step.statements[0].parsed.query.strip()!a:.80} have run, so go on from there",
        code=ErrorCode.STORAGE,
    )
