"""Passes the manager's messages and timer ticks to its engines, and executes their commands."""

from __future__ import annotations

import secrets
import uuid
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import structlog

from relay.errors import StorageError
from relay.eventlog import TRIGGER_TOPIC
from relay.manager.engine.broker import Broker
from relay.manager.engine.commands import Command, EndJob, PublishOutcome, SendReply
from relay.manager.engine.driver_leases import DriverLeases
from relay.manager.engine.exchange_schedule import ExchangeSchedule, served_exchanges
from relay.manager.engine.model import Route
from relay.manager.executor import CommandExecutor
from relay.manager.feeds.engine.demand import PeriodGrace
from relay.manager.feeds.engine.feed_shares import ANONYMOUS, FeedShares
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.manager.feeds.imported_tickers import IMPORTED_REASON, ImportedTickers
from relay.manager.feeds.repairs import RepairService
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.engine.refetch import repair_jobs
from relay.manager.fetches.job_checks import JobChecks
from relay.manager.fetches.log_watch import LogEndsPoller
from relay.manager.fetches.lookups import FailedLookup, JobsFound, JobsLookup, Result, TableLookups
from relay.manager.forwarder import NotificationForwarder
from relay.manager.inbox import Inbox
from relay.manager.markets.statistics import StatisticsService
from relay.manager.markets.statistics_reader import StatisticsReader
from relay.manager.markets.stored_names import StoredNames
from relay.manager.markets.symbols import SymbolService
from relay.manager.notifier import TriggerNotifier
from relay.manager.ports import JobStore
from relay.manager.publisher import Publisher
from relay.manager.recordings.engine.reconciler import Reconciler
from relay.manager.recordings.engine.recordings import RecordingList
from relay.manager.recordings.recorder import Recorder, RecorderReads
from relay.manager.reports import (
    engine_gauges,
    market_list_status,
    recording_failures,
    report_job_end,
    report_refused_periods,
)
from relay.manager.request_handler import RequestHandler
from relay.manager.settings import ManagerSettings
from relay.manager.sockets import ManagerSockets
from relay.manager.startup_reads import StartupRead, last_trigger_events
from relay.manager.triggers.control_publisher import ControlPublisher
from relay.manager.triggers.engine import TriggerRegistry
from relay.manager.work import WorkEngine, is_valid_work_message
from relay.manager.workers import WorkerPool
from relay.model.periods import DAY_NS, HOUR_NS, MILLISECOND_NS, SECOND_NS
from relay.observability import Counters
from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError, EnvelopeLimits, decode
from relay.protocol.recordings import FROM_SETTINGS
from relay.protocol.registry import Channel
from relay.protocol.v1 import work_pb2
from relay.protocol.v1.work_pb2 import ChannelChange
from relay.tables.port import PrematureRange, TableReader

__all__ = ["Leadership", "ManagerService", "ManagerSockets"]

_log = structlog.get_logger(__name__)
_TURN_MAX_NS = SECOND_NS
"""Time beyond this between two loop iterations counts as a pause of the manager, by which leases are extended."""
_CLOCK_STEP_NS = 3 * SECOND_NS
_PRUNE_EVERY_NS = HOUR_NS
_REVIEW_NS_PER_FEED = MILLISECOND_NS
"""The interval between updates of the gauges and the users' shares grows with the feeds, because both visit them."""
_REVIEW_NS_MAX = 10 * SECOND_NS


@dataclass(frozen=True, slots=True)
class Leadership:
    """One term as the leader of a cluster. The publisher outlives it, because it knows the subscriptions."""

    term: int
    confirm: Callable[[], None]
    publisher: Publisher


class ManagerService:
    """One manager process without its loop: every method takes the present time and returns soon.

    Args:
        store: job table; owned by the loop's thread.
        pool: runs blocking reads, and owns the event-log client.
        open_tables: opens the tables; called on a worker.
    """

    def __init__(
        self,
        settings: ManagerSettings,
        *,
        store: JobStore,
        pool: WorkerPool,
        open_tables: Callable[[], TableReader],
        sockets: ManagerSockets,
        counters: Counters,
        now_ns: int,
        leadership: Leadership | None = None,
    ) -> None:
        self._term = leadership.term if leadership else 0
        self._leases = DriverLeases(term=self._term, lease_ns=settings.lease_seconds * SECOND_NS, now_ns=now_ns)
        counters.set("manager.leader", 1)
        self._settings = settings
        self._store = store
        self._quotas = sockets.quotas
        self._pool = pool
        self._lookups = TableLookups(pool, open_tables, self._on_lookup)
        self._recorder_reads = RecorderReads(pool.new_queue("table_read_failed"), open_tables)
        self._sample_reads = RecorderReads(pool.new_queue("table_read_failed"), open_tables)
        self._imported = ImportedTickers(pool, open_tables, is_simulated=settings.simulated)
        self._names = StoredNames(pool, open_tables, now_ns=now_ns)
        prefix = settings.topic_prefix
        self._log_watch = LogEndsPoller(pool, topic_prefix=prefix)
        reconcile_ns = settings.reconcile_seconds * SECOND_NS
        self._checks = JobChecks(self._lookups, self._log_watch, counters, reconcile_ns=reconcile_ns)
        self._control = ControlPublisher(pool, topic_prefix=prefix, term=self._term)
        self._periods = PeriodGrace(settings.realtime_stop_seconds * SECOND_NS)
        self._replays = RepairService(pool, topic_prefix=prefix, imported=self._imported)
        statistics = StatisticsReader(
            pool, topic_prefix=prefix, found=lambda found, now_ns: self._statistics.found(found, now_ns=now_ns)
        )
        self._startup_reads: dict[str, StartupRead[Any]] = {}
        if settings.repair_jobs_max:
            # This read opens its own reader, because it scans the whole coverage table and must not delay requests.
            self._startup_reads["repair"] = StartupRead(
                pool.new_queue("table_read_failed"),
                lambda: open_tables().premature_ranges(),
                self._schedule_repair_jobs,
                "tables_not_read",
            )
        self._counters = counters
        self._limits = EnvelopeLimits(settings.message_bytes_max, settings.frames_max)
        self._publisher = leadership.publisher if leadership else Publisher(sockets.publish, epoch=1, counters=counters)
        self._publisher.restart(_new_epoch())
        self._executor = CommandExecutor(
            store,
            requests=sockets.requests,
            work=sockets.work,
            publisher=self._publisher,
            publish_trigger=self._control.publish_trigger,
            confirm=leadership.confirm if leadership else None,
            counters=counters,
        )
        self._inbox = Inbox(settings, store, self._executor.answer, counters)
        self._notifier = TriggerNotifier(settings, pool, self._inbox, now_ns)
        self._next_heartbeat_ns = self._next_prune_ns = 0
        self._failing_recordings: list[dict[str, object]] = []
        self._market_lists: dict[str, object] = {}
        self._clock_offset_ns: int | None = None
        self._turned_ns = now_ns
        self._exchanges = set(settings.exchanges)
        self._symbol_schedule = ExchangeSchedule(settings.symbols_every_seconds * SECOND_NS, now_ns=now_ns)
        self._statistics = StatisticsService(
            settings.statistics_rules(),
            exchanges=self._exchanges,
            new_id=_new_job_id,
            read=statistics.ask if pool.has_log else None,
            now_ns=now_ns,
            imported=lambda: self._imported.tickers,
        )
        self._start_engines(now_ns=now_ns)

    def _start_engines(self, *, now_ns: int) -> None:
        """Rebuild the engines from the job store, with a new broker epoch."""
        state = self._store.load()
        self._next_review_ns = 0
        self._exchanges |= state.exchanges
        self._broker = Broker(self._settings.broker_limits())
        self._table = JobTable(self._broker, self._settings.job_rules())
        self._table.restore(state.jobs, state.requests, now_ns=now_ns)
        self._realtime = RealtimeTable(
            self._broker, self._settings.realtime_rules(), exchanges=self._exchanges, new_id=_new_job_id
        )
        self._realtime.restore(state.realtime, now_ns=now_ns)
        self._triggers = TriggerRegistry(self._settings.trigger_rules(), exchanges=self._exchanges, quotas=self._quotas)
        self._triggers.restore(state.triggers)
        since_ns = self._triggers.one_shot_since_ns
        if self._pool.has_log and since_ns is not None:
            self._startup_reads["triggers"] = StartupRead(
                self._pool.new_queue("firings_reader_failed"),
                lambda: last_trigger_events(self._pool.log(), self._settings.topic_prefix + TRIGGER_TOPIC, since_ns),
                self._on_trigger_events,
                "firings_not_read",
            )
        self._work = WorkEngine(
            self._broker,
            self._table,
            self._realtime,
            epoch=_new_epoch(),
            term=self._term,
            lease_ms=self._settings.lease_seconds * 1000,
            quotas=self._quotas,
            exchanges=self._exchanges,
        )
        self._statistics.begin(self._table, self._broker)
        self._symbols = SymbolService(self._table, self._exchanges, _new_job_id, self._symbol_schedule)
        self._recordings = recordings = RecordingList(
            state.recordings, exchanges=self._exchanges, quotas=self._quotas, running=self._realtime.active_feeds
        )
        self._formerly_configured = recordings.find("", FROM_SETTINGS)
        self._configured = recordings.configure([one.message() for one in self._settings.recordings], now_ns=now_ns)
        self._shares = shares = FeedShares()
        self._realtime.why_excluded = lambda feed: self._imported.reason(feed) or shares.reasons.get(feed, "")
        self._recorder = Recorder(
            recordings,
            Reconciler(self._table, self._quotas, _new_job_id, self._realtime.newest_of),
            self._recorder_reads,
            sample_reads=self._sample_reads,
            feeds=self._realtime,
            lag_max_ns=self._settings.archive_lag_seconds * SECOND_NS,
            fetch_symbols=self._symbols.refresh,
            poll_symbols=self._symbols.poll,
            now_ns=now_ns,
        )
        self._handler = RequestHandler(
            store=self._store,
            leases=self._leases,
            quotas=self._quotas,
            table=self._table,
            symbols=self._symbols,
            statistics=self._statistics,
            triggers=self._triggers,
            recorder=self._recorder,
            ask=self._lookups.ask,
            replay=self._replays.ask,
            exchanges=self._exchanges,
            rules=self._settings.job_rules().requests,
            jobs_max=self._settings.unfinished_jobs_max,
            limits=EnvelopeLimits(self._settings.request_bytes_max, self._settings.frames_max),
            new_id=_new_job_id,
            counters=self._counters,
        )
        self._forwarder = NotificationForwarder(
            publisher=self._publisher,
            mark=self._table.mark,
            fired=self._triggers.mark_fired,
            notify=self._notifier.on_firing,
            refetch=lambda lost, now_ns: self._execute(self._realtime.refetch(lost), now_ns=now_ns),
            limits=self._limits,
            counters=self._counters,
        )
        _log.info("engines_started", unfinished_jobs=len(state.jobs), requests=len(state.requests))

    def announce(self, gateways: Iterable[Route], ingestors: Iterable[Route], *, now_ns: int) -> None:
        """Tell peers that this manager leads."""
        claims = [SendReply(route, work_pb2.LeaderReply(is_leader=True, term=self._term)) for route in gateways]
        self._execute([*claims, *(self._work.ping(route, now_ns=now_ns) for route in ingestors)], now_ns=now_ns)

    def on_clock(self, *, now_ns: int, monotonic_ns: int) -> None:
        """Begin a new epoch after a step of the wall clock, which would end all leases at once or stop every timer."""
        before_ns = self._clock_offset_ns
        self._clock_offset_ns = now_ns - monotonic_ns
        pause_ns = now_ns - self._turned_ns - _TURN_MAX_NS
        self._turned_ns = now_ns
        if before_ns is None or abs(self._clock_offset_ns - before_ns) < _CLOCK_STEP_NS:
            if pause_ns > 0:
                self._broker.extend_leases(pause_ns)
            return
        step_ns = self._clock_offset_ns - before_ns
        self._counters.add("manager.clock_steps")
        _log.warning("clock_stepped", seconds=step_ns // SECOND_NS)
        self._next_heartbeat_ns = 0
        self._next_prune_ns = now_ns + _PRUNE_EVERY_NS
        self._checks.check_all_now()
        self._execute(self._table.move_deadlines(step_ns, now_ns=now_ns), now_ns=now_ns)
        self._start_engines(now_ns=now_ns)

    def on_requests(self, messages: Sequence[Sequence[bytes]], *, now_ns: int) -> None:
        """Handle messages from gateways, and store all their changes in one commit."""
        messages = self._inbox.serve(messages, now_ns)
        self._execute([c for frames in messages for c in self._handler.handle(frames, now_ns=now_ns)], now_ns=now_ns)

    def on_work(self, messages: Sequence[Sequence[bytes]], *, now_ns: int) -> None:
        """Handle messages of ingestors."""
        commands: list[Command] = []
        for frames in messages:
            try:
                envelope = decode(frames, Channel.WORK_TO_BROKER, limits=self._limits)
                if not is_valid_work_message(envelope.message):
                    raise EnvelopeError(RejectReason.INVALID_FIELD, "expected ids and an upper-case exchange")
            except EnvelopeError as error:
                self._counters.add(f"manager.work.rejected.{error.reason}")
                continue
            self._counters.add(f"manager.work.received.{type(envelope.message).__name__}")
            if isinstance(envelope.message, ChannelChange):
                self._notifier.on_events(self._recorder.on_channel_change(envelope.message, now_ns))
                continue
            commands += self._work.handle(envelope.message, envelope.routing, now_ns=now_ns)
        self._execute(commands, now_ns=now_ns)

    def on_notifications(self, messages: Sequence[Sequence[bytes]], *, now_ns: int) -> None:
        """Handle the Spark jobs' notifications."""
        for frames in messages:
            self._forwarder.handle(frames, now_ns=now_ns)

    def on_subscriptions(self, *, now_ns: int) -> None:
        """Update the wanted feeds, and send new subscribers the outcomes that are unpublished or recent."""
        topics = self._publisher.read_subscriptions()
        if topics:
            self._control.set_periods(self._periods.wanted(self._publisher.periods, now_ns))
        if self._publisher.take_demand_change() | self._triggers.take_demand_change():
            self._execute(self._realtime.set_subscribed(self._publisher.demand | self._triggers.tickers), now_ns=now_ns)
            self._execute(self._realtime.demand(self._admitted_feeds(), now_ns=now_ns), now_ns=now_ns)
        if not any(topic.startswith((b"RESPONSE:", b"HISTORY_READY:")) for topic in topics):
            return
        since_ns = now_ns - self._settings.republish_seconds * SECOND_NS
        outbox = self._store.outbox(published_since_ns=since_ns)
        due = [outcome for outcome in outbox if outcome.topic.encode().startswith(tuple(topics))]
        self._execute([PublishOutcome(outcome) for outcome in due], now_ns=now_ns)

    def _admitted_feeds(self) -> frozenset[str]:
        """Return the feeds that are to run: those of subscribers, triggers and recordings, within their shares."""
        wanted = self._wanted_feeds()
        if not self._quotas.table.users:
            return wanted
        holders: dict[str, set[str]] = {feed: set() for feed in wanted}
        for feed in self._publisher.demand & wanted:
            holders[feed] |= self._publisher.subscriber_marks(feed) or {ANONYMOUS}
        for feed, mark in (*self._triggers.feeds_with_owners(), *self._recordings.feeds_with_owners()):
            if feed in holders:
                holders[feed].add(mark)
        slots = self._broker.slots.counts(work_pb2.WorkerReady.REALTIME)
        return self._shares.admit(holders, table=self._quotas.table, slots=slots, is_running=self._realtime.is_running)

    def _wanted_feeds(self) -> frozenset[str]:
        return self._imported.allowed(self._publisher.demand | self._triggers.tickers | self._recordings.feeds)

    def on_lookups(self, *, now_ns: int) -> None:
        """Handle the results of the worker pool."""
        self._execute(self._pool.collect(now_ns=now_ns), now_ns=now_ns)

    def _on_lookup(self, result: Result, now_ns: int) -> list[Command]:
        if isinstance(result, JobsFound):
            return self._checks.answered(self._table, result, now_ns)
        if isinstance(result, FailedLookup):
            self._counters.add("manager.lookups.failed")
            _log.warning("tables_not_read", error_code=result.code, error=result.text)
            if isinstance(result.question, JobsLookup):
                self._checks.failed()
            return self._symbols.fail(result)
        return self._symbols.answer(result, now_ns=now_ns)

    def _on_trigger_events(self, fired: dict[str, int], _now_ns: int) -> None:
        for trigger_id, at_ns in fired.items():
            self._triggers.mark_fired(trigger_id, at_ns)

    def _schedule_repair_jobs(self, ranges: Sequence[PrematureRange], now_ns: int) -> list[Command]:
        jobs = repair_jobs(ranges, jobs_max=self._settings.repair_jobs_max, new_id=_new_job_id, now_ns=now_ns)
        self._counters.set("manager.repair.ranges", len(ranges))
        if jobs:
            _log.info("repair_scheduled", ranges=len(ranges), jobs=len(jobs))
        return [command for job in jobs for command in self._table.schedule_refetch(job)]

    def tick(self, *, now_ns: int) -> None:
        """Do what is due: leases, deadlines, dispatch, look-ups, heartbeats, upkeep."""
        due = self._table.refuse(self._imported.tickers, text=IMPORTED_REASON, now_ns=now_ns)
        due = [*due, *self._configured, *self._recorder.tick(now_ns)]
        self._configured = []
        if self._formerly_configured:
            due += self._recorder.cancel_unwanted(self._formerly_configured, now_ns=now_ns)
            self._formerly_configured = []
        self._realtime.standby_feeds = self._recordings.standby_feeds
        if self._imported.poll(now_ns) | self._recorder.take_demand_change():
            due += self._realtime.demand(self._admitted_feeds(), now_ns=now_ns)
            self._realtime.stop_now(self._imported.tickers)
        due += [*self._work.expire(now_ns), *self._table.check_deadlines(now_ns), *self._realtime.on_timer(now_ns)]
        due += [*self._statistics.tick(now_ns), *self._triggers.on_timer(now_ns)]
        self._execute(due, now_ns=now_ns)
        self._names.poll(now_ns)
        while not self._names.blocks_dispatch(now_ns) and (commands := self._work.assign(now_ns)):
            self._execute(commands, now_ns=now_ns)
        self._execute(self._executor.take_published(now_ns=now_ns), now_ns=now_ns)
        self._checks.tick(self._table, now_ns)
        self._run_periodic(now_ns=now_ns)
        self._control.tick(now_ns)
        self._inbox.tick(now_ns)
        self._notifier.on_events(self._recorder.news(now_ns))
        self._notifier.on_events(self._recorder.restarts(self._realtime.new_series, now_ns))
        self._realtime.new_series.clear()
        self._notifier.tick(self._triggers.notified, now_ns)
        self._save_notification_state()
        for read in self._startup_reads.values():
            read.tick(now_ns)

    def status(self) -> dict[str, object]:
        """Return what ``/status`` shows; called from another thread."""
        return {
            "ready": True,
            "part": "manager",
            "role": "leader",
            "unfinished_jobs": len(self._table.jobs) - self._table.refetch_count,
            "failing_recordings": self._failing_recordings,
            "log_failure": self._log_watch.failure,
            **self._market_lists,
        }

    def _run_periodic(self, *, now_ns: int) -> None:
        if now_ns >= self._next_heartbeat_ns:
            self._next_heartbeat_ns = now_ns + self._settings.heartbeat_seconds * SECOND_NS
            served = served_exchanges(self._broker.slots.without_feed(), now_ns=now_ns)
            self._execute(self._symbols.tick(served, now_ns=now_ns), now_ns=now_ns)
            self._market_lists = market_list_status(
                self._symbols.failures(served, now_ns=now_ns), self._names.exchanges
            )
            self._publisher.heartbeat(now_ns=now_ns)
            self._control.set_periods(self._periods.wanted(self._publisher.periods, now_ns))
            report_refused_periods(self._counters, self._publisher.periods_refused)
            for ticker in self._publisher.with_heartbeat_subscriber(self._realtime.unserved()):
                self._publisher.publish_feed_down(ticker, reason=self._realtime.failure_of(ticker), now_ns=now_ns)
            for feed, reason in self._shares.reasons.items():
                if not self._realtime.is_running(feed):
                    self._publisher.publish_feed_down(feed, reason=reason, now_ns=now_ns)
            for ticker in self._imported.tickers & (self._publisher.demand | self._triggers.tickers):
                self._publisher.publish_feed_down(ticker, reason=IMPORTED_REASON, now_ns=now_ns)
        if now_ns >= self._next_review_ns:
            self._next_review_ns = max(self._next_heartbeat_ns, now_ns + self._review_interval_ns())
            # The users' shares follow the slots and the access table, which do not report their changes.
            self._publisher.invalidate_demand()
            for name, count in self._gauges():
                self._counters.set(name, count)
            self._failing_recordings = recording_failures(self._recorder, now_ns)
        if now_ns >= self._next_prune_ns:
            self._next_prune_ns = now_ns + _PRUNE_EVERY_NS
            self._prune_ended_jobs(now_ns=now_ns)
            self._execute(self._realtime.prune(now_ns), now_ns=now_ns)

    def _review_interval_ns(self) -> int:
        return min(len(self._realtime.active_feeds) * _REVIEW_NS_PER_FEED, _REVIEW_NS_MAX)

    def clear_gauges(self) -> None:
        """Zero the gauges, so that a deposed leader's last values neither raise alerts nor add to its successor's."""
        for name in ("manager.leader", "manager.periods.refused", "manager.repair.ranges", *dict(self._gauges())):
            self._counters.set(name, 0)

    def _gauges(self) -> list[tuple[str, int]]:
        return [
            *engine_gauges(self._table, self._broker, self._realtime, self._recorder),
            ("manager.realtime.wanted", len(self._wanted_feeds())),
            ("manager.triggers.active", len(self._triggers)),
            ("manager.triggers.unpublished", self._control.pending_count),
            ("manager.periods.unpublished", self._control.refused_count),
            ("manager.catalog.changed", self._lookups.catalog_changes),
        ]

    def _save_notification_state(self) -> None:
        """Store the recordings' notification state.

        It is stored after the events, so that a crash loses none. A failure only repeats an event later, so the engines
        are not rebuilt.
        """
        if self._notifier.has_unstored_events or not (unsaved := self._recorder.take_unsaved()):
            return
        try:
            self._store.commit(unsaved)
        except StorageError as error:
            _log.warning("commit_failed", error=str(error))

    def _prune_ended_jobs(self, *, now_ns: int) -> None:
        try:
            pruned = self._store.prune(ended_before_ns=now_ns - self._settings.retention_days * DAY_NS)
        except StorageError as error:
            _log.warning("prune_failed", error=str(error))
        else:
            self._counters.add("manager.jobs.pruned", pruned)

    def _execute(self, commands: Sequence[Command], *, now_ns: int) -> None:
        if not commands:
            return
        self._names.add_to(commands, polls=self._symbols.polls)
        try:
            unreachable = self._executor.execute(commands, now_ns=now_ns)
        except StorageError as error:
            # The engines now hold changes that are not stored. Refuse the requests, and rebuild the engines from the
            # store.
            self._counters.add("manager.store.failed")
            _log.error("commit_failed", error=str(error))
            self._executor.refuse(commands)
            self._start_engines(now_ns=now_ns)
            return
        for end in (c for c in commands if isinstance(c, EndJob)):
            job = end.job
            report_job_end(self._counters, job)
            self._symbols.ended(job, now_ns=now_ns)
            self._recorder.ended(end, now_ns=now_ns)
            self._execute(self._statistics.ended(job, now_ns=now_ns), now_ns=now_ns)
        for request in unreachable:
            self._counters.add("manager.slots.unreachable")
            self._execute(self._work.unreachable(request.job_id, request.attempt, now_ns=now_ns), now_ns=now_ns)


def _new_job_id() -> str:
    return str(uuid.uuid4())


def _new_epoch() -> int:
    return secrets.randbits(63) | 1
