"""Serves standing recordings: answers requests, and reads from the tables what the engines need."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

import structlog

from relay.errors import PeerError, RelayError
from relay.manager.engine.commands import Command, EndJob, SaveRecording, SendReply
from relay.manager.engine.exchange_schedule import is_due
from relay.manager.engine.model import Job, JobKind, Route
from relay.manager.recordings.engine.asset_recordings import MarketsByAsset, markets_by_asset
from relay.manager.recordings.engine.backfills import Backfill, unfinished_backfills
from relay.manager.recordings.engine.change_notices import ChangeNotices
from relay.manager.recordings.engine.listings import first_listings, since_listing
from relay.manager.recordings.engine.lost_time import LostTimeNotifier
from relay.manager.recordings.engine.reconciler import FeedVersions, Reconciler
from relay.manager.recordings.engine.recording_events import id_restart_events
from relay.manager.recordings.engine.recording_health import FeedStates, RecordingHealth
from relay.manager.recordings.engine.recordings import ActiveMarkets, EndedMarkets, RecordingEntry, RecordingList
from relay.manager.recordings.engine.required_ranges import RecordedSeries, RequiredRange, required_ranges_of
from relay.manager.recordings.engine.sink_watch import SinkWatch
from relay.manager.recordings.engine.stall_alarms import StallAlarms
from relay.manager.workers import SerialQueue
from relay.model.periods import DAY_SECONDS, HOUR_NS, SECOND_NS, align_down_ns
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import live_kinds, set_series_since, since_by_series
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.recording_pb2 import RecordingReply, RecordingRequest
from relay.protocol.v1.request_pb2 import SubmitResponse
from relay.protocol.v1.user_event_pb2 import UserEvent
from relay.protocol.v1.work_pb2 import ChannelChange
from relay.tables.port import FeedRange, SeriesRange, TableReader

__all__ = ["Recorder", "RecorderReads"]

_log = structlog.get_logger(__name__)
_READ_EVERY_NS = 60 * SECOND_NS
_READ_SOON_NS = 2 * SECOND_NS
_QUICK_READ_ENTRIES_MAX = 100
_CHECK_EVERY_NS = 5 * SECOND_NS
_CHECK_EVERY_NS_MAX = 10 * SECOND_NS
_CHECK_NS_PER_PROBLEM = SECOND_NS // 200
"""The interval between health checks grows with the problems, because a check visits each."""
_COMPARE_EVERY_NS = 20 * SECOND_NS
_LISTINGS_EVERY_NS = HOUR_NS
_POLL_EVERY_NS = 60 * SECOND_NS
"""How often the exchanges of a pattern or an asset are asked for new markets."""
_LIST_ARRIVAL_NS = 30 * SECOND_NS
"""For this long after a fetch of markets, the table is read often, until it has changed."""
_LOGGED_AS = {
    "stalled_recording": "recording_stalled",
    "recovered_recording": "recording_recovered",
    "incomplete_recording": "recording_lost_time",
}
_MARKETS_MAX = 1_000_000
_REPLY_BYTES_MAX = 200_000
"""A reply ends with the recording that exceeds this size.

One recording takes less than 840 kB, and a frame holds a megabyte.
"""


class RecorderReads:
    """The recorder's table reads. They run only on its worker queue.

    Attributes:
        listed_ns: by ticker, the first listing time that the exchange has stated, as of the last :meth:`markets`.
        by_asset: the traded markets of each asset, likewise.
    """

    def __init__(self, task_queue: SerialQueue, open_tables: Callable[[], TableReader]) -> None:
        self.task_queue = task_queue
        self._open_tables = open_tables
        self._tables: TableReader | None = None
        self._markets: tuple[ActiveMarkets, EndedMarkets] = {}, {}
        self._markets_snapshot_id = 0
        self.listed_ns: Mapping[str, int] = {}
        self.by_asset: MarketsByAsset = {}

    def markets(self) -> tuple[ActiveMarkets, EndedMarkets]:
        tables = self._table_reader()
        if self._markets_snapshot_id and tables.markets(limit=1)[1] == self._markets_snapshot_id:
            return self._markets
        listed, snapshot_id = tables.markets(limit=_MARKETS_MAX)
        if any(one.listed_at for one in listed):
            # The list has only each symbol's present life, so the first states are read too.
            self.listed_ns = first_listings([*listed, *tables.markets_at(TIME_NS_MAX)])
        self._markets_snapshot_id = snapshot_id
        self.by_asset = markets_by_asset(listed)
        # An alias would record the same trades a second time.
        markets = [one for one in listed if not one.alias_of]
        active = {
            market.market_id: {one.kind: one.reason for one in market.unserved}
            for market in markets
            if market.status == Market.ACTIVE
        }
        gone = (one for one in markets if one.status in (Market.HALTED, Market.DELISTED))
        self._markets = active, {one.market_id: one.valid_from or one.updated_at for one in gone}
        return self._markets

    def versions(self, kinds: Iterable[str], since_ns: int) -> FeedVersions:
        return {kind: self._table_reader().feed_versions(kind, since_ns=since_ns) for kind in kinds}

    def stored(self, questions: Mapping[RecordedSeries, Range]) -> Sequence[Sequence[Range]]:
        """Return the stored ranges of each question.

        Deleted and expired time counts, so that it is not fetched again.
        """
        tables = self._table_reader()
        wanted = [
            SeriesRange(ticker, period, within) if period else FeedRange(ticker, kind, within)
            for (ticker, kind, period), within in questions.items()
        ]
        bars = [one for one in wanted if isinstance(one, SeriesRange)]
        feeds = [one for one in wanted if isinstance(one, FeedRange)]
        stored: dict[SeriesRange | FeedRange, Sequence[Range]] = {}
        stored.update(zip(feeds, tables.cached_complete_parts(feeds), strict=True))
        stored.update(zip(bars, tables.coverage_of(bars) if bars else (), strict=True))
        deleted = tables.deleted_of(wanted)
        return [RangeArray.of(stored[one], own) for one, own in zip(wanted, deleted, strict=True)]

    def having_rows(self, wanted: Sequence[FeedRange]) -> Sequence[FeedRange]:
        return self._table_reader().having_rows(wanted)

    def _table_reader(self) -> TableReader:
        self._tables = self._tables or self._open_tables()
        return self._tables


class Recorder:
    """Drives the engines of standing recordings. It reads no table while there is no recording.

    Args:
        sample_reads: looks for sampled messages. On the queue of ``reads``, the hourly comparison of a whole exchange
            could make them overdue.
        lag_max_ns: how long a feed's rows may take to reach the tables.
        fetch_symbols: starts a fetch of an exchange's markets.
        poll_symbols: starts one that is stored only if it has a new market.
    """

    def __init__(
        self,
        recordings: RecordingList,
        reconciler: Reconciler,
        reads: RecorderReads,
        *,
        sample_reads: RecorderReads,
        feeds: FeedStates,
        lag_max_ns: int,
        fetch_symbols: Callable[[str, int], list[Command]],
        poll_symbols: Callable[[str, int], list[Command]],
        now_ns: int,
    ) -> None:
        self.recordings = recordings
        self._reconciler = reconciler
        self._reads = reads
        self._sample_reads = sample_reads
        self._feeds = feeds
        self._sink = SinkWatch(lag_max_ns)
        self._compare_due_ns = 0
        self._is_comparing = False
        self.health = RecordingHealth(feeds, self._sink, reconciler.failures)
        self._stalls = StallAlarms()
        self._change_notices = ChangeNotices()
        self._maybe_delisted: set[str] = set()
        self._looked_up: set[str] = set()
        self._lost_time = LostTimeNotifier(reconciler.interruptions, recordings.entries.values())
        self._losses_due_ns = 0
        self._unsaved: set[str] = set()
        self._are_listings_unchecked = False
        self._fetch_symbols = fetch_symbols
        self._poll_symbols = poll_symbols
        self._poll_due_ns = now_ns + _POLL_EVERY_NS
        self._list_awaited_until_ns = 0
        self._markets: ActiveMarkets | None = None
        self._ended: EndedMarkets = {}
        self._served: frozenset[str] = frozenset()
        self._version = self._read_due_ns = self._check_due_ns = 0
        self._listings_due_ns = now_ns + _LISTINGS_EVERY_NS
        recordings.resolve(None, {})

    def take_demand_change(self) -> bool:
        """Return whether the recorded feeds have changed since the last call."""
        before = self._served
        self._served = self.recordings.feeds
        return before is not self._served and before != self._served

    def handle(self, request: RecordingRequest, routing: Route, *, now_ns: int) -> list[Command]:
        """Return the commands for one request, with one reply."""
        asked = request.recording
        commands = list[Command]()
        entries = list[RecordingEntry]()
        try:
            if request.action == RecordingRequest.LIST:
                entries = self.recordings.find(asked.name, asked.owner_mark)[request.offset :]
            elif request.action == RecordingRequest.ADD:
                of_asset = request.of_asset if request.HasField("of_asset") else None
                entry, commands = self.recordings.add(asked, now_ns=now_ns, of_asset=of_asset)
                entries = [entry]
            elif request.action == RecordingRequest.REMOVE:
                entries, commands = self.recordings.remove(asked.name, asked.owner_mark)
                commands += self.cancel_unwanted(entries, now_ns=now_ns)
            else:
                raise PeerError(f"expected action 0 LIST, 1 ADD or 2 REMOVE, got {request.action}")
        except PeerError as error:
            refusal = SubmitResponse(status=SubmitResponse.INVALID, error_code=error.code, error_message=str(error))
            return [SendReply(routing, refusal)]
        if commands:
            self._on_changed(entries if request.action == RecordingRequest.ADD else [], now_ns)
        return [*commands, SendReply(routing, self._build_reply_page(request, entries, now_ns))]

    def backfills(self, jobs: Iterable[Job], owner_mark: str) -> list[Backfill]:
        """Return a user's unfinished back-fills, each with those of ``jobs`` that belong to it."""
        return list(unfinished_backfills(self.recordings.find("", owner_mark), jobs, self._reconciler.series_holes))

    def cancel_backfills(self, backfills: Iterable[Backfill], *, now_ns: int) -> list[Command]:
        """Take the past out of recordings, which would otherwise fetch it again, and cancel its jobs."""
        entries = {}
        for backfill in backfills:
            recording = backfill.entry.recording
            set_series_since(recording, since_by_series(recording) | {(backfill.kind, backfill.period_seconds): 0})
            entries[backfill.entry.key] = backfill.entry
        self._on_changed([], now_ns)
        return [*map(RecordingEntry.saved, entries.values()), *self.cancel_unwanted(entries.values(), now_ns=now_ns)]

    def cancel_unwanted(self, former: Iterable[RecordingEntry], *, now_ns: int) -> list[Command]:
        """Cancel the jobs of recordings that were removed or changed, unless a present recording requires them."""
        return self._reconciler.cancel_unwanted(list(former), self.recordings.entries.values(), now_ns=now_ns)

    def _on_changed(self, added: Sequence[RecordingEntry], now_ns: int) -> None:
        self._version = self._version + 1
        # The next change would discard the read, so a long one waits until a series of changes has ended.
        is_long = len(self.recordings.entries) > _QUICK_READ_ENTRIES_MAX
        self._read_due_ns = now_ns + _READ_SOON_NS if is_long else 0
        self.recordings.resolve(self._markets, self._ended, added)
        self._reconciler.changed(added, has_entries=bool(self.recordings.entries))

    def tick(self, now_ns: int) -> list[Command]:
        """Start the reads and the jobs that are due."""
        if not self.recordings.entries:
            return []
        commands = self._add_new_listings(now_ns)
        is_busy = self._reads.task_queue.tasks or self._reconciler.is_busy
        if not is_busy and not now_ns < self._read_due_ns <= now_ns + _READ_EVERY_NS:
            self._read_due_ns = now_ns + _READ_EVERY_NS
            self._reads.task_queue.submit(self._reads.markets, self._on_markets)
        if now_ns >= self._compare_due_ns:
            self._compare_due_ns = now_ns + _COMPARE_EVERY_NS
            self._check_samples_stored(now_ns)
        commands += self._reconciler.start(now_ns)
        for exchange in sorted(self._take_due_listings(now_ns)):
            commands += self._fetch_symbols(exchange, now_ns)
        if is_due(self._poll_due_ns, now_ns=now_ns, most_ns=_POLL_EVERY_NS):
            self._poll_due_ns = now_ns + _POLL_EVERY_NS
            for exchange in sorted(self._followed_exchanges()):
                commands += self._poll_symbols(exchange, now_ns)
        return commands

    def news(self, now_ns: int) -> list[UserEvent]:
        """Return an event for each recording that has just stalled, recovered or lost time."""
        if now_ns < self._check_due_ns <= now_ns + _CHECK_EVERY_NS_MAX:
            return []
        entries = self.recordings.entries
        before = {key: _notification_state(entry) for key, entry in entries.items()}
        self.health.check(entries.values(), now_ns)
        problems = [one for own in self.health.problems.values() for one in own]
        interval_ns = max(_CHECK_EVERY_NS, len(problems) * _CHECK_NS_PER_PROBLEM)
        self._check_due_ns = now_ns + min(interval_ns, _CHECK_EVERY_NS_MAX)
        self._maybe_delisted = {one.place.ticker for one in problems if one.suggests_delisting}
        faults = {feed: why for feed, why in self._feeds.take_faults().items() if feed in self.recordings.feeds}
        self._lost_time.causes.note(problems, faults, now_ns)
        events = self._stalls.check(entries.values(), self.health.problems, now_ns)
        if not now_ns < self._losses_due_ns <= now_ns + _COMPARE_EVERY_NS:
            self._losses_due_ns = now_ns + _COMPARE_EVERY_NS
            events += self._lost_time.check(entries, now_ns, compared_ns=self._reconciler.compared_ns)
            self._unsaved |= self._lost_time.causes.update_recordings(entries.values())
        self._unsaved |= {key for key, entry in entries.items() if _notification_state(entry) != before[key]}
        for event in events:
            details = event.payload.decode()
            name = next(name for key, name in _LOGGED_AS.items() if key in json.loads(details))
            _log.warning(name, details=details)
        return events

    def take_unsaved(self) -> list[SaveRecording]:
        """Return the commands that store the recordings whose notification state has changed."""
        entries = self.recordings.entries
        unsaved = [entries[key].saved() for key in sorted(self._unsaved) if key in entries]
        self._unsaved.clear()
        return unsaved

    def restarts(self, new_series: Mapping[str, str], now_ns: int) -> list[UserEvent]:
        """Return an event for each recording of a ticker whose trade ids have started again."""
        entries = self.recordings.entries.values()
        return [
            one for ticker, number in new_series.items() for one in id_restart_events(entries, ticker, number, now_ns)
        ]

    def on_channel_change(self, change: ChannelChange, now_ns: int) -> list[UserEvent]:
        """Return an event for each recording that a change at an exchange concerns, unless it has had one."""
        return self._change_notices.on_change(change, self.recordings.entries.values(), now_ns)

    def ended(self, end: EndJob, *, now_ns: int) -> None:
        """Handle the end of any job."""
        if end.job.kind is JobKind.SYMBOLS and end.job.progress_rows:
            self._list_awaited_until_ns = now_ns + _LIST_ARRIVAL_NS
            self._read_due_ns = min(self._read_due_ns, now_ns + _READ_SOON_NS)
        if end.evidence is not None:
            self._reconciler.ended(end.job, end.evidence, now_ns=now_ns)

    def _add_new_listings(self, now_ns: int) -> list[Command]:
        if not (self._are_listings_unchecked and self.recordings.assets):
            return []
        self._are_listings_unchecked = False
        entries, commands = self.recordings.add_new_listings(self._reads.by_asset, now_ns=now_ns)
        for entry in entries:
            _log.info("listing_recorded", asset=entry.recording.asset, ticker=entry.recording.name)
        if entries:
            self._on_changed(entries, now_ns)
        return commands

    def _followed_exchanges(self) -> set[str]:
        """Return the exchanges on which a new listing may belong to a pattern or to an asset."""
        if self.recordings.assets:
            return set(self.recordings.exchanges_of("*"))
        names = (one.recording.name for one in self.recordings.entries.values() if "*" in one.recording.name)
        return {exchange for name in names for exchange in self.recordings.exchanges_of(name)}

    def _take_due_listings(self, now_ns: int) -> set[str]:
        """Return the exchanges whose markets are to be fetched: hourly, and once when a listed market seems gone."""
        names = {ticker for ticker in self._maybe_delisted - self._looked_up if ticker in (self._markets or ())}
        self._looked_up |= names
        if now_ns >= self._listings_due_ns:
            self._listings_due_ns = now_ns + _LISTINGS_EVERY_NS
            self._looked_up.clear()
            # A delisted market may come back, and its holes are fetched only once the list shows that.
            # A contract may change its size, which all its amounts depend on.
            entries = self.recordings.entries.values()
            names |= {one.recording.name for one in entries if {"*", ":"} & set(one.recording.name) or one.ended}
        return {exchange for name in names for exchange in self.recordings.exchanges_of(name)}

    def _build_reply_page(
        self, request: RecordingRequest, entries: Iterable[RecordingEntry], now_ns: int
    ) -> RecordingReply:
        reply = RecordingReply(action=request.action)
        size = 0
        for index, entry in enumerate(entries):
            if size > _REPLY_BYTES_MAX:
                reply.next_offset = request.offset + index if request.action == RecordingRequest.LIST else 0
                break
            reply.states.append(self.health.state(entry, now_ns))
            reply.states[-1].recording.ClearField("faults")
            reply.states[-1].holes.CopyFrom(self._reconciler.holes_of(entry))
            size += reply.states[-1].ByteSize()
        return reply

    def _check_samples_stored(self, now_ns: int) -> None:
        """Look for the sampled messages in the tables, and take new samples, which age even while a read hangs."""
        wanted = self._sink.wanted()
        self._sink.note({feed: self._feeds.newest_of(feed) for feed in self.recordings.feeds}, now_ns)
        if wanted and not self._is_comparing:
            self._is_comparing = True
            self._sample_reads.task_queue.submit(partial(self._sample_reads.having_rows, wanted), self._on_rows)

    def _on_rows(self, result: Sequence[FeedRange] | RelayError, _now_ns: int) -> None:
        self._is_comparing = False
        if isinstance(result, RelayError):
            _log.warning("tables_not_read", error_code=result.code, error=str(result))
            self._sink.read_error = str(result)
        else:
            self._sink.found(result)

    def _on_markets(self, result: tuple[ActiveMarkets, EndedMarkets] | RelayError, now_ns: int) -> None:
        if isinstance(result, RelayError):
            _log.warning("tables_not_read", error_code=result.code, error=str(result))
            self.health.read_error = str(result)
        else:
            active, self._ended = result
            if active == self._markets and 0 < self._list_awaited_until_ns - now_ns <= _LIST_ARRIVAL_NS:
                self._read_due_ns = min(self._read_due_ns, now_ns + 2 * _READ_SOON_NS)
            else:
                self._list_awaited_until_ns = 0
            self._markets = active or None
            self._are_listings_unchecked = True
        self.recordings.resolve(self._markets, self._ended)
        # A new platform stores the markets of one exchange after the other, some seconds after it has fetched them.
        stored = {ticker.rpartition(".")[2] for ticker in self._markets or ()}
        names = (one.recording.name for one in self.recordings.entries.values() if "*" in one.recording.name)
        if any(stored.isdisjoint(self.recordings.exchanges_of(name)) for name in names):
            self._read_due_ns = min(self._read_due_ns, now_ns + _READ_SOON_NS)
        kinds = {kind for entry in self.recordings.entries.values() for kind in live_kinds(entry.recording)}
        read = partial(self._reads.versions, sorted(kinds), align_down_ns(now_ns - HOUR_NS, DAY_SECONDS))
        self._reads.task_queue.submit(read, partial(self._on_versions, has_markets=not isinstance(result, RelayError)))

    def _on_versions(self, result: FeedVersions | RelayError, now_ns: int, *, has_markets: bool) -> None:
        # Without versions every series is read, and that read reports the error if it lasts.
        versions = {} if isinstance(result, RelayError) else result
        requirements = required_ranges_of(self.recordings.entries.values(), now_ns=now_ns)
        requirements = since_listing(requirements, self._reads.listed_ns)
        if questions := self._reconciler.questions(requirements, versions, now_ns=now_ns):
            done = partial(self._on_stored, self._version, requirements, questions)
            self._reads.task_queue.submit(partial(self._reads.stored, questions), done)
        elif has_markets:
            self._on_stored(self._version, requirements, questions, [], now_ns)

    def _on_stored(
        self,
        version: int,
        requirements: Mapping[RecordedSeries, RequiredRange],
        questions: Mapping[RecordedSeries, Range],
        result: Sequence[Sequence[Range]] | RelayError,
        now_ns: int,
    ) -> None:
        self.health.read_error = str(result) if isinstance(result, RelayError) else ""
        if isinstance(result, RelayError):
            _log.warning("tables_not_read", error_code=result.code, error=str(result))
        elif version == self._version:
            self._reconciler.compare(requirements, questions, result, now_ns=now_ns)


def _notification_state(entry: RecordingEntry) -> tuple[int, int]:
    return entry.recording.stalled_since, entry.recording.losses_told_until
