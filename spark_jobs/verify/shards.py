"""``relay job verify``: the work of ``relay verify``, on executors that read the files themselves."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass

from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.catalog import ticker_bucket
from relay.tables.pinned import PinnedTables, open_pinned
from relay.tables.port import StoredSeries
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.reader import open_tables
from relay.tables.verify.day_contents import RowsVersion, has_changed, rows_version
from relay.tables.verify.days import batch_markets_by_day, verify_days
from relay.tables.verify.plan import MarketDay, plan_days, unmatched_error
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["VerifyJob", "plan_verify_shards"]

_LISTED_MAX = 100
"""The most differences that one check result lists, limited because the driver collects all verdicts."""


@dataclass(frozen=True, slots=True)
class VerifyJob:
    """Verifies the tables at one version, whatever is committed while the job runs."""

    tables: PinnedTables

    def run(self, shard: Sequence[MarketDay]) -> list[VerifiedDay]:
        """Return a shard's verdicts."""
        return [one.shortened(_LISTED_MAX) for one in verify_days(open_pinned(self.tables), shard)]

    def store(self, verdicts: Sequence[VerifiedDay], settings: TableSettings) -> tuple[int, int]:
        """Store the verdicts on whole, finished days.

        Return how many are valid, and how many were withdrawn because their rows have changed meanwhile.
        """
        now_ns = time.time_ns()
        whole = [one for one in verdicts if one.span.start_ns + DAY_NS == one.span.end_ns <= now_ns]
        with closing(VerdictWriter(settings)) as writer, closing(FollowedCatalog(settings)) as catalog:
            # Store before looking for changes, because a concurrent import can only withdraw stored verdicts.
            writer.store(whole)
            outdated = [one for one in whole if has_changed(catalog.current(), one, self._version_of(one))]
            writer.store([one.withdrawn(()) for one in outdated])
        return len(whole) - len(outdated), len(outdated)

    def _version_of(self, day: VerifiedDay) -> RowsVersion:
        return rows_version(self.tables.current(), day.ticker, day.kind, day.span)


def plan_verify_shards(settings: TableSettings, patterns: Sequence[str], within: Range) -> list[list[MarketDay]]:
    """Return a task for each day and each bucket of tickers, since those share their files."""
    with closing(open_tables(settings)) as tables:
        stored: dict[tuple[str, str], StoredSeries] = {}
        for pattern in patterns:
            if not (matching := tables.inventory(pattern)):
                raise unmatched_error(pattern)
            stored |= {(one.ticker, one.kind): one for one in matching}
        days = plan_days(tables, stored.values(), within, now_ns=time.time_ns())
    buckets = sorted({ticker_bucket(day.ticker) for day in days})
    own = ([day for day in days if ticker_bucket(day.ticker) == bucket] for bucket in buckets)
    return [shard for of_bucket in own for shard in batch_markets_by_day(of_bucket)]
