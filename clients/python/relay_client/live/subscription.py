"""Subscriptions: live data by iteration, callback or batch, and their events."""

from __future__ import annotations

import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from relay.errors import PeerError, SettingsError
from relay_client.common.arguments import batch_kind, flag
from relay_client.common.arguments import callback as check_callback
from relay_client.connection.session import GatewaySession
from relay_client.live.callbacks import run_callback_loop, run_callbacks
from relay_client.live.core import FeedItem, SubscriptionCore
from relay_client.live.options import SubscriptionPlan, TopicsLike, plan_with_topics
from relay_client.values.feed_events import FeedEvent

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.common.times import TimeLike
    from relay_client.connection.context import ClientContext

__all__ = ["FeedItem", "Subscription"]


class Subscription[Item = FeedItem]:
    """Live data of one or more topics, from :meth:`relay_client.Client.subscribe`.

    Iterating yields **data only** (:class:`Tick`, :class:`Bar`), in order, and ends when the subscription or the client
    is closed. Events (:class:`Loss`, :class:`Repaired`, :class:`Gap`, :class:`StateChanged` …) are returned by
    :meth:`events`; :meth:`items` yields both in their common order. Use one of iteration, :meth:`items`,
    :meth:`batches` and :meth:`on`: they share one buffer. It may be used from any thread; close it, or use it as a
    context manager.
    """

    def __init__(
        self,
        session: GatewaySession,
        plan: SubscriptionPlan,
        check: Callable[[SubscriptionPlan, float | None], Mapping[str, PeerError] | None],
        unknown: Mapping[str, PeerError] | None = None,
        context: ClientContext | None = None,
    ) -> None:
        # ``check`` is a bound method of the client, so holding it keeps the client alive.
        self._core = SubscriptionCore(session, plan, context)
        self._check = check
        self._chunk: Iterator[Any] = iter(())
        self._data_and_events: Iterator[Any] = iter(())
        self._thread: threading.Thread | None = None
        self._is_direct = False
        self._finalizer = weakref.finalize(self, self._core.close)
        self._core.drop_unknown_tickers(unknown)
        self._core.open()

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
        """The :class:`FeedState` of each feed: by ticker for ticks and bars, by ``TICKER|kind`` for other kinds."""
        return self._core.states()

    @property
    def transport(self) -> str:
        """The current transport: ``shm`` (the relay's shared memory, on its host), ``udp`` or ``tcp``.

        It starts as ``tcp``, and may switch in either direction while running, without losing data.
        """
        return self._core.transport

    @property
    def transport_reason(self) -> str:
        """Why ``tcp`` is in use; otherwise empty."""
        return self._core.transport_reason

    @property
    def encoding(self) -> str:
        """The current encoding of ticks, bars and gaps: ``sbe`` or ``protobuf``, with the same values either way.

        It is ``sbe`` if the client asked for it, the transport is ``shm``, and the relay offers it.
        """
        return self._core.encoding

    @property
    def is_closed(self) -> bool:
        """Whether it has ended and everything buffered was taken."""
        return self._core.buffer.is_exhausted

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Item:
        while True:
            for item in self._chunk:
                return item  # type: ignore[no-any-return]
            taken = self._core.buffer.take()
            if taken is None:
                raise StopIteration
            self._chunk = iter(self._core.sort(taken))

    def next(self, *, timeout: float | None = None) -> Item | None:
        """Return the next data item, or None after ``timeout`` seconds or once the subscription is closed.

        Raises:
            RelayError: what ended the subscription.
        """
        for item in self._chunk:
            return item  # type: ignore[no-any-return]
        end = None if timeout is None else time.monotonic() + timeout
        while True:
            left = None if end is None else max(0.0, end - time.monotonic())
            taken = self._core.buffer.take(timeout_s=left)
            if taken is None:
                return None
            self._chunk = iter(self._core.sort(taken))
            for item in self._chunk:
                return item  # type: ignore[no-any-return]
            if left == 0 and not taken:
                return None

    def items(self) -> Iterator[Item | FeedEvent]:
        """Yield data and events in their common order."""
        # The iterator is kept on the subscription, so that breaking out of a loop loses no item.
        yield from self._data_and_events
        while (taken := self._core.buffer.take()) is not None:
            self._data_and_events = unsorted = iter(taken)
            yield from unsorted

    def events(self) -> list[FeedEvent]:
        """Return the events that iteration has passed since the last call; the newest 10,000 are kept."""
        return self._core.events()

    def on(
        self,
        callback: Callable[[Item], object],
        *,
        on_event: Callable[[FeedEvent], object] | None = None,
        direct: bool = False,
    ) -> Self:
        """Pass each item to a callback, in a separate thread.

        Args:
            callback: its errors are logged and become :class:`CallbackFailed` events; the subscription continues.
            on_event: called with each event, in the same thread.
            direct: use the client's receiving thread, without a buffer. That is fastest, but blocks the whole client,
                so the callback must neither wait nor call the client. Buffered items are delivered during this call.

        Returns:
            The subscription itself.

        Raises:
            SettingsError: a callback is ``async``, there is one already, or ``direct`` is used with ``conflate``.
        """
        check_callback("callback", callback)
        check_callback("on_event", on_event)
        if self._thread is not None or self._is_direct:
            raise SettingsError("expected one callback a subscription, got a second; make another subscription")
        core = self._core
        core.event_queue.has_reader |= on_event is not None
        if flag("direct", direct):
            if core.plan.is_conflating:
                raise SettingsError("expected direct without conflate: nothing waits that a newer one could replace")
            self._is_direct = True
            core.buffer.redirect_to_callback(partial(run_callbacks, self, core, callback, on_event))
            return self
        self._thread = threading.Thread(
            target=run_callback_loop, args=(self, core, callback, on_event), name="relay-subscription", daemon=True
        )
        self._thread.start()
        return self

    def batches(
        self, *, max_rows: int = 10_000, max_seconds: float = 1.0, kind: str | None = None
    ) -> Iterator[pa.RecordBatch]:
        """Yield one kind as non-empty Arrow record batches, each as soon as it is full or ``max_seconds`` old.

        Args:
            max_rows: the most rows in a batch.
            max_seconds: how long a batch may wait after its first row.
            kind: the data kind to yield; other items are skipped. By default that of the topics, if they have only
                one, and else ticks.
        """
        from relay_client.live.batches import batches

        def take(timeout_s: float | None, items_max: int) -> Iterable[object] | None:
            # Refer to self to keep the subscription alive, since it closes when it is garbage-collected.
            core = self._core
            taken = core.buffer.take(
                timeout_s=timeout_s,
                items_max=items_max,
                keeps_runs=True,
                items_min=1 if timeout_s is None else items_max,
            )
            return None if taken is None else core.sort(taken)

        return batches(
            take,
            is_scaled=self._core.plan.is_scaled,
            max_rows=max_rows,
            max_seconds=max_seconds,
            kind=batch_kind(kind, self.topics),
        )

    def add(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        timeout: float | None = None,
        warmup: int | None = None,
    ) -> None:
        """Subscribe to more topics. Existing ones are unaffected.

        Args:
            topics: one or many.
            start, warmup: deliver the new topics' history first.
            timeout: seconds for the check of the tickers.

        Raises:
            SettingsError: ``start`` was given for a topic that is already live; see also
                :meth:`relay_client.Client.subscribe`.
        """
        self._core.check_start(topics, start or warmup)
        plan = plan_with_topics(topics, start=start, like=self._core.plan, warmup=warmup)
        self._core.add(plan, self._check(plan, timeout))

    def remove(self, topics: TopicsLike) -> None:
        """Unsubscribe from topics, if they are subscribed. Buffered items are still delivered."""
        self._core.remove(topics)

    def counters(self) -> Mapping[str, int]:
        """Return the counters, summed over all topics.

        They are received, repeated, repaired, history, late, lost, overrun, conflated, and lapped: how often this
        client fell a whole buffer behind in shared memory.
        """
        return self._core.counters()

    def close(self) -> None:
        """End the subscription; buffered items can still be read. Safe to repeat."""
        self._finalizer()
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
