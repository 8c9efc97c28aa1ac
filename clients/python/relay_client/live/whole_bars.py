"""A stage before a subscription's buffer that puts history before live bars, and completes the first live bar."""

from __future__ import annotations

import heapq
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

from relay.errors import AccessError, RelayError
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, describe, intersect
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import MarketTopic
from relay_client.common.flow import run
from relay_client.connection.buffer import ItemBuffer
from relay_client.engine.feeds.bar_join import BarJoin
from relay_client.engine.feeds.bar_seed import FirstBarCompleter, start_ns_of
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.flows import read_listed_history
from relay_client.stored.running import running_bar
from relay_client.values.bar import Bar
from relay_client.values.feed_events import Gap, HistoryJoined

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = ["BarHistoryStage"]

_SEEDED_SECONDS_MIN = 60
"""The shortest period whose first live bar is completed from the exchange. A shorter bar ends before the answer."""
_SEEDS_AT_ONCE = 2
_SEED_WAIT_S = 60
_TICK_S = 0.05
_CHUNK = 1_024
_FINAL_CODES = (ErrorCode.NOT_IMPLEMENTED, ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.UNKNOWN_SYMBOL)


@dataclass(slots=True)
class _BarTopicState:
    ticker: str
    period_seconds: int
    seed: FirstBarCompleter | None
    join: BarJoin | None
    past_count: int = 0
    missing_text: str = ""

    @property
    def is_busy(self) -> bool:
        return (self.seed is not None and not self.seed.is_done) or (self.join is not None and not self.join.is_joined)


class BarHistoryStage:
    """Wraps a subscription's buffer, and holds live bars while its own threads fetch the earlier data."""

    def __init__(self, context: ClientContext, buffer: ItemBuffer, *, items_max: int) -> None:
        self._context = context
        self._buffer = buffer
        self._room = max(1, items_max // 2)
        self._topics: dict[tuple[str, int], _BarTopicState] = {}
        self._lock = threading.RLock()
        self._closed = threading.Event()
        self._seeding = 0
        self._is_reading = False
        self._is_ticking = False
        self._has_dropped = False

    def add(self, topic: MarketTopic, start_ns: int | None) -> None:
        """Add a topic of bars, with history from ``start_ns`` if that is given."""
        ticker = str(topic.ticker)
        period = topic.period_seconds or 0
        seed = FirstBarCompleter(time.time_ns()) if period >= _SEEDED_SECONDS_MIN else None
        with self._lock:
            self._topics[ticker, period] = _BarTopicState(
                ticker, period, seed, None if start_ns is None else BarJoin(start_ns, period)
            )

    def begin(self) -> None:
        """Start the background thread if any topic needs history or the completion of its first bar."""
        with self._lock:
            if not self._is_ticking and any(topic.is_busy for topic in self._topics.values()):
                self._is_ticking = True
                _start_thread(self._run_timer)

    def remove(self, topic: MarketTopic) -> None:
        """Remove a topic of bars."""
        with self._lock:
            self._topics.pop((str(topic.ticker), topic.period_seconds or 0), None)

    @property
    def room(self) -> int:
        """How many more items fit into the buffer."""
        return self._buffer.room

    def push(self, items: Sequence[Any]) -> bool:
        """Pass items on, except the bars that have to wait. Return whether the buffer has dropped updates of books."""
        if not self._topics:
            return self._buffer.push(items)
        with self._lock:
            out: list[Any] = []
            for item in items:
                topic = self._topics.get((item.ticker, item.period_seconds)) if type(item) is Bar else None
                out += [item] if topic is None else self._deliverable_items(topic, [item])
            self._put(out)
            has_dropped = self._has_dropped
            self._has_dropped = False
            return has_dropped

    def _put(self, items: Sequence[Any]) -> None:
        if items and self._buffer.push(items):
            self._has_dropped = True

    def close(self, error: RelayError | None = None) -> None:
        """End the threads and the buffer."""
        self._closed.set()
        self._buffer.close(error)

    def _deliverable_items(self, topic: _BarTopicState, bars: list[Bar]) -> list[Any]:
        now_ns = time.time_ns()
        if topic.seed is not None:
            for bar in bars:
                topic.seed.take(bar, now_ns)
            bars = topic.seed.release(now_ns)
        if topic.join is None:
            return bars
        was_live = topic.join.is_live
        bars = topic.join.take(bars, now_ns)
        if was_live or not bars:
            return bars
        return [
            HistoryJoined(
                f"{topic.ticker}|ohlc:{topic.period_seconds}",
                topic.past_count,
                not topic.missing_text,
                topic.missing_text,
            ),
            *bars,
        ]

    def _run_timer(self) -> None:
        wait_s = 0.0
        while not self._closed.wait(wait_s):
            with self._lock:
                if not (busy := [topic for topic in self._topics.values() if topic.is_busy]):
                    self._is_ticking = False
                    return
                self._start_due_fetches(busy)
            wait_s = _TICK_S * (1 + len(busy) // 100)

    def _start_due_fetches(self, busy: Sequence[_BarTopicState]) -> None:
        now_ns = time.time_ns()
        reads = list[tuple[_BarTopicState, BarJoin, Range]]()
        for topic in busy:
            if ready := self._deliverable_items(topic, []):
                self._put(ready)
            if topic.seed and self._seeding < _SEEDS_AT_ONCE and (bar := topic.seed.question(now_ns)):
                self._seeding += 1
                _start_thread(partial(self._fetch_running_bar, topic.seed, bar))
            if topic.join and not self._is_reading and (span := topic.join.question(now_ns)):
                reads.append((topic, topic.join, span))
        if reads:
            self._is_reading = True
            _start_thread(partial(self._deliver_history, reads))

    def _fetch_running_bar(self, seed: FirstBarCompleter, bar: Bar) -> None:
        whole = None
        is_final = False
        until = int(bar.last_trade_id or 0)
        try:
            flow = running_bar(
                self._context, bar.ticker, bar.period_seconds, start_ns_of(bar), until=until, timeout_s=_SEED_WAIT_S
            )
            whole = run(flow)
        except RelayError as error:
            is_final = isinstance(error, AccessError) or error.code in _FINAL_CODES
        finally:
            with self._lock:
                self._seeding -= 1
                seed.on_answer(bar, whole, time.time_ns(), is_final=is_final)
                if (topic := self._topics.get((bar.ticker, bar.period_seconds))) and (
                    ready := self._deliverable_items(topic, [])
                ):
                    self._put(ready)

    def _deliver_history(self, reads: Sequence[tuple[_BarTopicState, BarJoin, Range]]) -> None:
        """Deliver the history of some topics in the order of the bars' ends. A failure ends the subscription."""
        try:
            tracks = [self._read_topic_history(*read) for read in reads]
            merged = heapq.merge(*(items for _, items in tracks), key=_delivery_time_ns)
            while chunk := list(islice(merged, min(_CHUNK, self._room))):
                while len(self._buffer) >= self._room and not self._closed.wait(_TICK_S):
                    pass
                if self._closed.is_set():
                    return
                self._put(chunk)
        except Exception as error:  # noqa: BLE001 - the reader must not wait for bars that will never come
            self.close(error if isinstance(error, RelayError) else RelayError(f"reading past bars failed: {error!r}"))
            return
        with self._lock:
            self._is_reading = False
            for (_, join, asked), (delivered, _) in zip(reads, tracks, strict=True):
                join.on_delivered(asked, delivered, time.time_ns())

    def _read_topic_history(
        self, topic: _BarTopicState, join: BarJoin, asked: Range
    ) -> tuple[Range, Iterator[Bar | Gap]]:
        query = HistoryQuery(topic.ticker, topic.period_seconds, asked.start_ns, asked.end_ns)
        found = run(read_listed_history(self._context, query, timeout_s=None, on_progress=None))
        with self._lock:
            within = join.settled(asked, found.missing, time.time_ns())
        if missing := intersect(within, found.missing):
            topic.missing_text = f"missing {describe(missing)}. {found.warning}".rstrip()

        def bars() -> Iterator[Bar]:
            for bar in found:
                if start_ns_of(bar) < within.end_ns:
                    topic.past_count += 1
                    yield bar

        gaps = (
            Gap(topic.ticker, "UNFILLABLE", "NOT_STORED", "", "", *span, topic.period_seconds, "ohlc")
            for span in ((part.start_ns, part.end_ns) for part in missing)
        )
        return within, heapq.merge(gaps, bars(), key=_delivery_time_ns)


def _delivery_time_ns(item: Bar | Gap) -> int:
    return start_ns_of(item) + item.period_seconds * SECOND_NS if isinstance(item, Bar) else item.from_ns + 1


def _start_thread(work: Callable[[], None]) -> None:
    threading.Thread(target=work, name="relay-bars", daemon=True).start()
