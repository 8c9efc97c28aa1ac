"""Replays stored data of any kind like a subscription, so that a live strategy runs unchanged on past data."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from types import TracebackType
from typing import TYPE_CHECKING

from relay.errors import PeerError, RelayError, SettingsError
from relay.model.kinds.registry import GAP, KINDS, LATE_KINDS, kind_name
from relay.model.periods import SECOND_NS
from relay.protocol.topics import MarketTopic, StatisticsTopic, feed_name
from relay_client.common.arguments import batch_kind, flag, seconds
from relay_client.common.arguments import callback as check_callback
from relay_client.live.callbacks import call_catching_errors
from relay_client.live.options import TopicsLike, parse_topics
from relay_client.live.playback import Item, Playback, Source, counters_of
from relay_client.market_flows import collect_unknown_ticker
from relay_client.values.bar import Bar
from relay_client.values.feed_events import CallbackFailed, FeedEvent

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Pace", "TickPlayer", "open_player", "parse_stored_topic", "parse_stored_topics", "split_batch"]


def parse_stored_topics(topics: TopicsLike) -> list[MarketTopic]:
    """Parse topics, and check that each names a kind of data that is stored.

    Raises:
        SettingsError: a topic is invalid, or has no stored form.
    """
    found = []
    for topic in parse_topics(topics):
        if isinstance(topic, StatisticsTopic) or topic.kind not in ("ohlc", *KINDS) or topic.kind == GAP.name:
            raise SettingsError(
                f"expected topics of stored data to replay, such as quotes, books, ticks or bars, got {topic}"
            )
        found.append(topic)
    return found


def parse_stored_topic(text: str) -> MarketTopic:
    """Parse one topic of stored data.

    Unlike :func:`parse_stored_topics`, also accept the kinds that only store late rows, such as late quotes.
    """
    ticker, _, word = text.partition("|")
    if (kind := kind_name(word)) in LATE_KINDS:
        return MarketTopic(parse_stored_topics(ticker)[0].ticker, kind)
    return parse_stored_topics(text)[0]


def open_player(
    topics: TopicsLike,
    *,
    ticks: Callable[[str], Source],
    bars: Callable[[str, int], Iterable[Bar]],
    speed: float | None,
    is_scaled: bool = False,
) -> TickPlayer:
    """Return a player of stored data.

    Args:
        ticks: reads the ticks of a ticker, or the records of ``TICKER|kind``.
        bars: reads the bars of a ticker and period (seconds).
        speed: seconds of market time in a second; None for unlimited.

    Raises:
        SettingsError: an argument is wrong, or a topic holds nothing that is stored.
    """
    pace = Pace(speed)
    wanted = parse_stored_topics(topics)
    sources: list[Source] = []
    unknown: dict[str, PeerError] = {}
    for topic in wanted:
        ticker = str(topic.ticker)
        period_seconds = topic.period_seconds
        with collect_unknown_ticker(ticker, unknown):
            sources.append(
                ticks(feed_name(ticker, topic.kind)) if period_seconds is None else bars(ticker, period_seconds)
            )
    return TickPlayer(sources, topics=[str(topic) for topic in wanted], pace=pace, unknown=unknown, is_scaled=is_scaled)


def split_batch(rows: pa.RecordBatch | None, rows_max: int) -> list[pa.RecordBatch]:
    """Return rows as batches of at most this many."""
    return [] if rows is None else [rows.slice(start, rows_max) for start in range(0, len(rows), rows_max)]


class Pace:
    """How fast stored items are played.

    Args:
        speed: seconds of market time in a second; None for unlimited.

    Raises:
        SettingsError: the speed is not above 0, or not finite.
    """

    def __init__(self, speed: float | None) -> None:
        self._speed = None if speed is None else seconds("speed", speed, 0)
        if self._speed is not None and not 0 < self._speed < float("inf"):
            raise SettingsError(f"expected a speed above 0, or None for as fast as it goes, got {speed}")
        self._began: tuple[int, int] | None = None

    def wait_s(self, item: Item | FeedEvent, playback: Playback, now_ns: int) -> float:
        """Return the seconds to wait before the item that was just taken; the first item starts the clock.

        Args:
            now_ns: monotonic time.
        """
        if self._speed is None or isinstance(item, FeedEvent):
            return 0.0
        return self.wait_for_s((playback.last_play_time_ns(),) * 2, now_ns)

    def span_ns(self, wall_s: float) -> float | None:
        """Return the market time that is played in this many seconds; None at full speed."""
        return None if self._speed is None else wall_s * self._speed * SECOND_NS

    def wait_for_s(self, times: tuple[int, int] | None, now_ns: int) -> float:
        """Return the seconds to wait before playing a batch with these first and last times."""
        if self._speed is None or times is None:
            return 0.0
        if self._began is None:
            self._began = now_ns, times[0]
        item_ns = times[1]
        began_ns, first_ns = self._began
        return max(0, began_ns + int((item_ns - first_ns) / self._speed) - now_ns) / SECOND_NS


class TickPlayer:
    """Yields items ascending by the time at which they were known: a tick at its time or receipt, a bar at its end.

    It is read like a :class:`~relay_client.Subscription`. A range that is not stored in full is a :class:`Gap` event,
    and a logged warning unless the program reads events.

    Args:
        sources: ascending items of each topic.
    """

    def __init__(
        self,
        sources: Sequence[Source],
        *,
        topics: Sequence[str],
        pace: Pace,
        unknown: Mapping[str, PeerError] | None = None,
        is_scaled: bool = False,
    ) -> None:
        self._playback = Playback(sources, unknown or {}, is_scaled=is_scaled)
        self._topics = list(topics)
        self._pace = pace
        self._thread: threading.Thread | None = None
        self._ready: deque[pa.RecordBatch] = deque()
        self._closed = threading.Event()
        self._failure: RelayError | None = None

    @property
    def topics(self) -> list[str]:
        """The topics, as asked for."""
        return list(self._topics)

    @property
    def unknown(self) -> tuple[str, ...]:
        """The tickers of a list that were left out, because they are neither listed nor stored."""
        return self._playback.unknown

    @property
    def warning(self) -> str:
        """Names the topics whose times are not on the same clock as the others', among the rows read so far."""
        return self._playback.warning

    def __iter__(self) -> Iterator[Item]:
        return chain.from_iterable(self._runs()) if self._pace.span_ns(1) is None else self

    def _runs(self) -> Iterator[Iterable[Item]]:
        playback = self._playback
        while not playback.has_ended:
            playback.read()
            yield playback.run() or iter(partial(playback.take, with_events=False), None)  # type: ignore[arg-type]

    def __next__(self) -> Item:
        if (item := self._next_item(with_events=False)) is None:
            raise StopIteration
        return item  # type: ignore[return-value]

    def _next_item(self, *, with_events: bool) -> Item | FeedEvent | None:
        playback = self._playback
        while (item := playback.take(with_events=with_events)) is None and not playback.has_ended:
            playback.read()
        if item is not None and (wait_s := self._pace.wait_s(item, playback, time.monotonic_ns())):
            self._closed.wait(wait_s)
        return None if self._closed.is_set() else item

    def next(self, *, timeout: float | None = None) -> Item | None:
        """Return the next item, None at the end. There is nothing to wait for, so ``timeout`` is not used."""
        del timeout
        return next(self, None)

    def items(self) -> Iterator[Item | FeedEvent]:
        """Yield data and events in their common order."""
        while (item := self._next_item(with_events=True)) is not None:
            yield item

    def events(self) -> list[FeedEvent]:
        """Return the events that iteration has passed since the last call."""
        return self._playback.events()

    def batches(
        self, *, max_rows: int = 10_000, max_seconds: float = 1.0, kind: str | None = None
    ) -> Iterator[pa.RecordBatch]:
        """Yield Arrow record batches, as :meth:`Subscription.batches` does, without making an object for each row."""
        from relay_client.live.batches import check_limits

        check_limits(max_rows, max_seconds)
        wanted = batch_kind(kind, self.topics)
        playback = self._playback
        while not self._closed.is_set() and (self._ready or not playback.has_ended):
            if self._ready:
                yield self._ready.popleft()
                continue
            playback.read()
            rows, times = playback.take_batch(wanted, self._pace.span_ns(max_seconds))
            self._ready += split_batch(rows, max_rows)
            self._closed.wait(self._pace.wait_for_s(times, time.monotonic_ns()))

    def on(
        self,
        callback: Callable[[Item], object],
        *,
        on_event: Callable[[FeedEvent], object] | None = None,
        direct: bool = False,
    ) -> TickPlayer:
        """Pass each item to a callback in a separate thread; see :meth:`Subscription.on` and :meth:`wait`.

        ``direct`` makes no difference, because a replay never gets ahead of its callback.
        """
        check_callback("callback", callback)
        check_callback("on_event", on_event)
        flag("direct", direct)
        if self._thread is not None:
            raise SettingsError("expected one callback a replay, got a second; make another replay")
        self._thread = threading.Thread(
            target=self._run_callback_loop, args=(callback, on_event), name="relay-on", daemon=True
        )
        self._thread.start()
        return self

    def _run_callback_loop(
        self, callback: Callable[[Item], object], on_event: Callable[[FeedEvent], object] | None
    ) -> None:
        def report(event: FeedEvent) -> None:
            if on_event is None:
                self._playback.note(event)
            else:
                call_catching_errors(self._playback.note, on_event, event)

        try:
            for item in self.items():
                if isinstance(item, FeedEvent):
                    report(item)
                else:
                    call_catching_errors(report, callback, item)
        except RelayError as error:
            self._failure = error
            report(CallbackFailed(str(error)))

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the callback has had the last item; return False after ``timeout`` seconds.

        Raises:
            RelayError: what ended the replay early.
        """
        if self._thread is None:
            raise SettingsError("expected a callback to wait for; call on() first")
        self._thread.join(timeout)
        if self._failure is not None:
            raise self._failure
        return not self._thread.is_alive()

    def counters(self) -> Mapping[str, int]:
        """Return the counters of a subscription; ``received`` and ``history`` count what was played."""
        return counters_of(self._playback)

    @property
    def is_closed(self) -> bool:
        """Whether it was closed or has reached its end."""
        return self._closed.is_set() or (self._playback.has_ended and not self._ready)

    def close(self) -> None:
        """Stop; a reader that waits for the next item returns at once."""
        self._closed.set()
        self._playback.close()
        if self._thread is not None and self._thread is not threading.current_thread():
            self._thread.join()

    def __enter__(self) -> TickPlayer:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
