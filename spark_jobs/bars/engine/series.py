"""The buckets of one ticker at one period."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

import msgspec

from relay.model.periods import SECOND_NS, origin_seconds
from spark_jobs.bars.engine.accumulator import Accumulator
from spark_jobs.bars.engine.gaps import ENDLESS_NS, GapTimeline
from spark_jobs.bars.engine.values import RecomputeRequest, TradeBuiltBar

__all__ = ["BarSeries"]


class _PublishedRevision(NamedTuple):
    """Identifies a bucket's last final bar. The trade count reveals changed values, since trades are only added."""

    trades: int
    incomplete: bool
    revision: int


class _BarBucket(msgspec.Struct):
    sums: Accumulator
    published: _PublishedRevision | None = None

    @property
    def next_revision(self) -> int:
        """Revision of the bar that comes next."""
        return 0 if self.published is None else self.published.revision + 1


_BUCKET_ENCODER = msgspec.json.Encoder()
_BUCKET_DECODER = msgspec.json.Decoder(_BarBucket)


class BarSeries(msgspec.Struct):
    """State of one (ticker, period).

    A bucket is open until its bar is final, then closed and kept for a while, so that a late trade makes a revision.
    A bucket that is neither and ends at or before the floor exists only in the tables. Closed ones are many and
    seldom touched, so they stay encoded: they need little memory, and saving the state only copies them.

    Attributes:
        active_ns: buckets that start before this time were seen only in part, so they are built from stored ticks.
        floor_ns: buckets that end here or earlier are no longer kept. Before the first heartbeat none is kept: only
            a heartbeat confirms that all earlier trades have arrived.
    """

    ticker: str
    period_seconds: int
    active_ns: int = ENDLESS_NS
    floor_ns: int = ENDLESS_NS
    open: dict[int, _BarBucket] = msgspec.field(default_factory=dict)
    closed: dict[int, msgspec.Raw] = msgspec.field(default_factory=dict)
    touched: set[int] = msgspec.field(default_factory=set)
    """Closed buckets whose bar may have changed."""
    stored: set[int] = msgspec.field(default_factory=set)
    """The starts of the buckets whose bars must be built from the stored ticks."""
    moving: set[int] = msgspec.field(default_factory=set)
    """The starts of the open buckets that have changed since :meth:`running` last returned them."""

    @property
    def period_ns(self) -> int:
        """Length of a bucket."""
        return self.period_seconds * SECOND_NS

    def bucket_start_ns(self, time_ns: int) -> int:
        """Return the start of the bucket that holds a time."""
        period_ns, origin_ns = _period_and_origin_ns(self.period_seconds)
        return time_ns - (time_ns - origin_ns) % period_ns

    def first_open_bucket_ns(self, time_ns: int) -> int:
        """Return the start of the earliest bucket, at or after a time, that may still get its first final bar."""
        start = max(
            self.bucket_start_ns(time_ns), self.bucket_start_ns(self.active_ns - 1) + self.period_ns, self.floor_ns
        )
        while start in self.closed:
            start += self.period_ns
        return start

    def add(self, sums: Accumulator, *, limit_ns: int) -> None:
        """Add summed trades to their bucket. A closed bucket is reopened if it ends after ``limit_ns``."""
        start = self.bucket_start_ns(sums.first[0])
        bucket = self.open.get(start)
        if bucket is not None:
            bucket.sums.merge(sums)
            self.moving.add(start)
            return
        packed = self.closed.get(start)
        if packed is not None:
            bucket = _BUCKET_DECODER.decode(packed)
            bucket.sums.merge(sums)
            if start + self.period_ns > limit_ns:
                del self.closed[start]
                self.open[start] = bucket
                self.touched.discard(start)
                self.moving.add(start)
            else:
                self.closed[start] = _encode_bucket(bucket)
                self.touched.add(start)
        elif start + self.period_ns <= self.floor_ns:
            self.stored.add(start)
        else:
            self.open[start] = _BarBucket(msgspec.structs.replace(sums))
            self.moving.add(start)

    def mark_for_reevaluation(self, from_ns: int, to_ns: int) -> None:
        """Mark the buckets in a time range for re-evaluation, because their completeness may have changed."""
        self.touched.update(s for s in self.closed if s <= to_ns and s + self.period_ns > from_ns)
        ends = {self.bucket_start_ns(from_ns), self.bucket_start_ns(to_ns)}
        self.stored.update(start for start in ends if start + self.period_ns <= self.floor_ns)

    def begin(self, time_ns: int) -> None:
        """Start at the first heartbeat: buckets that begin after this time are seen completely."""
        if self.active_ns == ENDLESS_NS:
            self.active_ns = time_ns + 1
            self.floor_ns = self.bucket_start_ns(self.active_ns)

    def invalidate(self) -> None:
        """After lost records, have all unfinished bars built from stored ticks, and restart at the next heartbeat."""
        self.stored.update(self.open, self.touched)
        self.open.clear()
        self.closed.clear()
        self.touched.clear()
        self.moving.clear()
        self.active_ns = self.floor_ns = ENDLESS_NS

    def close_finished(
        self, gaps: GapTimeline, *, limit_ns: int, keep_ns: int, is_down: bool, offsets: tuple[int, int]
    ) -> list[TradeBuiltBar | RecomputeRequest]:
        """Close the finished buckets. Return their bars, revisions and requests to build from stored ticks, by start.

        Args:
            limit_ns: buckets that end here or earlier are over.
            keep_ns: how long closed buckets are kept.
            is_down: the feed has stopped, so open gaps hold no bar back.
            offsets: the log offsets of the ticker's newest trade and newest gap message.
        """
        if not (self.touched or self.stored or (self.open and min(self.open) + self.period_ns <= limit_ns)):
            self._drop_closed_before(limit_ns - keep_ns)
            return []
        made: list[TradeBuiltBar | RecomputeRequest] = []
        for start in sorted(self.open):
            end = start + self.period_ns
            if end > limit_ns or (gaps.is_open(start, end) and not is_down):
                continue
            self.moving.discard(start)
            if start < self.active_ns:
                del self.open[start]
                self.floor_ns = max(self.floor_ns, end)
                self.stored.add(start)
            else:
                made += self._publish(start, self.open.pop(start), gaps)
        for start in sorted(self.touched):
            if is_down or not gaps.is_open(start, start + self.period_ns):
                self.touched.discard(start)
                made += self._publish(start, _BUCKET_DECODER.decode(self.closed[start]), gaps)
        for start in sorted(self.stored):
            end = start + self.period_ns
            if end <= limit_ns and (is_down or not gaps.is_open(start, end)):
                self.stored.discard(start)
                made.append(RecomputeRequest(self.ticker, self.period_seconds, start, *offsets))
        self._drop_closed_before(limit_ns - keep_ns)
        return sorted(made, key=lambda one: one.start_ns)

    def running(self, gaps: GapTimeline) -> list[TradeBuiltBar]:
        """Return the open buckets that have changed since the last call, by start."""
        made = []
        for start in sorted(self.moving):
            bucket = self.open[start]
            incomplete = start < self.active_ns or gaps.is_incomplete(start, start + self.period_ns)
            made.append(self._build_bar(start, bucket, incomplete=incomplete, is_final=False))
        self.moving.clear()
        return made

    def _publish(self, start: int, bucket: _BarBucket, gaps: GapTimeline) -> list[TradeBuiltBar | RecomputeRequest]:
        """Close a bucket; return its bar, unless the same was published before."""
        before = bucket.published
        incomplete = gaps.is_incomplete(start, start + self.period_ns)
        if before is not None and (before.trades, before.incomplete) == (bucket.sums.trades, incomplete):
            self.closed[start] = _encode_bucket(bucket)
            return []
        bar = self._build_bar(start, bucket, incomplete=incomplete, is_final=True)
        bucket.published = _PublishedRevision(bar.trades, incomplete, bar.revision)
        self.closed[start] = _encode_bucket(bucket)
        return [bar]

    def _build_bar(self, start: int, bucket: _BarBucket, *, incomplete: bool, is_final: bool) -> TradeBuiltBar:
        return bucket.sums.bar(
            self.ticker,
            self.period_seconds,
            start,
            incomplete=incomplete,
            is_final=is_final,
            revision=bucket.next_revision,
        )

    def _drop_closed_before(self, before_ns: int) -> None:
        floor_ns = self.bucket_start_ns(before_ns)
        if floor_ns <= self.floor_ns:
            return
        self.floor_ns = floor_ns
        for start in [s for s in self.closed if s + self.period_ns <= floor_ns]:
            if start not in self.touched:
                del self.closed[start]


def _encode_bucket(bucket: _BarBucket) -> msgspec.Raw:
    return msgspec.Raw(_BUCKET_ENCODER.encode(bucket))


@lru_cache(1_024)
def _period_and_origin_ns(period_seconds: int) -> tuple[int, int]:
    """Return a period's length and the origin of its grid, in ns."""
    return period_seconds * SECOND_NS, origin_seconds(period_seconds) * SECOND_NS
