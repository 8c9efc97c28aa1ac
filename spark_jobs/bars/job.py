"""The bars job: tick topic → running bars, final bars and their revisions.

::

    control topic ─► wanted periods ─┐    ┌─► final bars ─► history topic, then the manager
    tick topic ────────────────────► step ┼─► running bars ─► the manager
                                          └─► buckets not seen completely ─► made from the tables ─► final bars

Final bars depend on the log alone, so records that are read again after a restart give the same bars, and the
publisher skips those that the log already holds.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing

import pyarrow as pa
import structlog

from relay.eventlog import CONTROL_TOPIC, HISTORY_TOPIC, TICK_TOPIC, LogIdentity
from relay.eventlog.access import offsets_since, read_range
from relay.eventlog.cursor import LogCursor
from relay.model.periods import MINUTE_NS, SECOND_NS, WANTED_PERIODS_MAX
from spark_jobs.bars.bar_store import BarStore, BarTableReader, stored_bar_offsets
from spark_jobs.bars.decode import PeriodsWanted, bar_events
from spark_jobs.bars.engine.values import BarRules, PendingBucket, RecomputeRequest
from spark_jobs.bars.messages import BarKey, FinalBar, key_of
from spark_jobs.bars.period_leases import WantedPeriods
from spark_jobs.bars.publisher import BarPublisher
from spark_jobs.bars.step import (
    THROTTLE_NS,
    UNTHROTTLED_TICKERS_MAX,
    BarGauges,
    BarParameters,
    BarResult,
    BarShard,
    bars_step,
    redistribute_shards,
)
from spark_jobs.runtime.records import NO_RECORDS, record_tables
from spark_jobs.runtime.refetch import RefetchRequests
from spark_jobs.runtime.state.job_snapshots import JobSnapshots
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec, encode_shard_state

__all__ = ["BarsJob"]

_LOG = structlog.get_logger(__name__)
_UNSUBSCRIBED_SAVE_SECONDS = 60


class BarsJob(StreamJob[BarParameters, BarResult]):
    """The stream job that builds live bars. It is sharded by ticker, with one shard for each executor core.

    Args:
        open_lake: opens the tables for reading.
    """

    def __init__(self, context: JobContext, open_lake: Callable[[], BarTableReader]) -> None:
        settings = context.settings
        records_max, ticks_max = context.driver_limits("bars")
        spec = StreamSpec(
            "bars",
            (context.topic(TICK_TOPIC),),
            trigger_ms=settings.bars_trigger_ms,
            batch_records_max=settings.bars_records_per_batch_max,
            driver_records_max=records_max,
            driver_ticks_max=ticks_max,
            control_topic=context.topic(CONTROL_TOPIC),
            save_seconds=settings.bars_state_seconds,
            keeps_state_on_executors=context.is_cluster,
        )
        super().__init__(context, spec, bars_step)
        self._open_lake = open_lake
        self._counters = context.counters
        self._opened = ExitStack()
        self._rules = BarRules(settings.bars_lateness_ms * 1_000_000, settings.bars_keep_seconds * SECOND_NS)
        self._period_leases = WantedPeriods(settings.bars_periods)
        self._gauges: list[BarGauges] = []
        self._refetch = RefetchRequests(context, spec.name)
        self._stepped_ns = 0

    @property
    def linger_ms(self) -> int:
        """Many tickers are processed seldom while nobody subscribes to bars."""
        # Where the driver's limit is low, longer micro-batches would go to executors, which costs more than it saves.
        has_low_limit = self.context.is_cluster or self.context.settings.driver_ticks_max is not None
        is_small = sum(one.tickers for one in self._gauges) <= UNTHROTTLED_TICKERS_MAX
        if has_low_limit or is_small or self._period_leases.has_subscribers:
            return 0
        return THROTTLE_NS // 1_000_000

    @property
    def save_seconds(self) -> int:
        """Without a subscriber, nobody waits for the longer replay after a crash."""
        is_chosen = "bars_state_seconds" in self.context.settings.model_fields_set
        return _UNSUBSCRIBED_SAVE_SECONDS if self.linger_ms and not is_chosen else self.spec.save_seconds

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        context = self.context
        log = self.context.log
        ticks = context.topic(TICK_TOPIC)
        control = context.topic(CONTROL_TOPIC)
        identity = identities[ticks]
        now_ns = context.clock()
        # Read the leases first: restoring the snapshot drops unwanted periods. Leases are renewed every few seconds.
        recent = offsets_since(log, control, now_ns - MINUTE_NS)
        control_ends = dict(enumerate(log.end_offsets(control)))
        for records in record_tables(read_range(log, control, starts=recent, ends=control_ends)):
            self._renew_leases(records)
        self._snapshots = JobSnapshots(context, self.spec.name, identity, output=HISTORY_TOPIC)
        saved = self._snapshots.restore(lambda data: BarShard(data, self._parameters()))
        if saved is None:
            self.is_rebuilding = True
            since_ns = now_ns - context.settings.bars_rebuild_hours * 60 * MINUTE_NS
            published = offsets_since(log, context.topic(HISTORY_TOPIC), since_ns - MINUTE_NS)
            self._open_outputs(identity, published, [], is_resumed=False)
            return {ticks: offsets_since(log, ticks, since_ns), control: control_ends}
        self.states = list(saved.shards)
        self._gauges = [shard.gauges()._replace(due_ns=0) for shard in saved.shards]
        for shard in saved.shards:
            self._counters.add("bars.tickers.invalidated", shard.invalidate(saved.broken, identity.partitions))
        pending = [PendingBucket(RecomputeRequest(*one[:5]), one[5]).within(saved.broken) for one in saved.pending]
        self._open_outputs(identity, saved.offsets[HISTORY_TOPIC], pending, is_resumed=True)
        return {ticks: saved.offsets[TICK_TOPIC], control: control_ends}

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[BarParameters]:
        self._renew_leases(control)
        parameters = self._parameters()._replace(previous_ns=self._stepped_ns)
        self._stepped_ns = parameters.now_ns
        if executor_cores not in (0, len(self.states)):
            self.states = list(
                redistribute_shards(list(map(encode_shard_state, self.states)), executor_cores, parameters)
            )
        return [parameters] * len(self.states)

    def publish(self, results: Sequence[BarResult], end: BatchEnd) -> None:  # noqa: ARG002
        gauges = self._gauges = [result.gauges for result in results]
        self._publish(results)
        self._counters.set("bars.shards", len(gauges))
        self._counters.set("bars.tickers", sum(one.tickers for one in gauges))
        self._counters.set("bars.repeats", sum(one.repeats for one in gauges))
        self._counters.set("bars.gaps_forgotten", sum(one.gaps_forgotten for one in gauges))
        if watermarks := [time_ns for one in gauges for time_ns in one.watermarks]:
            self._counters.set("bars.watermark.oldest_ms", min(watermarks) // 1_000_000)
            self._counters.set("bars.watermark.newest_ms", max(watermarks) // 1_000_000)

    def on_timer(self) -> None:
        """Close the last bars of stopped feeds, for which no further record comes."""
        for shard, gauges in enumerate(self._gauges):
            if gauges.due_ns is not None and gauges.due_ns <= self.context.clock():
                self.states[shard], result = self.step(self.states[shard], self._parameters(), NO_RECORDS)
                self._gauges[shard] = result.gauges
                self._publish([result])

    def save(self, cursors: Mapping[str, LogCursor]) -> None:
        self._snapshots.save(cursors, self.states, lambda: [(*b, partition) for b, partition in self._store.waiting()])

    def close(self) -> None:
        self._opened.close()

    def _parameters(self) -> BarParameters:
        return BarParameters(self._rules, self._period_leases.current(), self.context.clock())

    def _renew_leases(self, control: pa.Table) -> None:
        for ticker, _, _, payload in bar_events(control):
            if isinstance(payload, PeriodsWanted):
                self._period_leases.renew(ticker, payload.periods, lease_ms=payload.lease_ms)
        refused = self._period_leases.refused_count
        if refused and not self._counters.get("bars.periods.refused"):
            _LOG.warning("periods_refused", count=refused, asked_max=WANTED_PERIODS_MAX)
        self._counters.set("bars.periods.refused", refused)

    def _publish(self, results: Sequence[BarResult]) -> None:
        final: list[FinalBar] = []
        pending: list[PendingBucket] = []
        first: set[BarKey] = set()
        for result in results:
            pending += result.pending
            for partition, trade_offset, gap_offset in result.moved:
                self._counters.add("bars.tickers.moved")
                self._store.pause_until_stored(partition, trade_offset=trade_offset, gap_offset=gap_offset)
            for ticker, start_ns, error in result.unencodable:
                self._counters.add("bars.unencodable")
                _LOG.error("bar_left_out", ticker=ticker, start_ns=start_ns, error=error)
            for one, revised in result.final:
                key = key_of(one.bar)
                if revised is None:
                    first.add(key)
                elif key not in first and (self._store.is_waiting(key) or not self._publisher.has_cached_revision(key)):
                    # The bar was published before the last restart, so its revision number must be read from the table.
                    pending.append(revised)
                    continue
                final.append(one)
        self._publisher.publish(final)
        holes = self._store.holes = [hole for gauges in self._gauges for hole in gauges.holes]
        self._store.enqueue(pending)
        self._refetch.update((ticker, *hole) for ticker, hole in holes)
        self._publisher.publish_running(bar for result in results for bar in result.running)

    def _open_outputs(
        self, ticks: LogIdentity, published: Mapping[int, int], pending: list[PendingBucket], *, is_resumed: bool
    ) -> None:
        """Open the bar publisher and the bar store.

        The publisher reads back the logged bars from the offsets ``published`` on, and earlier ones not yet stored.
        """
        log = self.context.log
        topic = self.context.topic(HISTORY_TOPIC)
        identity = log.identity(topic)
        with closing(self._open_lake()) as lake:
            stored = stored_bar_offsets(lake, identity)
        self._publisher = BarPublisher(
            log=log,
            topic=topic,
            notifier=self.context.notifier,
            starts={p: min(offset, stored.get(p, 0)) for p, offset in published.items()},
            source=zlib.crc32(f"{ticks.cluster_id}/{ticks.topic_id}".encode()),
            counters=self._counters,
            announced={p: published.get(p, 0) for p in range(identity.partitions)} if is_resumed else None,
        )
        self._publisher.republish()
        self._store = BarStore(
            open_lake=self._open_lake,
            publisher=self._publisher,
            cluster_id=ticks.cluster_id,
            topic_id=ticks.topic_id,
            counters=self._counters,
            waiting=pending,
            holes=[hole for gauges in self._gauges for hole in gauges.holes],
        )
        self._opened.callback(self._store.close)
