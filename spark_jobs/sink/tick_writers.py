"""A lock and shared ids for the two jobs that write ``market.ticks``, so that no trade is stored twice."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping
from dataclasses import replace

from relay.tables.store.pending import PendingWrite
from relay.tables.store.table_version import TableVersion

__all__ = ["TICK_WRITERS"]


class _TickWriters:
    """State shared by the sink and the job for fetched rows. Both run in one driver, under the lease of ``ticks``."""

    def __init__(self) -> None:
        self.batch_lock = threading.Lock()
        self._fetched: dict[str, int] = {}
        self._contested: dict[str, int] = {}

    def record_fetched_ids(self, fetched: Iterable[PendingWrite]) -> None:
        """Remember the highest ids that were fetched, and up to when the pages of feeds have brought trades."""
        for part in fetched:
            _raise_to(self._fetched, part.highest)
            _raise_to(self._contested, part.contested)

    def with_highest_fetched_ids(self, table: TableVersion) -> TableVersion:
        """Raise the sink's cached highest ids to the highest fetched ones, so that it checks them for duplicates."""
        ahead = {t: number for t, number in self._fetched.items() if number > table.highest.get(t, number)}
        if ahead:
            table = replace(table, highest={**table.highest, **ahead})
        if self._contested:
            contested = dict(table.contested)
            _raise_to(contested, self._contested)
            table = replace(table, contested=contested)
        return table


def _raise_to(known: dict[str, int], others: Mapping[str, int]) -> None:
    for ticker, value in others.items():
        known[ticker] = max(value, known.get(ticker, value))


TICK_WRITERS = _TickWriters()
