"""Subscriptions to live data for asyncio."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Mapping, Sequence
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from relay.errors import PeerError, RelayError
from relay_client.common.arguments import batch_kind
from relay_client.connection.buffer import ItemBuffer
from relay_client.connection.session import GatewaySession
from relay_client.live.callbacks import run_callback_loop_async
from relay_client.live.cancellation import CancelSafeIterator, ShieldedStartup
from relay_client.live.core import FeedItem, SubscriptionCore
from relay_client.live.options import SubscriptionPlan, TopicsLike, plan_with_topics
from relay_client.values.feed_events import FeedEvent

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.common.times import TimeLike
    from relay_client.connection.context import ClientContext

__all__ = ["AsyncSubscription", "take"]


class AsyncSubscription[Item = FeedItem]:
    """Live data in a running loop; see :class:`relay_client.Subscription` for what it yields.

    It starts when it is iterated, awaited or entered. One task at a time may iterate; a slow one never blocks the
    client's thread, because the buffer is bounded. Cancelling a wait loses no item.
    """

    def __init__(
        self,
        session: GatewaySession,
        plan: SubscriptionPlan,
        check: Callable[[SubscriptionPlan, float | None], Awaitable[Mapping[str, PeerError] | None]],
        *,
        timeout: float | None,
        context: ClientContext | None = None,
    ) -> None:
        self._core = SubscriptionCore(session, plan, context)
        self._check = check
        self._timeout = timeout
        self._chunk: Iterator[Any] = iter(())
        self._data_and_events: Iterator[Any] = iter(())
        self._has_started = False
        self._startup = ShieldedStartup()
        self._finalizer = weakref.finalize(self, self._core.close)

    @property
    def topics(self) -> list[str]:
        """The topics, as asked for."""
        return self._core.topics

    @property
    def unknown(self) -> tuple[str, ...]:
        """The tickers of a list that were left out, because no exchange lists them."""
        return tuple(self._core.unknown)

    @property
    def states(self) -> Mapping[str, str]:
        """State of each ticker's feed, see :class:`FeedState`."""
        return self._core.states()

    @property
    def transport(self) -> str:
        """The current transport; see :attr:`relay_client.Subscription.transport`."""
        return self._core.transport

    @property
    def transport_reason(self) -> str:
        """Why ``tcp`` is in use; otherwise empty."""
        return self._core.transport_reason

    @property
    def encoding(self) -> str:
        """The current encoding; see :attr:`relay_client.Subscription.encoding`."""
        return self._core.encoding

    def __await__(self) -> Generator[Any, None, Self]:
        return self._ensure_started().__await__()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        while True:
            for item in self._chunk:
                return item  # type: ignore[no-any-return]
            taken = await self._next_items()
            if taken is None:
                raise StopAsyncIteration
            self._chunk = iter(self._core.sort(taken))

    def items(self) -> AsyncIterator[Item | FeedEvent]:
        """Yield data and events in their common order."""
        return CancelSafeIterator(self._next_data_or_event)

    def events(self) -> list[FeedEvent]:
        """Return the events that iteration has passed since the last call; the newest 10,000 are kept."""
        return self._core.events()

    def batches(
        self, *, max_rows: int = 10_000, max_seconds: float = 1.0, kind: str | None = None
    ) -> AsyncIterator[pa.RecordBatch]:
        """Yield Arrow record batches; see :meth:`relay_client.Subscription.batches`."""
        from relay_client.live.batches import Batcher

        core = self._core
        batcher = Batcher(
            batch_kind(kind, self.topics), is_scaled=core.plan.is_scaled, max_rows=max_rows, max_seconds=max_seconds
        )

        async def next_batch() -> pa.RecordBatch:
            try:
                async with asyncio.timeout(batcher.remaining_s) as due:
                    while (taken := await self._next_items(items_max=batcher.room, keeps_runs=True)) is not None:
                        if batcher.add(core.sort(taken)):
                            break
                        if due.when() is None and (left_s := batcher.remaining_s) is not None:
                            due.reschedule(asyncio.get_running_loop().time() + left_s)
            except TimeoutError, RelayError:
                # The buffer raises its error again after the last rows have been yielded.
                if batcher.remaining_s is None:
                    raise
            if (batch := batcher.flush()) is None:
                raise StopAsyncIteration
            return batch

        return CancelSafeIterator(next_batch)

    async def on(
        self, callback: Callable[[Item], object], *, on_event: Callable[[FeedEvent], object] | None = None
    ) -> None:
        """Pass each item to a callback, which may be ``async``, until the end. Its errors become events."""
        core = self._core
        await run_callback_loop_async(self.items(), core.is_data, core.note, callback, on_event)

    async def add(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        timeout: float | None = None,  # noqa: ASYNC109 - a deadline for the request, enforced by the engine
        warmup: int | None = None,
    ) -> None:
        """Subscribe to more topics; see :meth:`relay_client.Subscription.add`."""
        self._core.check_start(topics, start or warmup)
        plan = plan_with_topics(topics, start=start, like=self._core.plan, warmup=warmup)
        await self._ensure_started()
        self._core.add(plan, await self._check(plan, timeout))

    def remove(self, topics: TopicsLike) -> None:
        """Unsubscribe from topics. Buffered items are still delivered."""
        self._core.remove(topics)

    def counters(self) -> Mapping[str, int]:
        """Return the counters, summed over all topics."""
        return self._core.counters()

    async def close(self) -> None:
        """End the subscription; buffered items can still be read. Safe to repeat."""
        self._finalizer()
        self._startup.cancel()

    async def __aenter__(self) -> Self:
        return await self._ensure_started()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def _needs_start(self) -> bool:
        return not self._has_started and self._finalizer.alive

    async def _ensure_started(self) -> Self:
        unknown = await self._check(self._core.plan, self._timeout) if self._needs_start else None
        # Another task may have started or closed the subscription while the tickers were checked.
        if self._needs_start:
            self._core.drop_unknown_tickers(unknown)
            self._core.open()
            self._has_started = True
        return self

    async def _next_data_or_event(self) -> Item | FeedEvent:
        while True:
            for item in self._data_and_events:
                return item  # type: ignore[no-any-return]
            taken = await self._next_items()
            if taken is None:
                raise StopAsyncIteration
            self._data_and_events = iter(taken)

    async def _next_items(self, **options: Any) -> Sequence[Any] | None:
        while self._needs_start:
            await self._startup.wait(self._ensure_started)
        return await take(self._core.buffer, **options)


async def take(buffer: ItemBuffer, **options: Any) -> Sequence[Any] | None:
    """Return the buffered items, waiting for some if there are none; None once the buffer is closed and empty."""
    loop = asyncio.get_running_loop()
    came = asyncio.Event()

    def wake() -> None:
        with suppress(RuntimeError):  # the loop has ended: nobody waits
            loop.call_soon_threadsafe(came.set)

    # Yield to other tasks even if items are ready. Do it before removing any, since a cancellation would drop them.
    await asyncio.sleep(0)
    taken = buffer.take(timeout_s=0, **options)
    if taken is None or taken:
        return taken
    buffer.on_change(wake)
    try:
        while taken is not None and not taken:
            taken = buffer.take(timeout_s=0, **options)
            if taken is not None and not taken:
                await came.wait()
                came.clear()
        return taken
    finally:
        buffer.on_change(None)
