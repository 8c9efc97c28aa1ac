"""Publishes bars: final bars to the log and then to the manager, running bars only to the manager."""

from __future__ import annotations

import sys
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping, Sequence

from relay.eventlog import EventLog
from relay.observability import Counters
from relay.protocol.topics import market_topic
from relay.protocol.v1 import market_pb2
from spark_jobs.bars.messages import BarKey, FinalBar, assign_revision, is_same_bar, key_of
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.output_topic import OutputTopic

__all__ = ["BarPublisher", "LastStored"]

_CACHED_BARS_MAX = 500_000
_REPUBLISHED_MAX = 5_000

LastStored = Callable[[Sequence[BarKey]], Mapping[BarKey, market_pb2.OHLC]]
"""Looks the last stored revision of bars up in ``market.tick_bars``."""


class BarPublisher:
    """Publishes bars. A final bar gets the next revision after the log's last, and is logged before it is announced.

    Args:
        topic: the log topic for final bars, keyed by ticker.
        starts: by partition, the offset from which logged bars are read back. Earlier bars are in the table.
        announced: by partition, the offset up to which the previous process announced its bars; later bars are
            announced by :meth:`republish`. No bars are republished for a partition that is missing here.
        source: a 32-bit id of the tick topic whose records close the bars. It is the low half of each stamp's epoch;
            the partition is the high half.

    Raises:
        RetryableError: the log is unavailable.
    """

    def __init__(
        self,
        *,
        log: EventLog,
        topic: str,
        notifier: ManagerNotifier,
        starts: Mapping[int, int],
        source: int,
        counters: Counters,
        announced: Mapping[int, int] | None = None,
    ) -> None:
        self._source = source
        self._notifier = notifier
        self._counters = counters
        self._output = OutputTopic(log, topic, market_pb2.OHLC, what="bars")
        self._last_revisions: OrderedDict[BarKey, bytes] = OrderedDict()
        self._lock = threading.Lock()
        self._unannounced: dict[BarKey, market_pb2.OHLC] = {}
        self._read_back_logged(starts, announced or {})

    def republish(self) -> None:
        """Announce the last logged bars again, in case the previous process died before announcing them."""
        with self._lock:
            for bar in self._unannounced.values():
                self._send_to_manager(bar)
        self._counters.add("bars.republished", len(self._unannounced))
        self._unannounced.clear()

    def has_cached_revision(self, key: BarKey) -> bool:
        """Return whether the last revision of a bar is known without the table."""
        return key in self._last_revisions

    def publish(self, made: Iterable[FinalBar], *, stored: LastStored | None = None) -> int:
        """Log and announce final bars; return how many were new.

        A bar that equals its last revision is not logged again. Neither is a bar that was closed by an earlier record
        than its last revision, which happens when records are replayed after a restart.

        Args:
            made: bars from the live engine, or bars built from stored ticks. The data of the latter is never older than
                the last revision's.
            stored: given for bars built from stored ticks. It looks up the last revisions that are not cached here.

        Raises:
            RetryableError: the log does not acknowledge; the restarted job publishes what is missing.
        """
        with self._lock:
            fresh = self._assign_revisions(list(made), stored)
            self._append_to_log(fresh)
            while len(self._last_revisions) > _CACHED_BARS_MAX:
                # Evict the oldest cached bar, which is in the table by now.
                self._last_revisions.popitem(last=False)
            for bar in fresh:
                self._send_to_manager(bar)
        self._counters.add("bars.final", len(fresh))
        self._counters.add("bars.revisions", sum(1 for bar in fresh if bar.revision))
        return len(fresh)

    def publish_running(self, bars: Iterable[market_pb2.OHLC]) -> None:
        """Announce running bars."""
        with self._lock:
            for bar in bars:
                self._send_to_manager(bar)
                self._counters.add("bars.running")

    def _send_to_manager(self, bar: market_pb2.OHLC) -> None:
        """Send a bar to the manager. The caller holds the lock, because the socket is not thread-safe."""
        topic = market_topic(bar.ticker, "ohlc", period_seconds=bar.period_seconds)
        unstamped = market_pb2.OHLC()
        unstamped.CopyFrom(bar)
        unstamped.ClearField("stamp")
        self._notifier.send(topic.encode(), unstamped)

    def _assign_revisions(self, made: list[FinalBar], stored: LastStored | None) -> list[market_pb2.OHLC]:
        unknown = [key_of(one.bar) for one in made if key_of(one.bar) not in self._last_revisions]
        if stored is not None and unknown:
            for known in stored(unknown).values():
                self._cache_last_revision(known)
        fresh = []
        for bar, offset, partition in made:
            epoch = partition << 32 | self._source
            last = market_pb2.OHLC.FromString(data) if (data := self._last_revisions.get(key_of(bar))) else None
            if last is not None and (
                (stored is None and _is_replayed(bar, last, epoch, offset)) or is_same_bar(bar, last)
            ):
                continue
            bar.stamp.publisher_epoch = epoch
            bar.stamp.topic_sequence = offset + 1
            self._cache_last_revision(assign_revision(bar, last))
            fresh.append(bar)
        return fresh

    def _cache_last_revision(self, bar: market_pb2.OHLC) -> None:
        """Cache a bar as its last revision, serialized, because a message object takes several times the memory."""
        self._last_revisions[sys.intern(bar.ticker), bar.period_seconds, bar.timestamp] = bar.SerializeToString()

    def _append_to_log(self, bars: Sequence[market_pb2.OHLC]) -> None:
        made_ns = time.time_ns()
        for bar in bars:
            bar.stamp.published_at = made_ns
        self._output.append((bar.ticker, bar) for bar in bars)

    def _read_back_logged(self, starts: Mapping[int, int], announced: Mapping[int, int]) -> None:
        for bar, record in self._output.read_back(starts):
            if not bar.is_final:
                continue
            key = key_of(bar)
            at = record.position
            self._cache_last_revision(bar)
            if at.offset >= announced.get(at.partition, at.offset + 1):
                self._unannounced.pop(key, None)
                self._unannounced[key] = bar
                if len(self._unannounced) > _REPUBLISHED_MAX:
                    del self._unannounced[next(iter(self._unannounced))]


def _is_replayed(bar: market_pb2.OHLC, last: market_pb2.OHLC, epoch: int, offset: int) -> bool:
    """Return whether a bar comes from a replay: its closing record is no later than that of the published bar."""
    if last.stamp.publisher_epoch == epoch:
        return offset < last.stamp.topic_sequence
    # Offsets of two partitions of a grown topic cannot be compared, but a later bar has no fewer trades.
    is_same_log = (last.stamp.publisher_epoch ^ epoch) & 0xFFFF_FFFF == 0
    return is_same_log and (bar.trades, bar.revision) < (last.trades, last.revision)
