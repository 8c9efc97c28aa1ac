"""A lock and shared ids for the two jobs that write ``market.ticks``, so that no trade is stored twice."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from dataclasses import replace

from relay.tables.store.pending import PendingWrite
from relay.tables.store.table_version import TableVersion

__all__ = ["TICK_WRITERS"]


class _TickWriters:
    """State shared by the sink and the job for fetched rows. Both run in one driver, under the lease of ``ticks``."""

    def __init__(self) -> None:
        self.batch_lock = threading.Lock()
        self._fetched: dict[str, int] = {}

    def record_fetched_ids(self, fetched: Iterable[PendingWrite]) -> None:
        """Remember the highest ids that were fetched."""
        for ticker, number in (item for part in fetched for item in part.highest.items()):
            self._fetched[ticker] = max(number, self._fetched.get(ticker, number))

    def with_highest_fetched_ids(self, table: TableVersion) -> TableVersion:
        """Raise the sink's cached highest ids to the highest fetched ones, so that it checks them for duplicates."""
        ahead = {t: number for t, number in self._fetched.items() if number > table.highest.get(t, number)}
        return replace(table, highest={**table.highest, **ahead}) if ahead else table


TICK_WRITERS = _TickWriters()
