"""On a simulated platform, keeps the simulation away from the tickers that have imported rows."""

from __future__ import annotations

from collections.abc import Callable

import structlog

from relay.errors import RelayError
from relay.manager.workers import WorkerPool
from relay.protocol.topics import split_feed
from relay.tables.port import TableReader

__all__ = ["IMPORTED_REASON", "ImportedTickers"]

_log = structlog.get_logger(__name__)
_POLL_NS = 500_000_000
IMPORTED_REASON = "this ticker has imported rows, so the simulation does not serve it; import the rest, or use --live"


class ImportedTickers:
    """Polls the tables for the tickers that ``relay import`` has marked as imported.

    Attributes:
        tickers: the imported tickers; always empty unless ``is_simulated``.
    """

    def __init__(self, pool: WorkerPool, open_tables: Callable[[], TableReader], *, is_simulated: bool) -> None:
        self._task_queue = pool.new_queue("table_read_failed") if is_simulated else None
        self._open_tables = open_tables
        self._tables: TableReader | None = None
        self._due_ns: int | None = 0
        self._is_known = not is_simulated
        self._has_changed = False
        self._has_failed = False
        self.tickers: frozenset[str] = frozenset()

    def allowed(self, wanted: frozenset[str]) -> frozenset[str]:
        """Return the feeds that may run; none before the tables have answered."""
        if self.tickers:
            wanted = frozenset(feed for feed in wanted if split_feed(feed)[0] not in self.tickers)
        return wanted if self._is_known else frozenset()

    def reason(self, feed: str) -> str:
        """Return why a feed may not run; empty if it may."""
        return IMPORTED_REASON if self.tickers and split_feed(feed)[0] in self.tickers else ""

    def poll(self, now_ns: int) -> bool:
        """Start a read if it is due; return whether :meth:`allowed` has changed since the last call."""
        if self._task_queue is not None and self._due_ns is not None and now_ns >= self._due_ns:
            self._due_ns = None
            self._task_queue.submit(self._read, self._on_read)
        has_changed = self._has_changed
        self._has_changed = False
        return has_changed

    def _read(self) -> frozenset[str]:
        self._tables = self._tables or self._open_tables()
        return self._tables.imported_tickers()

    def _on_read(self, result: frozenset[str] | RelayError, now_ns: int) -> None:
        self._due_ns = now_ns + _POLL_NS
        if not isinstance(result, RelayError):
            self._has_changed |= not self._is_known or result != self.tickers
            self.tickers = result
            self._is_known = True
        elif not self._has_failed:
            _log.warning("tables_not_read", error_code=result.code, error=str(result))
        self._has_failed = isinstance(result, RelayError)
