"""Keeps ``market.recorded``, ``market.assets`` and ``market.minutes`` current, in short turns of maintenance."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing

import structlog

from relay.disk.room import SpaceNeed, has_room
from relay.model.kinds.registry import BOOK, DERIVATIVE, LIQUIDATION, QUOTE, TICK
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import ALL_TIME, Range
from relay.observability import Counters
from relay.tables.assets.converters import ConverterFinder
from relay.tables.assets.listings import Listing
from relay.tables.assets.mapping import map_listings, similar_listings
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.stored_markets import read_all_markets
from relay.tables.assets.summary_shards import Summarized, SummaryJob, plan_summaries, store_summaries
from relay.tables.assets.writer import AssetWriter
from relay.tables.pinned import pin_tables
from relay.tables.reader import LocalTableReader, open_tables
from spark_jobs.assets.recorded import RecordingLog, Series
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.deletion.refetches import fetch_recording_states
from spark_jobs.upkeep.deletion.room import data_root_of

__all__ = ["AssetUpkeep"]

_LOG = structlog.get_logger(__name__)
_LIST_EVERY_NS = 30 * SECOND_NS
_MAPPING_WAIT_NS = Range(MINUTE_NS, 6 * HOUR_NS)
"""After a new series, the mapping is derived again at intervals that grow from the first to the second."""
_MAPPING_BACKOFF = 4
_FIRST_SUMMARIES_NS = 15 * MINUTE_NS
_RETRY_NS = HOUR_NS
_TURN_S = 10
"""After this time a turn ends with its present step, so that other maintenance is not held up."""
_SHARDS_A_COMMIT = 20
_FED_KINDS = (TICK, QUOTE, BOOK, DERIVATIVE, LIQUIDATION)
_CONSEQUENCES = {
    "recordings": "the starts and ends of recordings are not stored",
    "assets": "each comparison checks the prices of new markets again",
    "summaries": "long comparisons read all rows",
}


class AssetUpkeep:
    """One thread calls :meth:`poll` every few seconds. Reads are right without it, but slower."""

    def __init__(self, settings: JobSettings, counters: Counters, *, now_ns: int) -> None:
        self._settings = settings
        self._counters = counters
        self._started_ns = self._now_ns = now_ns
        self._stopping = threading.Event()
        self._writer: AssetWriter | None = None
        self._log: RecordingLog | None = None
        self._mapping_wait_ns = _MAPPING_WAIT_NS.start_ns
        self._passes: dict[str, Callable[[], Iterator[None]]] = {
            "recordings": self._note_recordings,
            "assets": self._map_assets,
            "summaries": self._summarize,
        }
        self._due_ns = {
            "recordings": now_ns + _LIST_EVERY_NS,
            "assets": now_ns + _MAPPING_WAIT_NS.start_ns,
            "summaries": now_ns + _FIRST_SUMMARIES_NS,
        }
        self._running: dict[str, Iterator[None]] = {}
        self._failures: dict[str, str] = {}

    @property
    def warnings(self) -> list[str]:
        """Why a pass has failed, for ``relay status``."""
        return [f"{_CONSEQUENCES[name]}, because that work has failed: {why}" for name, why in self._failures.items()]

    @property
    def is_busy(self) -> bool:
        """Whether a pass has begun and not ended."""
        return bool(self._running)

    def poll(self, now_ns: int, *, stopping: threading.Event) -> None:
        """Begin the passes that are due, and go on with each for a while."""
        self._now_ns = now_ns
        self._stopping = stopping
        for name, begin in self._passes.items():
            # A time far ahead means that the clock has been set back.
            if name not in self._running and not now_ns < self._due_ns[name] <= now_ns + 2 * DAY_NS:
                self._running[name] = begin()
            if (
                name in self._running
                and not stopping.is_set()
                and has_room(data_root_of(self._settings), SpaceNeed.SPILL)
            ):
                self._go_on(name)

    def close(self) -> None:
        """Close the catalog's connections. The next pass repeats what was not committed."""
        self._running.clear()
        if self._writer is not None:
            self._writer.close()

    def _go_on(self, name: str) -> None:
        deadline_s = time.monotonic() + _TURN_S
        try:
            for _ in self._running[name]:
                if self._stopping.is_set() or time.monotonic() > deadline_s:
                    return
        except Exception as error:  # noqa: BLE001 - a damaged file must not end the thread
            self._failures[name] = f"{type(error).__name__}: {error}"[:500]
            self._due_ns[name] = min(self._due_ns[name], self._now_ns + _RETRY_NS)
            self._counters.add("maintenance.failures")
            _LOG.warning("maintenance_failed", step=name, error=self._failures[name])
        else:
            self._failures.pop(name, None)
        del self._running[name]

    def _note_recordings(self) -> Iterator[None]:
        now_ns = self._now_ns
        self._due_ns["recordings"] = now_ns + _LIST_EVERY_NS
        with closing(open_tables(self._settings.tables())) as tables:
            # The series are read first, so that the recording of each new one is in the list.
            stored = list(_fed_series(tables, 0 if self._log is None else now_ns // DAY_NS * DAY_NS))
            if (states := fetch_recording_states(self._settings, self._stopping)) is None:
                return
            log = self._log or RecordingLog(tables.read_recording_changes(), started_ns=self._started_ns)
        rows = log.changes(states, stored)
        if len(rows):
            self._open_writer().add_recording_changes(rows)
            self._mapping_wait_ns = _MAPPING_WAIT_NS.start_ns
            self._due_ns["assets"] = min(self._due_ns["assets"], now_ns + self._mapping_wait_ns)
        log.note(rows, now_ns)
        self._log = log
        yield

    def _map_assets(self) -> Iterator[None]:
        self._due_ns["assets"] = self._now_ns + self._mapping_wait_ns
        self._mapping_wait_ns = min(_MAPPING_WAIT_NS.end_ns, self._mapping_wait_ns * _MAPPING_BACKOFF)
        listings: list[Listing] = []
        with closing(open_tables(self._settings.tables())) as tables:
            stored = read_all_markets(tables, AssetQuery(""))
            for asset, tickers in stored.tickers_by_asset().items():
                # New reads for each asset, because maintenance may remove files between two turns.
                ratios = ConverterFinder(AssetReads(tables), AssetQuery(""), stored.markets).price_ratios
                own = map_listings(stored, asset, tickers, ratios, is_rechecked=True)
                listings += [*own, *similar_listings(stored, asset, own, ratios)]
                yield
        if listings or any(stored.listings.values()):
            self._open_writer().store_listings(listings)

    def _summarize(self) -> Iterator[None]:
        # The hour after a day has closed is left to its compaction.
        open_ns = (self._settings.maintenance_open_day_hours + 1) * HOUR_NS
        closed_ns = self._now_ns - open_ns
        self._due_ns["summaries"] = (closed_ns // DAY_NS + 1) * DAY_NS + open_ns
        writer = self._open_writer()
        with closing(open_tables(self._settings.tables())) as tables:
            stored = read_all_markets(tables, AssetQuery(""))
        results: list[Summarized] = []
        for shard in plan_summaries(stored, writer.minute_files(ALL_TIME), closed_ns=closed_ns):
            yield
            if (result := SummaryJob(pin_tables(self._settings.tables())).run(shard)).files or result.replaced:
                results.append(result)
            if len(results) >= _SHARDS_A_COMMIT:
                self._counters.add("maintenance.summarized_days", store_summaries(writer, results))
                results = []
        self._counters.add("maintenance.summarized_days", store_summaries(writer, results))

    def _open_writer(self) -> AssetWriter:
        if self._writer is None:
            self._writer = AssetWriter(self._settings.tables())
        return self._writer


def _fed_series(tables: LocalTableReader, since_ns: int) -> Iterator[Series]:
    for kind in _FED_KINDS:
        yield from ((ticker, kind.name) for ticker in tables.feed_versions(kind.name, since_ns=since_ns))
