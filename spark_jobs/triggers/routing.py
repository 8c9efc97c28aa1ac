"""Which shard each trigger lives in, and which shards need each ticker's records."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from relay.patterns.series import source_tickers
from relay.patterns.values import Source
from spark_jobs.triggers.evaluator import TriggerEvaluator
from spark_jobs.triggers.step import TriggerChange, TriggerResult, choose_trigger_shard

__all__ = ["TriggerRoutes"]


class TriggerRoutes:
    """The driver's view of the shards. A trigger id stays in its shard until it is cancelled or forgotten.

    Attributes:
        tickers: for each shard, the tickers whose records it needs in the next micro-batch.
    """

    def __init__(self, shards: Sequence[TriggerEvaluator]) -> None:
        self.tickers = [set(shard.tickers) for shard in shards]
        self._trigger_ids = [shard.trigger_ids for shard in shards]
        self._changes: list[list[TriggerChange]] = [[] for _ in shards]

    def shard_of(self, trigger_id: str) -> int | None:
        """Return the shard that knows a trigger."""
        return next((shard for shard, known in enumerate(self._trigger_ids) if trigger_id in known), None)

    def register(self, change: TriggerChange, sources: Collection[Source]) -> None:
        """Queue a registration for its shard."""
        shard = self.shard_of(change.request.trigger_id)
        if shard is None:
            shard = choose_trigger_shard(sources, len(self.tickers))
        self._trigger_ids[shard].add(change.request.trigger_id)
        self.tickers[shard].update(ticker for source in sources for ticker in source_tickers(source.ticker))
        self._changes[shard].append(change)

    def cancel(self, change: TriggerChange) -> None:
        """Queue a cancellation for the shard that knows the trigger."""
        if (shard := self.shard_of(change.request.trigger_id)) is not None:
            self._trigger_ids[shard].remove(change.request.trigger_id)
            self._changes[shard].append(change)

    def take_changes(self) -> list[list[TriggerChange]]:
        """Return and clear each shard's queue."""
        changes = self._changes
        self._changes = [[] for _ in self._changes]
        return changes

    def update(self, results: Sequence[TriggerResult]) -> None:
        """Drop the tickers and triggers that the shards no longer have."""
        for shard, result in enumerate(results):
            self.tickers[shard] = set(result.tickers)
            if result.trigger_ids is not None:
                self._trigger_ids[shard] = result.trigger_ids
