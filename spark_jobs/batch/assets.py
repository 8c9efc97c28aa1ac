"""The SDK's comparison of an asset's markets, with a task for each asset and day."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from typing import NamedTuple

import pyarrow.compute as pc

from relay.model.books.samples import grid_of
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.tables.assets.frames import market_rows
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.notices import grid_notices
from relay.tables.assets.plan import AssetPlan, AssetReads
from relay.tables.assets.sampling import sample_asset
from relay.tables.assets.totals import all_total_rows
from relay.tables.pinned import PinnedTables, open_pinned
from spark_jobs.batch.shards import Counts, OutputFolder

__all__ = ["AcrossJob", "AssetShard", "asset_times"]

_SHARD_ROWS_MAX = 200_000


class AssetShard(NamedTuple):
    """The index of a plan, and the times of one task."""

    plan: int
    times: range


@dataclass(frozen=True, slots=True)
class AcrossJob:
    """Samples the markets of some assets. The plans are made once, so all days have the same markets."""

    tables: PinnedTables
    plans: list[AssetPlan]

    def shards(self, within: Range, every_ns: int) -> Iterator[AssetShard]:
        """Yield the tasks for the stored part of a range."""
        for index, plan in enumerate(self.plans):
            yield from (AssetShard(index, times) for times in asset_times(plan, within, every_ns))

    def grid(self, shard: AssetShard) -> AssetGrid:
        """Return the values of a task's markets and times."""
        with closing(open_pinned(self.tables)) as tables:
            return sample_asset(AssetReads(tables), self.plans[shard.plan], shard.times)

    def write(self, output: OutputFolder, shard: AssetShard) -> tuple[Counts, list[str]]:
        """Write a task's files into the folders ``samples`` and ``totals``. Return its counts and notices."""
        plan = self.plans[shard.plan]
        grid = self.grid(shard)
        samples = market_rows(grid)
        for name, rows in {"samples": samples, "totals": all_total_rows(grid)}.items():
            folder = replace(output, folder=output.folder and f"{output.folder}/{name}")
            folder.write(plan.query.asset, shard.times.start, [rows])
        incomplete = int((pc.list_value_length(samples["missing"]).to_numpy() > 0).sum())
        return (plan.query.asset, {"samples": len(samples), "with_missing_values": incomplete}), grid_notices(grid)


def asset_times(plan: AssetPlan, within: Range, every_ns: int) -> Iterator[range]:
    """Yield the times of each task, for the part of a range in which an asset is stored."""
    count = max(1, min(DAY_NS // every_ns, _SHARD_ROWS_MAX // len(plan.markets)))
    for span in plan.stored_parts(within):
        times = grid_of(span, every_ns)
        yield from (times[start : start + count] for start in range(0, len(times), count))
