"""``relay job summarize``: makes the minute summaries as Spark tasks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from fnmatch import fnmatchcase
from time import time_ns

from relay.model.periods import HOUR_NS
from relay.model.ranges import ALL_TIME, Range
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.stored_markets import read_all_markets
from relay.tables.assets.summary_shards import Summarized, SummaryJob, SummaryShard, plan_summaries, store_summaries
from relay.tables.assets.writer import AssetWriter
from relay.tables.pinned import open_pinned, pin_tables
from spark_jobs.runtime.settings import JobSettings

__all__ = ["summarize_at_once"]


def summarize_at_once(
    settings: JobSettings,
    patterns: Sequence[str],
    within: Range,
    map_shards: Callable[[Callable[[SummaryShard], Summarized], Sequence[SummaryShard]], list[Summarized]],
) -> int:
    """Bring the summaries of the weeks that touch a range up to date, for the bases of some markets."""
    closed_ns = time_ns() - settings.maintenance_open_day_hours * HOUR_NS
    with closing(AssetWriter(settings.tables())) as writer:
        pinned = pin_tables(settings.tables())
        with closing(open_pinned(pinned)) as tables:
            stored = read_all_markets(tables, AssetQuery(""))
        shards = plan_summaries(stored, writer.minute_files(ALL_TIME), closed_ns=closed_ns)
        shards = [shard for shard in shards if _is_selected(shard, patterns, within)]
        return store_summaries(writer, map_shards(SummaryJob(pinned).run, shards))


def _is_selected(shard: SummaryShard, patterns: Sequence[str], within: Range) -> bool:
    if shard.week.end_ns <= within.start_ns or shard.week.start_ns >= within.end_ns:
        return False
    return not shard.days or any(fnmatchcase(market.ticker, one) for market, _ in shard.days for one in patterns)
