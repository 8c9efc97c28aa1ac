"""Tells ingestors which market a stored ticker means. They have no tables, and a new process remembers nothing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

import structlog

from relay.errors import RelayError
from relay.manager.engine.commands import Command, SendWork
from relay.manager.workers import WorkerPool
from relay.model.periods import SECOND_NS
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.work_pb2 import DataRequest, StoredName
from relay.tables.port import TableReader

__all__ = ["StoredNames"]

_log = structlog.get_logger(__name__)
_POLL_NS = 30 * SECOND_NS
_RETRY_NS = 2 * SECOND_NS
_FIRST_READ_WAIT_NS = 5 * SECOND_NS
_MARKETS_MAX = 1_000_000
_Names = dict[str, dict[str, StoredName]]
"""By exchange and ticker."""


class StoredNames:
    """Polls ``market.symbol_metadata``."""

    def __init__(self, pool: WorkerPool, open_tables: Callable[[], TableReader], *, now_ns: int) -> None:
        self._task_queue = pool.new_queue("table_read_failed")
        self._open_tables = open_tables
        self._tables: TableReader | None = None
        self._names: _Names = {}
        self._snapshot_id = 0
        self._is_reading = False
        self._due_ns = 0
        self._started_ns = now_ns
        self._has_answer = False
        self._has_failed = False

    @property
    def exchanges(self) -> Collection[str]:
        """The exchanges that have a stored market."""
        return self._names.keys()

    def blocks_dispatch(self, now_ns: int) -> bool:
        """Return whether jobs must wait for the first read. The wait is short: live data do not need the tables."""
        return not self._has_answer and 0 <= now_ns - self._started_ns < _FIRST_READ_WAIT_NS

    def poll(self, now_ns: int) -> None:
        """Start a read if it is due."""
        if not self._is_reading and not 0 < self._due_ns - now_ns <= _POLL_NS:
            self._is_reading = True
            self._task_queue.submit(self._read, self._on_read)

    def add_to(self, commands: Iterable[Command], *, polls: Collection[str] = ()) -> None:
        """Put the names into the jobs that are about to be sent.

        Args:
            polls: the ids of the jobs that only look for new markets.
        """
        for command in commands:
            request = command.message if isinstance(command, SendWork) else None
            if isinstance(request, DataRequest):
                names = self._names.get(request.ticker.rpartition(".")[2], {})
                if request.type in (DataRequest.SYMBOLS, DataRequest.STATISTICS):
                    request.names.extend(names.values())
                    request.only_if_new = request.job_id in polls
                elif request.ticker in names:
                    request.names.append(names[request.ticker])

    def _read(self) -> _Names | None:
        """Read the stored names, or return None if the table is unchanged."""
        self._tables = self._tables or self._open_tables()
        if self._snapshot_id and self._tables.markets(limit=1)[1] == self._snapshot_id:
            return None
        markets, self._snapshot_id = self._tables.markets(limit=_MARKETS_MAX)
        names: _Names = {}
        for market in markets:
            name = StoredName(ticker=market.market_id, native_symbol=market.native_symbol)
            name.is_alias = bool(market.alias_of)
            name.is_active = market.status == Market.ACTIVE
            names.setdefault(market.exchange_id, {})[market.market_id] = name
        return names

    def _on_read(self, result: _Names | RelayError | None, now_ns: int) -> None:
        if isinstance(result, RelayError) and not self._has_failed:
            _log.warning("tables_not_read", error_code=result.code, error=str(result))
        if isinstance(result, dict):
            self._names = result
        self._is_reading = False
        self._has_answer = True
        self._has_failed = isinstance(result, RelayError)
        self._due_ns = now_ns + (_RETRY_NS if self._has_failed else _POLL_NS)
