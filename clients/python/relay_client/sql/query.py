"""Runs a query in a thread of its own, so that the caller can show its progress and stop it."""

from __future__ import annotations

import math
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, NoReturn

from relay.errors import SettingsError
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.model.time_arguments import parse_bounds_ns
from relay.tables.time_limits import time_limit
from relay_client.common.arguments import callback, flag, items, seconds, text
from relay_client.common.extras import import_optional
from relay_client.common.flow import Flow, wait
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext, Deadline
from relay_client.sql.script import steps_of
from relay_client.ticker_lists import expand_assets

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.sql.result import SqlResult
    from relay_client.sql.streams import QueryScope
    from relay_client.sql.views import Views

__all__ = ["OnShare", "read_sql"]

OnShare = Callable[[float | None], object]
"""Receives the share of a query that is done, from 0 to 1, or None while that is unknown."""
_QUERY_CHARACTERS_MAX = 1_000_000
_PROGRESS_S = 0.25
_MEMORY_SHARE = 0.5
"""The share of spare memory that DuckDB may use, not counting input pages and the result.

DuckDB's default would also claim the memory of a platform on the same machine.
"""
_MEMORY_BYTES_MIN = 256 * 2**20
_SETUP = "SET TimeZone = 'UTC'; SET enable_progress_bar = true; SET enable_progress_bar_print = false"


def read_sql(
    context: ClientContext,
    query: str,
    parameters: Any,
    *,
    tickers: str | Iterable[str],
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    after_end: bool,
    on_progress: OnShare | None,
    timeout_s: float | None,
) -> Flow[SqlResult]:
    """Return the result of a query, or raise ``SettingsError`` with DuckDB's message.

    Raises:
        RetryableError: TIMEOUT, once the query has been stopped at ``timeout_s``.
    """
    from relay_client.sql.streams import QueryScope

    import_optional("duckdb")
    from relay_client.sql.result import SqlResult

    if len(text("query", query)) > _QUERY_CHARACTERS_MAX:
        raise SettingsError(
            f"expected a query of at most {_QUERY_CHARACTERS_MAX:,} characters, got {len(query):,}; pass long lists "
            "as parameters"
        )
    if isinstance(parameters, str | bytes) or not isinstance(parameters, Iterable | None):
        raise SettingsError(f"expected parameters as a list or a dictionary, got {parameters!a:.80}; put it in a list")
    if on_progress is not None:
        callback("on_progress", on_progress)
    given = [tickers] if isinstance(tickers, str) else items("tickers", tickers)
    start_ns, end_ns = parse_bounds_ns(start, end, last, now_ns=time.time_ns())
    deadline = Deadline(seconds("timeout", timeout_s, math.inf))
    context.session.check_usable()
    patterns = tuple((yield from expand_assets(context, given, timeout_s=timeout_s))) if given else ()
    after_end = flag("after_end", after_end)
    scope = QueryScope(
        context, patterns, Range(start_ns or 0, end_ns or INT64_MAX), timeout_s, threading.Event(), after_end
    )
    running = _Query(scope, query, parameters)
    pool = ThreadPoolExecutor(1, "relay-sql")
    result = pool.submit(time_limit(deadline.remaining_s())(running.run))
    pool.shutdown(wait=False)
    try:
        while True:
            yield from wait(result, timeout_s=min(_PROGRESS_S, deadline.remaining_s()))
            if result.done() and (result.exception() is None or deadline.remaining_s()):
                return SqlResult.of(result.result())
            deadline.check("the query was stopped before its end")
            if on_progress is not None:
                on_progress(running.share())
    finally:
        # DuckDB forgets an interrupt that comes between two statements, so it is repeated until the thread has ended.
        while not result.done():
            running.stop()
            yield from wait(result, timeout_s=_PROGRESS_S)


class _Query:
    def __init__(self, scope: QueryScope, query: str, parameters: Any) -> None:
        self._scope = scope
        self._query = query
        self._parameters = parameters
        self._views: Views | None = None
        self._duckdb = import_optional("duckdb")

    def share(self) -> float | None:
        with suppress(self._duckdb.Error):
            return self._views.share() if self._views else None
        return None

    def stop(self) -> None:
        self._scope.stopped.set()
        if self._views is not None:
            with suppress(self._duckdb.Error):
                self._views.interrupt()

    def run(self) -> pa.Table:
        """Run the script in a new database, and return the result of its last statement."""
        from relay.observability.memory import spare_memory_bytes
        from relay_client.sql.steps import StepRunner
        from relay_client.sql.views import Views

        duckdb = self._duckdb
        memory_bytes = max(int(spare_memory_bytes() * _MEMORY_SHARE), _MEMORY_BYTES_MIN)
        with (
            tempfile.TemporaryDirectory(prefix="relay-sql-") as folder,
            closing(duckdb.connect(config={"temp_directory": folder, "memory_limit": f"{memory_bytes}B"})) as database,
        ):
            try:
                database.execute(_SETUP)
                steps = steps_of(database, self._query)
                self._views = Views(database, self._scope, self._query, self._parameters)
                return StepRunner(self._views, self._scope, steps, self._parameters).run()
            except duckdb.Error as error:
                self._raise_query_error(error)

    def _raise_query_error(self, error: Exception) -> NoReturn:
        from relay_client.sql.views import TABLES

        if self._views is not None and self._views.failure is not None:
            raise self._views.failure from None
        if isinstance(error, self._duckdb.CatalogException):
            raise SettingsError(
                f"the query failed: {error}; the tables are {', '.join(sorted(TABLES))}. They are read-only, and are "
                "market.NAME in a statement that creates your own NAME. Your own tables last for one script"
            ) from error
        if "overflow in multiplication of decimal" in str(error).lower():
            raise SettingsError(
                f"the query failed: {error}. DuckDB adds the places of the factors, and a column that the statement "
                "writes to has 18; cast the factors to fewer places or to DOUBLE, or write to another column"
            ) from error
        raise SettingsError(f"the query failed: {error}") from error
