"""Records trades, quotes and books on a simulated clock. Release 0.3.0 can run it too, as a script."""

from __future__ import annotations

import json
import sys
import threading
from datetime import UTC, datetime
from typing import Any

from relay.observability import Counters
from relay.tables.offsets import SourceOffsets
from relay.tables.schema import TICK_BARS_COLUMNS, TICK_BARS_TABLE, conform_to_schema
from relay.tables.writer import open_writable_tables
from spark_jobs.maintenance_service import WorkSchedule
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner
from tests.support.stored.feed_rows import FEEDS, SECOND_NS, archive, bar_rows, some_tickers

__all__ = ["MIDNIGHT_NS", "Recording"]

MIDNIGHT_NS = int(datetime.now(UTC).timestamp()) // 86_400 * 86_400 * SECOND_NS
_MINUTE_NS = 60 * SECOND_NS
_ROWS = 5
"""Of each ticker in a commit."""


class Recording:
    """The commits of the archives and of the bars that are built from ticks, and maintenance."""

    def __init__(self, settings: JobSettings, tickers: int, start_ns: int, kinds: tuple[str, ...] = FEEDS) -> None:
        self.tickers = some_tickers(tickers)
        self.now_ns = start_ns
        self.tables = open_writable_tables(settings.tables())
        self.counters = Counters()
        self._kinds = kinds
        self._number = 0
        self._schedule = WorkSchedule(settings)
        self._maintenance = MaintenanceRunner(
            settings, self.counters, now=lambda: datetime.fromtimestamp(self.now_ns // SECOND_NS, UTC)
        )

    def commit(self, seconds: int) -> None:
        """Let so much time pass, and store what has arrived in it."""
        end_ns = self.now_ns + seconds * SECOND_NS
        for kind in self._kinds:
            times = range(self.now_ns, end_ns, seconds * SECOND_NS // _ROWS)
            archive(self.tables, kind, self.tickers, times, self._number)
        if self._kinds == FEEDS and end_ns // _MINUTE_NS > self.now_ns // _MINUTE_NS:
            self._commit_bars(self.now_ns // _MINUTE_NS * _MINUTE_NS)
        self._number += _ROWS
        self.now_ns = end_ns

    def maintain(self) -> None:
        """Run what is due by the simulated clock."""
        if not self._maintenance.run(self._schedule.due(self.now_ns / SECOND_NS), stopping=threading.Event()):
            raise RuntimeError("maintenance has failed")

    def _commit_bars(self, start_ns: int) -> None:
        bars = bar_rows(self.tickers, [start_ns], is_fetched=False)
        made = conform_to_schema(bars.append_column("made_at_ns", bars["fetched_at_ns"]), TICK_BARS_COLUMNS)
        reached = SourceOffsets("history", "bench", "bench")
        self.tables.append(TICK_BARS_TABLE, made, reached=reached, batch_id=0)
        self.tables.merge_bars(bars, reached=reached, batch_id=0)


def _follow_orders(settings: dict[str, Any], tickers: int) -> None:
    """Commit as many seconds as each line of the input says, and answer with an empty line."""
    recording = Recording(JobSettings(**settings), tickers, MIDNIGHT_NS)
    for line in sys.stdin:
        recording.commit(int(line))
        print(flush=True)


if __name__ == "__main__":
    _follow_orders(json.loads(sys.argv[1]), int(sys.argv[2]))
