"""A thread that builds bars from stored ticks, once the sink has stored all ticks of their buckets."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol

import pyarrow as pa
import structlog

from relay.errors import RelayError
from relay.eventlog import LogIdentity
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.protocol.v1 import market_pb2
from relay.tables.catalog import ticker_bucket
from relay.tables.offsets import HISTORY_JOB, SourceOffsets
from relay.tables.schema import GAPS_TABLE, STORED_TIME, TICK_BARS_TABLE, TICKS_TABLE
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.values import IdGap, PendingBucket, RecomputeRequest, TradeBuiltBar
from spark_jobs.bars.messages import BarKey, FinalBar, key_of, message_of_bar, message_of_row
from spark_jobs.bars.publisher import BarPublisher
from spark_jobs.bars.roll_up import CHILD_SECONDS, split_into_bars_and_ranges, summable_bars
from spark_jobs.bars.stored_bar import bar_of_sums, gap_timelines, merge_partial_bars, sums_by_ticker

__all__ = ["BarStore", "BarTableReader", "stored_bar_offsets", "stored_bars"]

_LOG = structlog.get_logger(__name__)
_SINK_JOB = "ticks"
_POLL_S = 1.0
_BUCKETS_PER_PASS_MAX = 256
_SHORT_BUCKETS_PER_PASS_MAX = 2_048
"""Short buckets share their scans, so a pass can take more of them."""
_SHARED_SCAN_TICKERS_MAX = 64
_SHARED_SCAN_SECONDS_MAX = 300
_PART_NS = 6 * HOUR_NS
"""A bucket's ticks are read in parts of this length, because a week of ticks may not fit in memory."""


class BarTableReader(Protocol):
    """The table reads that the bar store needs. Used by one thread at a time."""

    def offsets(self, name: str, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
        """Return the log offsets up to which a job has stored a table."""

    def log_reached(self, cluster_id: str, topic_id: str) -> Mapping[int, int]:
        """Return the offsets up to which all records of the history topic are stored."""

    def read_ticks_of(self, tickers: Sequence[str], *, within: Range) -> pa.Table:
        """Return the stored ticks of some tickers, ascending by ticker, time and number."""

    def read_gaps_of(self, tickers: Sequence[str]) -> pa.Table:
        """Return the gap messages of some tickers, each ticker's in log order."""

    def last_tick_bars_of(self, keys: pa.Table) -> pa.Table:
        """Return the last revisions of bars made from ticks."""

    def tick_bars_within(self, ticker: str, period_seconds: int, *, within: Range) -> pa.Table:
        """Return the last revisions of a ticker's bars of one period that start in a range."""

    def close(self) -> None:
        """Close the catalog."""


def stored_bar_offsets(lake: BarTableReader, history: LogIdentity) -> Mapping[int, int]:
    """Return the offsets of the history topic before which every bar made from ticks is in the tables."""
    source = {"cluster_id": history.cluster_id, "topic_id": history.topic_id}
    return lake.offsets(TICK_BARS_TABLE, job=HISTORY_JOB, **source).advanced(lake.log_reached(**source)).end_offsets


def stored_bars(lake: BarTableReader, keys: Sequence[BarKey]) -> Mapping[BarKey, market_pb2.OHLC]:
    """Return the last stored revisions of bars, by key."""
    tickers, periods, starts = zip(*keys, strict=True)
    wanted = pa.table(
        {
            "ticker": pa.array(tickers, pa.string()),
            "period_seconds": pa.array(periods, pa.int32()),
            "start": pa.array([start // 1000 for start in starts], pa.int64()).cast(STORED_TIME),
        }
    )
    found = lake.last_tick_bars_of(wanted)
    at = found.schema.get_field_index("start")
    rows = found.set_column(at, "start", found["start"].cast(pa.int64())).to_pylist()
    return {key_of(message): message for message in map(message_of_row, rows)}


class BarStore:
    """Builds and publishes bars from the stored ticks, on its own thread.

    Args:
        open_lake: opens the tables; called on the thread.
        cluster_id, topic_id: the log that the sink's offsets must refer to.
        waiting: the buckets that were still queued when the job's state was saved.
        holes: by ticker, the trades that the log has lost, which ``market.gaps`` may not list yet.
    """

    def __init__(
        self,
        *,
        open_lake: Callable[[], BarTableReader],
        publisher: BarPublisher,
        cluster_id: str,
        topic_id: str,
        counters: Counters,
        waiting: Iterable[PendingBucket] = (),
        holes: Sequence[tuple[str, IdGap]] = (),
    ) -> None:
        self.holes = holes
        self._open_lake = open_lake
        self._publisher = publisher
        self._counters = counters
        self._log_id = (cluster_id, topic_id)
        self._waiting: dict[BarKey, PendingBucket] = {_bar_key(one): one for one in waiting}
        self._required_offsets: dict[int, tuple[int, int]] = {}
        self._lock = threading.Lock()
        self._has_work = threading.Event()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="bar-store", daemon=True)
        self._thread.start()

    def enqueue(self, buckets: Iterable[PendingBucket]) -> None:
        """Queue buckets. If a bucket is already queued, the new log offsets replace its old ones."""
        with self._lock:
            for one in buckets:
                self._waiting[_bar_key(one)] = one
        if self._waiting:
            self._has_work.set()

    def pause_until_stored(self, partition: int, *, trade_offset: int, gap_offset: int) -> None:
        """Pause building until the sink has stored a moved ticker's last offsets in its old partition."""
        with self._lock:
            trade, gap = self._required_offsets.get(partition, (-1, -1))
            self._required_offsets[partition] = max(trade, trade_offset), max(gap, gap_offset)

    def is_waiting(self, key: BarKey) -> bool:
        """Return whether a bucket is still queued."""
        return key in self._waiting

    def waiting(self) -> list[PendingBucket]:
        """Return the buckets that are still queued."""
        with self._lock:
            return list(self._waiting.values())

    def close(self) -> None:
        """Stop the thread after its current bucket. A thread that hangs is abandoned."""
        self._closing.set()
        self._has_work.set()
        self._thread.join(timeout=10.0)

    def _run(self) -> None:
        lake: BarTableReader | None = None
        while not self._closing.is_set():
            if not self._waiting:
                self._has_work.wait()
                self._has_work.clear()
                continue
            try:
                lake = lake or self._open_lake()
                made = self._publish_ready(lake)
            except RelayError as error:
                made = 0
                self._counters.add("bars.store.failed")
                _LOG.warning("bars_not_made_from_store", error_code=error.code, error=str(error))
            except Exception:  # noqa: BLE001 - a dead thread would leave every later bar unmade
                made = 0
                self._counters.add("bars.store.failed")
                _LOG.exception("bar_store_broke")
            self._counters.set("bars.store.waiting", len(self._waiting))
            if not made:
                self._closing.wait(_POLL_S)
        if lake is not None:
            lake.close()

    def _publish_ready(self, lake: BarTableReader) -> int:
        """Build and publish the buckets whose ticks and gaps are stored; return their number."""
        ticks, gaps = (
            lake.offsets(name, job=_SINK_JOB, cluster_id=self._log_id[0], topic_id=self._log_id[1]).end_offsets
            for name in (TICKS_TABLE, GAPS_TABLE)
        )
        with self._lock:
            self._required_offsets = {
                p: (trade, gap)
                for p, (trade, gap) in self._required_offsets.items()
                if trade >= ticks.get(p, 0) or gap >= gaps.get(p, 0)
            }
            if self._required_offsets:
                return 0
        ready = [
            one
            for one in self.waiting()
            if one.bucket.trade_offset < ticks.get(one.partition, 0)
            and one.bucket.gap_offset < gaps.get(one.partition, 0)
        ][:_SHORT_BUCKETS_PER_PASS_MAX]
        if any(map(_is_long, ready)):
            del ready[_BUCKETS_PER_PASS_MAX:]
        places = {_bar_key(one): one.partition for one in ready}
        decided = [
            one._replace(partition=places[key_of(one.bar)])
            for group in _group_buckets_by_scan(ready)
            for one in self._build_bars(lake, group)
        ]
        if self._closing.is_set():
            return 0
        self._publisher.publish(decided, stored=lambda keys: stored_bars(lake, keys))
        with self._lock:
            for one in ready:
                if self._waiting.get(_bar_key(one)) is one:
                    del self._waiting[_bar_key(one)]
        self._counters.add("bars.store.made", len(decided))
        return len(ready)

    def _build_bars(self, lake: BarTableReader, group: Sequence[RecomputeRequest]) -> list[FinalBar]:
        """Build the bars of one bucket for a group of tickers. Long buckets are read in parts, to bound memory."""
        tickers = [bucket.ticker for bucket in group]
        start_ns = group[0].start_ns
        period_seconds = group[0].period_seconds
        end_ns = start_ns + period_seconds * SECOND_NS
        gaps = gap_timelines(lake.read_gaps_of(tickers), tickers)
        for ticker, hole in self.holes:
            if ticker in gaps:
                gaps[ticker].overdue.append(hole)
        bars: dict[str, TradeBuiltBar] = {}
        unencodable: dict[str, Exception] = {}
        for part_ns in range(start_ns, end_ns, _PART_NS):
            if self._closing.is_set():
                return []
            part = Range(part_ns, min(part_ns + _PART_NS, end_ns))
            for piece in self._split_into_bars_and_ranges(lake, group, part):
                pieces: Mapping[str, dict[str, Any] | TradeBuiltBar]
                if isinstance(piece, TradeBuiltBar):
                    pieces = {tickers[0]: piece}
                else:
                    pieces = sums_by_ticker(lake.read_ticks_of(tickers, within=piece))
                for ticker, own in pieces.items():
                    try:
                        bar = merge_partial_bars(bars.get(ticker), _partial_bar(group[0], ticker, own, gaps[ticker]))
                    except (ValueError, ArithmeticError) as error:
                        unencodable[ticker] = error
                        continue
                    if bar is not None:
                        bars[ticker] = bar
        return self._to_final_bars(group, bars, unencodable)

    def _split_into_bars_and_ranges(
        self, lake: BarTableReader, group: Sequence[RecomputeRequest], part: Range
    ) -> Iterable[TradeBuiltBar | Range]:
        """Split a time range into one-minute bars that are provably complete, and ranges whose ticks must be read."""
        bucket = group[0]
        if bucket.period_seconds <= _SHARED_SCAN_SECONDS_MAX or bucket.period_seconds % CHILD_SECONDS:
            return [part]
        children = summable_bars(lake.tick_bars_within(bucket.ticker, CHILD_SECONDS, within=part))
        found = list(split_into_bars_and_ranges(children, part))
        self._counters.add("bars.store.rolled_up", sum(isinstance(piece, TradeBuiltBar) for piece in found))
        return found

    def _to_final_bars(
        self, group: Sequence[RecomputeRequest], bars: Mapping[str, TradeBuiltBar], unencodable: dict[str, Exception]
    ) -> list[FinalBar]:
        decided = []
        for bucket in group:
            bar = bars.get(bucket.ticker)
            if bar is not None and bucket.ticker not in unencodable:
                try:
                    decided.append(FinalBar(message_of_bar(bar), max(bucket.trade_offset, bucket.gap_offset)))
                except (ValueError, ArithmeticError) as error:
                    unencodable[bucket.ticker] = error
            if bucket.ticker in unencodable:
                # Drop the bar: a retry would fail again and block the buckets behind it.
                self._counters.add("bars.unencodable")
                error_text = str(unencodable[bucket.ticker])
                _LOG.error("bar_left_out", ticker=bucket.ticker, start_ns=bucket.start_ns, error=error_text)
        return decided


def _group_buckets_by_scan(ready: Iterable[PendingBucket]) -> list[list[RecomputeRequest]]:
    """Group buckets for one scan each: short buckets by period and start, long buckets also by ticker."""
    groups: dict[tuple[object, ...], list[RecomputeRequest]] = {}
    for bucket, _ in ready:
        alone = bucket.ticker if bucket.period_seconds > _SHARED_SCAN_SECONDS_MAX else ""
        groups.setdefault((bucket.period_seconds, bucket.start_ns, alone), []).append(bucket)
    # Split large groups by the table's ticker partitions, which bounds memory and still reads each file once.
    split: dict[tuple[object, ...], list[RecomputeRequest]] = {}
    for key, group in groups.items():
        for bucket in group:
            part = ticker_bucket(bucket.ticker) if len(group) > _SHARED_SCAN_TICKERS_MAX else 0
            split.setdefault((key, part), []).append(bucket)
    return list(split.values())


def _partial_bar(
    bucket: RecomputeRequest, ticker: str, of: dict[str, Any] | TradeBuiltBar, gaps: GapTimeline
) -> TradeBuiltBar | None:
    """Return a bucket's partial bar from one piece: summed ticks, or a shorter bar."""
    period_seconds = bucket.period_seconds
    start_ns = bucket.start_ns
    if isinstance(of, TradeBuiltBar):
        is_incomplete = gaps.is_incomplete(start_ns, start_ns + period_seconds * SECOND_NS)
        return of._replace(
            period_seconds=period_seconds, start_ns=start_ns, incomplete=is_incomplete, is_final=True, revision=0
        )
    return bar_of_sums(of, gaps, ticker=ticker, period_seconds=period_seconds, start_ns=start_ns)


def _is_long(one: PendingBucket) -> bool:
    return one.bucket.period_seconds > _SHARED_SCAN_SECONDS_MAX


def _bar_key(one: PendingBucket) -> BarKey:
    return (one.bucket.ticker, one.bucket.period_seconds, one.bucket.start_ns)
