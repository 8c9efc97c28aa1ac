"""The triggers job: definitions, ticks and quotes → trigger events, to the log and then the manager.

Events depend on the log alone, so records that are read again after a restart give the same events, and the publisher
skips those that the log already holds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

import pyarrow as pa
import structlog
from pyspark.sql import DataFrame

from relay.errors import PeerError
from relay.eventlog import CONTROL_TOPIC, TICK_TOPIC, TRIGGER_TOPIC, LogIdentity, partition_of
from relay.eventlog.access import offsets_since, read_range
from relay.eventlog.cursor import LogCursor
from relay.model.periods import DAY_NS, SECOND_NS
from relay.patterns.compile import check_registration
from relay.patterns.series import SERIES_TOPICS
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import trigger_pb2
from spark_jobs.runtime.records import NO_RECORDS, filter_by_keys, sort_in_log_order
from spark_jobs.runtime.state.job_snapshots import JobSnapshots
from spark_jobs.runtime.stream_job import BatchEnd, JobContext, StreamJob, StreamSpec
from spark_jobs.triggers.definitions import TermFence, decode_trigger_request
from spark_jobs.triggers.evaluator import TriggerEvaluator
from spark_jobs.triggers.publisher import TriggerEventPublisher
from spark_jobs.triggers.routing import TriggerRoutes
from spark_jobs.triggers.step import TriggerChange, TriggerParameters, TriggerResult, split_shards, triggers_step

__all__ = ["TriggersJob"]

_LOG = structlog.get_logger(__name__)
_CLUSTER_SHARDS = 8
_DEFINITIONS_MAX = 100_000
_LEAD_NS = 60 * SECOND_NS
_EXPIRED_NS = DAY_NS
_LOSS_COUNTERS = (
    "forced",
    "buffer_overflow",
    "left_behind",
    "unsure",
    "gaps_given_up",
    "partials_overflow",
    "window_overflow",
)
_ROUTES = pa.schema([("key", pa.binary()), ("wanted_by", pa.int32())])


class TriggersJob(StreamJob[TriggerParameters, TriggerResult]):
    """The stream job for triggers. It is sharded by trigger; a record is copied to each shard that needs its ticker."""

    def __init__(self, context: JobContext) -> None:
        settings = context.settings
        records_max, ticks_max = context.driver_limits("triggers")
        spec = StreamSpec(
            "triggers",
            tuple(map(context.topic, (TICK_TOPIC, *SERIES_TOPICS))),
            trigger_ms=settings.triggers_trigger_ms,
            batch_records_max=settings.triggers_records_per_batch_max,
            driver_records_max=records_max,
            driver_ticks_max=ticks_max,
            control_topic=context.topic(CONTROL_TOPIC),
            save_seconds=settings.triggers_state_seconds,
        )
        super().__init__(context, spec, triggers_step)
        self._counters = context.counters
        self._lateness_ns = settings.triggers_lateness_ms * 1_000_000
        self._ended: set[str] = set()
        self._definitions: dict[bytes, bytes] = {}
        self._fence = TermFence()
        self._losses: Counter[str] = Counter()
        self._is_expiry_due = False

    @property
    def is_idle(self) -> bool:
        return not any(self._routes.tickers)

    def restore(self, identities: Mapping[str, LogIdentity]) -> dict[str, Mapping[int, int]]:
        context = self.context
        log = self.context.log
        ticks = context.topic(TICK_TOPIC)
        control = context.topic(CONTROL_TOPIC)
        shards, offsets = self._restore_shards(identities[ticks])
        self.states = list(shards)
        self._routes = TriggerRoutes(shards)
        # Read the end offsets before the definitions, so that no trigger registered later has ticks before them.
        ends = {name: dict(enumerate(log.end_offsets(context.topic(name)))) for name in (TICK_TOPIC, *SERIES_TOPICS)}
        self._publisher = TriggerEventPublisher(
            log=log,
            topic=context.topic(TRIGGER_TOPIC),
            notifier=context.notifier,
            starts=offsets.get(TRIGGER_TOPIC, {}),
            counters=self._counters,
        )
        control_ends = dict(enumerate(log.end_offsets(control)))
        for record in read_range(log, control, starts=offsets.get(CONTROL_TOPIC, {}), ends=control_ends):
            self._apply_definition(record.key, record.value, registered_ns=record.timestamp_ns)
        self._update_routes_and_metrics(self.step_in_driver(self.parameters(NO_RECORDS, 0), NO_RECORDS))
        self._publisher.republish(lambda name: shards[self._routes.shard_of(name) or 0].client_of(name))
        starts = {
            context.topic(name): offsets.get(name) or self._rebuild_offsets(shards, context.topic(name)) or end
            for name, end in ends.items()
        }
        return {**starts, control: control_ends}

    def parameters(self, control: pa.Table, executor_cores: int) -> Sequence[TriggerParameters]:  # noqa: ARG002
        for row in sort_in_log_order(control).to_pylist():
            self._apply_definition(row["key"], row["value"], registered_ns=row["time_ms"] * 1_000_000)
        expired_ns = self.context.clock() - _EXPIRED_NS if self._is_expiry_due else 0
        self._is_expiry_due = False
        return [TriggerParameters(self._lateness_ns, changes, expired_ns) for changes in self._routes.take_changes()]

    @property
    def is_routed_by_ticker(self) -> bool:
        return True

    def route(self, records: DataFrame) -> DataFrame:
        """Copy each record to the shards that need it.

        Unneeded records keep only their offsets, to mark the batch end.
        """
        pairs = [{"key": t.encode(), "wanted_by": n} for n, tickers in enumerate(self._routes.tickers) for t in tickers]
        routes = records.sparkSession.createDataFrame(pa.Table.from_pylist(pairs, _ROUTES))
        return records.join(routes.hint("broadcast"), "key", "left").selectExpr(
            *("topic", "partition", "offset", "time_ms"),
            *(f"if(wanted_by IS NULL, NULL, {name}) AS {name}" for name in ("key", "value")),
            f"coalesce(wanted_by, partition % {len(self.states)}) AS shard",
        )

    def split(self, records: pa.Table) -> Sequence[pa.Table]:
        return [filter_by_keys(records, [ticker.encode() for ticker in tickers]) for tickers in self._routes.tickers]

    def publish(self, results: Sequence[TriggerResult], end: BatchEnd) -> None:  # noqa: ARG002
        self._publisher.publish(match for result in results for match in result.matches)
        self._update_routes_and_metrics(results)

    def save(self, cursors: Mapping[str, LogCursor]) -> None:
        self._snapshots.save(cursors, self.states)
        self._is_expiry_due = True
        if self._losses:
            _LOG.warning("trigger_events_left_out", **self._losses)
            self._losses.clear()

    def _restore_shards(self, identity: LogIdentity) -> tuple[list[TriggerEvaluator], dict[str, dict[int, int]]]:
        context = self.context
        lateness_ns = self._lateness_ns
        count = context.settings.triggers_shards or (_CLUSTER_SHARDS if context.is_cluster else 1)
        self._snapshots = JobSnapshots(context, self.spec.name, identity, output=TRIGGER_TOPIC)
        saved = self._snapshots.restore(lambda data: TriggerEvaluator(data, lateness_ns=lateness_ns))
        if saved is None:
            self.is_rebuilding = True
            return [TriggerEvaluator(lateness_ns=lateness_ns) for _ in range(count)], {}
        shards = saved.shards
        sizes = {len(saved.offsets[TICK_TOPIC]), identity.partitions}
        for shard in shards:
            shard.invalidate(
                t for t in shard.tickers if any(partition_of(t.encode(), n) in saved.broken for n in sizes)
            )
        if count % len(shards):
            # Keep the old number of shards, because two shards' copies of one ticker's state cannot be merged.
            _LOG.warning("trigger_shards_kept", shards=len(shards), wanted=count, reason="not a multiple")
        elif count > len(shards):
            shards = split_shards(shards, count, lateness_ns=lateness_ns)
        return shards, saved.offsets

    def _rebuild_offsets(self, shards: Sequence[TriggerEvaluator], topic: str) -> dict[int, int]:
        """Return where to start without a snapshot: at the first registration, within ``triggers_rebuild_hours``."""
        registered = [trigger.since_ns for shard in shards for trigger in shard.matcher.triggers.values()]
        if not registered:
            return {}
        oldest_ns = self.context.clock() - self.context.settings.triggers_rebuild_hours * 3600 * SECOND_NS
        return offsets_since(self.context.log, topic, max(min(registered) - _LEAD_NS, oldest_ns))

    def _update_routes_and_metrics(self, results: Sequence[TriggerResult]) -> None:
        self._routes.update(results)
        gauges = Counter(shards=len(results), tickers=len(set().union(*self._routes.tickers)))
        for result in results:
            gauges.update(result.gauges)
            self._counters.add("triggers.expired", result.expired)
            for name, count in result.counts.items():
                self._counters.add(f"triggers.matcher.{name}", count)
                if name in _LOSS_COUNTERS and count:
                    # The log event keeps its released field name.
                    self._losses["held_overflow" if name == "buffer_overflow" else name] += count
        for name, value in gauges.items():
            self._counters.set(f"triggers.{name}", value)

    def _apply_definition(self, key: bytes | None, value: bytes | None, *, registered_ns: int) -> None:
        # Skip unchanged definitions. The manager republishes all of them regularly, and compiling would delay ticks.
        if key is None or value is None or self._definitions.get(key) == value:
            return
        try:
            request = decode_trigger_request(key, value)
            if request is None or not self._fence.admit(request):
                return
            if len(self._definitions) >= _DEFINITIONS_MAX:
                self._definitions.clear()
            self._definitions[key] = value
            if request.action == trigger_pb2.CEPTriggerRequest.CANCEL:
                self._ended.discard(request.trigger_id)
                self._routes.cancel(TriggerChange(request))
            elif not self._has_ended(request, registered_ns):
                # Start after the last firing of an earlier trigger with this id, so that its events do not match again.
                since_ns = max(registered_ns, self._publisher.fired_before_ns(request.trigger_id, registered_ns) + 1)
                self._routes.register(TriggerChange(request, since_ns), check_registration(request).sources)
        except (PeerError, ValueError) as error:
            self._counters.add("triggers.refused")
            code = error.code if isinstance(error, PeerError) else ErrorCode.INVALID_REQUEST
            _LOG.warning("trigger_refused", key=str(key[:80]), error_code=code, error=str(error))

    def _has_ended(self, request: trigger_pb2.CEPTriggerRequest, registered_ns: int) -> bool:
        """Return whether the log or the clock shows that a trigger has ended, which its shard may not know.

        An event published before the registration belongs to an earlier trigger of the same id. Both times are the
        platform's; the exchange's clock may be ahead of them.
        """
        has_fired = request.one_shot and self._publisher.made_ns(request.trigger_id) >= registered_ns
        if has_fired or 0 < request.expires_at < self.context.clock() - _EXPIRED_NS:
            self._ended.add(request.trigger_id)
        return request.trigger_id in self._ended
