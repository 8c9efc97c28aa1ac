"""The triggers job's step: applies registrations and cancellations to one shard, then matches its records."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.eventlog import partition_of
from relay.patterns.series import SERIES_TOPICS
from relay.patterns.values import Source
from relay.protocol.v1 import trigger_pb2
from spark_jobs.bars.runs import summed_events
from spark_jobs.runtime.records import filter_by_keys, iter_raw_records, sort_in_log_order
from spark_jobs.triggers.engine.state import compile_trigger
from spark_jobs.triggers.evaluator import OwnedMatch, TriggerEvaluator

__all__ = [
    "TriggerChange",
    "TriggerParameters",
    "TriggerResult",
    "choose_trigger_shard",
    "split_shards",
    "triggers_step",
]


class TriggerChange(NamedTuple):
    """A validated registration or cancellation. The trigger ignores events before ``since_ns``."""

    request: trigger_pb2.CEPTriggerRequest
    since_ns: int = 0


class TriggerParameters(NamedTuple):
    """One shard's parameters. Triggers that expired before ``expired_ns`` are removed; 0 skips that search."""

    lateness_ns: int
    changes: Sequence[TriggerChange] = ()
    expired_ns: int = 0


class TriggerResult(NamedTuple):
    """What a step has produced.

    Attributes:
        tickers: the tickers whose records the shard needs.
        trigger_ids: the shard's active and ended triggers; None unless the step has searched for expired ones.
        counts: the matcher's counters during this step.
        gauges: by metric name; the driver adds up those of all shards.
    """

    matches: list[OwnedMatch]
    tickers: frozenset[str]
    trigger_ids: set[str] | None
    expired: int
    counts: dict[str, int]
    gauges: dict[str, int]


def triggers_step(
    state: TriggerEvaluator | bytes, parameters: TriggerParameters, records: pa.Table
) -> tuple[TriggerEvaluator, TriggerResult]:
    """Run one shard. Records of tickers that none of its triggers names are not decoded."""
    shard = TriggerEvaluator(state, lateness_ns=parameters.lateness_ns) if isinstance(state, bytes) else state
    for request, since_ns in parameters.changes:
        if request.action == trigger_pb2.CEPTriggerRequest.CANCEL:
            shard.cancel(request.trigger_id)
        else:
            shard.register(request, since_ns=since_ns)
    keys = [ticker.encode() for ticker in shard.tickers]
    matches: list[OwnedMatch] = []
    records = filter_by_keys(records, keys) if keys else records[:0]
    if len(records):
        is_series = pc.match_substring_regex(records["topic"], f"({'|'.join(SERIES_TOPICS)})$")
        if pc.any(is_series).as_py():
            matches = shard.process_series(iter_raw_records(sort_in_log_order(records.filter(is_series))))
            records = records.filter(pc.invert(is_series))
        matches += shard.process(summed_events(records))
    expired = shard.expire(parameters.expired_ns) if parameters.expired_ns else 0
    matcher = shard.matcher
    counts = dict(matcher.counts)
    matcher.counts.clear()
    gauges = {"registered": len(matcher), "buffered": matcher.buffered, "partial_matches": matcher.partial_matches}
    trigger_ids = shard.trigger_ids if parameters.expired_ns else None
    return shard, TriggerResult(matches, shard.tickers, trigger_ids, expired, counts, gauges)


def choose_trigger_shard(sources: Iterable[Source], shards: int) -> int:
    """Return the shard of a new trigger: that of its alphabetically first ticker."""
    return partition_of(min(source.ticker for source in sources).encode(), shards)


def split_shards(shards: Sequence[TriggerEvaluator], count: int, *, lateness_ns: int) -> list[TriggerEvaluator]:
    """Split shards into ``count``, a multiple of their number, by copying each and dividing its triggers."""
    states = [shard.encode() for shard in shards]
    parts = []
    for index in range(count):
        part = TriggerEvaluator(states[index % len(shards)], lateness_ns=lateness_ns)
        homes = {
            name: choose_trigger_shard(compile_trigger(one).sources, count)
            for name, one in part.matcher.triggers.items()
        }
        for trigger_id in part.trigger_ids:
            # Ended triggers have no pattern to choose a shard by, so they stay in the first copy.
            if homes.get(trigger_id, 0) // len(shards) != index // len(shards):
                part.cancel(trigger_id)
        parts.append(part)
    return parts
