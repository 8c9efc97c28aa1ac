"""Plays stored data in a running loop, as an async subscription would give them."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Mapping
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any

from relay.errors import PeerError
from relay.protocol.topics import feed_name
from relay_client.common.arguments import batch_kind
from relay_client.live.callbacks import run_callback_loop_async
from relay_client.live.cancellation import CancelSafeIterator, ShieldedStartup
from relay_client.live.options import TopicsLike
from relay_client.live.playback import Item, Playback, Source, counters_of
from relay_client.live.tick_player import Pace, parse_stored_topics, split_batch
from relay_client.market_flows import collect_unknown_ticker
from relay_client.values.bar import Bar
from relay_client.values.feed_events import FeedEvent

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["AsyncTickPlayer"]

_ITEMS_PER_YIELD = 256
"""At full speed, the player yields to the event loop after this many items."""


class AsyncTickPlayer:
    """Stored data in a running loop; see :class:`relay_client.TickPlayer` for what it yields.

    It is read like a :class:`~relay_client.AsyncSubscription`. It starts reading, and raises read errors, when it is
    first iterated, awaited or entered. One task at a time may iterate. Cancelling a wait loses no item.

    Args:
        ticks: reads the ticks of a ticker, or the records of ``TICKER|kind``.
        bars: reads the bars of a ticker and period (seconds).
        speed: seconds of market time in a second; None for unlimited.

    Raises:
        SettingsError: an argument is wrong, or a topic holds nothing that is stored.
    """

    def __init__(
        self,
        topics: TopicsLike,
        *,
        ticks: Callable[[str], Awaitable[Source]],
        bars: Callable[[str, int], Awaitable[Iterable[Bar]]],
        speed: float | None,
        is_scaled: bool = False,
    ) -> None:
        self._pace = Pace(speed)
        self._topics = parse_stored_topics(topics)
        self._ticks = ticks
        self._bars = bars
        self._is_scaled = is_scaled
        self._reading: asyncio.Future[None] | None = None
        self._ready: deque[pa.RecordBatch] = deque()
        self._ready_times: tuple[int, int] | None = None
        self._playback: Playback | None = None
        self._closed = asyncio.Event()
        self._due: Item | FeedEvent | None = None
        self._played = 0
        self._startup = ShieldedStartup()

    @property
    def topics(self) -> list[str]:
        """The topics, as asked for."""
        return [str(topic) for topic in self._topics]

    @property
    def unknown(self) -> tuple[str, ...]:
        """The tickers of a list that were left out, because they are neither listed nor stored."""
        return self._playback.unknown if self._playback else ()

    @property
    def warning(self) -> str:
        """Names the topics whose times are not on the same clock as the others', among the rows read so far."""
        return self._playback.warning if self._playback else ""

    def __await__(self) -> Generator[Any, None, AsyncTickPlayer]:
        return self._ensure_started().__await__()

    def __aiter__(self) -> AsyncTickPlayer:
        return self

    async def __anext__(self) -> Item:
        item = await self.next()
        if item is None:
            raise StopAsyncIteration
        return item

    async def next(self) -> Item | None:
        """Return the next item, None at the end."""
        return await self._next_item(with_events=False)  # type: ignore[return-value]

    async def _next_data_or_event(self) -> Item | FeedEvent:
        if (item := await self._next_item(with_events=True)) is None:
            raise StopAsyncIteration
        return item

    async def _ready_playback(self) -> Playback | None:
        """Return the playback once it has an item at hand; None at the end."""
        while self._playback is None and not self._closed.is_set():
            await self._startup.wait(self._ensure_started)
        while (playback := self._playback) and not self._closed.is_set() and (self._reading or playback.must_read):
            # The read continues if this wait is cancelled, and the next call waits for the same read.
            reading = self._reading = self._reading or asyncio.ensure_future(asyncio.to_thread(playback.read))
            reading.add_done_callback(lambda done: done.cancelled() or done.exception())
            await asyncio.wait([reading])
            self._reading = None
            reading.result()
        return None if playback is None or self._closed.is_set() or playback.has_ended else playback

    async def _next_item(self, *, with_events: bool) -> Item | FeedEvent | None:
        while (item := self._due) is None:
            if (playback := await self._ready_playback()) is None:
                return None
            self._due = playback.take(with_events=with_events)
        wait_s = self._pace.wait_s(item, self._playback, time.monotonic_ns()) if self._playback else 0.0
        self._played += 1
        if wait_s:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._closed.wait(), wait_s)
        elif not self._played % _ITEMS_PER_YIELD:
            await asyncio.sleep(0)
        self._due = None
        return None if self._closed.is_set() else item

    def items(self) -> AsyncIterator[Item | FeedEvent]:
        """Yield data and events in their common order."""
        return CancelSafeIterator(self._next_data_or_event)

    def events(self) -> list[FeedEvent]:
        """Return the events that iteration has passed since the last call."""
        return self._playback.events() if self._playback else []

    def batches(
        self, *, max_rows: int = 10_000, max_seconds: float = 1.0, kind: str | None = None
    ) -> AsyncIterator[pa.RecordBatch]:
        """Yield Arrow record batches; see :meth:`relay_client.TickPlayer.batches`."""
        from relay_client.live.batches import check_limits

        check_limits(max_rows, max_seconds)
        wanted = batch_kind(kind, self.topics)

        async def next_batch() -> pa.RecordBatch:
            while not self._ready and (playback := await self._ready_playback()):
                rows, self._ready_times = playback.take_batch(wanted, self._pace.span_ns(max_seconds))
                self._ready += split_batch(rows, max_rows)
            with suppress(TimeoutError):
                async with asyncio.timeout(self._pace.wait_for_s(self._ready_times, time.monotonic_ns())):
                    await self._closed.wait()
            if self._closed.is_set() or not self._ready:
                raise StopAsyncIteration
            return self._ready.popleft()

        return CancelSafeIterator(next_batch)

    async def on(
        self, callback: Callable[[Item], object], *, on_event: Callable[[FeedEvent], object] | None = None
    ) -> None:
        """Pass each item to a callback, which may be ``async``, until the end. Its errors become events."""
        if playback := await self._ready_playback():
            await run_callback_loop_async(
                self.items(), lambda i: isinstance(i, Item), playback.note, callback, on_event
            )

    def counters(self) -> Mapping[str, int]:
        """See :meth:`relay_client.TickPlayer.counters`."""
        return counters_of(self._playback)

    async def close(self) -> None:
        """Stop; a task that waits for the next item returns at once."""
        self._closed.set()
        self._startup.cancel()
        if self._playback is not None:
            self._playback.close()

    async def __aenter__(self) -> AsyncTickPlayer:
        return await self._ensure_started()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def _ensure_started(self) -> AsyncTickPlayer:
        if self._playback is None and not self._closed.is_set():
            sources: list[Source] = []
            unknown: dict[str, PeerError] = {}
            for topic in self._topics:
                ticker = str(topic.ticker)
                period_seconds = topic.period_seconds
                with collect_unknown_ticker(ticker, unknown):
                    feed = feed_name(ticker, topic.kind)
                    read = self._ticks(feed) if period_seconds is None else self._bars(ticker, period_seconds)
                    sources.append(await read)
            self._playback = self._playback or Playback(sources, unknown, is_scaled=self._is_scaled)
        return self
