"""Samples the live feeds of an asset at a regular interval."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Generator, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import TYPE_CHECKING, Any, TypeVar

from relay.errors import PeerError
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode
from relay_client.assets.results import AssetSamples
from relay_client.live.async_subscription import AsyncSubscription, take
from relay_client.live.core import SubscriptionCore
from relay_client.live.subscription import Subscription
from relay_client.values.feed_events import FeedEvent

if TYPE_CHECKING:
    from relay.tables.assets.plan import AssetPlan

__all__ = ["LiveSampler"]

_Subscription = TypeVar("_Subscription")


class LiveSampler:
    """Yields an asset's values as they have reached this client. A slow reader skips samples."""

    def __init__(self, plan: AssetPlan, every_ns: int, *, is_simulated: bool, only_quotes: bool) -> None:
        from relay_client.assets.live_state import LiveAssetState

        self._state = LiveAssetState(plan, time.time_ns(), only_quotes=only_quotes)
        self._every_s = every_ns / SECOND_NS
        self._is_simulated = is_simulated
        if not self._state.feeds:
            asset = plan.query.asset
            raise PeerError(
                f"expected a listed market of {asset} with stored {'quotes' if only_quotes else 'feeds'}, found none; "
                f"run `relay record add {asset}`, and wait two minutes",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )

    def samples(
        self, subscribe: Callable[..., Subscription[Any]], books: Callable[..., Subscription[Any]]
    ) -> Generator[AssetSamples]:
        """Yield samples until the generator or the client is closed."""
        with ExitStack() as opened:
            cores = [opened.enter_context(one)._core for one in self._subscriptions(subscribe, books)]
            buffer = cores[0].buffer
            due_s = time.monotonic() + self._every_s
            while (taken := buffer.take(timeout_s=max(0, due_s - time.monotonic()))) is not None:
                self._take(taken)
                if time.monotonic() >= due_s:
                    sample, due_s = self._sample(cores, due_s)
                    yield sample

    async def async_samples(
        self, subscribe: Callable[..., AsyncSubscription[Any]], books: Callable[..., AsyncSubscription[Any]]
    ) -> AsyncGenerator[AssetSamples]:
        """Like :meth:`samples`, in an event loop."""
        async with AsyncExitStack() as opened:
            subscriptions = self._subscriptions(subscribe, books)
            cores = [(await opened.enter_async_context(one))._core for one in subscriptions]
            buffer = cores[0].buffer
            due_s = time.monotonic() + self._every_s
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(due_s - time.monotonic()):
                        while (taken := await take(buffer)) is not None:
                            self._take(taken)
                        return
                sample, due_s = self._sample(cores, due_s)
                yield sample

    def _subscriptions(
        self, subscribe: Callable[..., _Subscription], books: Callable[..., _Subscription]
    ) -> Iterator[_Subscription]:
        """Subscribe to the feeds, and then to the books. Those are conflated, so they can wait for a sample."""
        yield subscribe(self._state.feeds, repair=False)
        if self._state.book_tickers:
            yield books(self._state.book_tickers)

    def _take(self, items: Sequence[object]) -> None:
        self._state.on_time(time.time_ns())
        for item in items:
            if isinstance(item, FeedEvent):
                self._state.on_event(item)
            else:
                self._state.on_item(item)

    def _sample(self, cores: Sequence[SubscriptionCore], due_s: float) -> tuple[AssetSamples, float]:
        """Return a sample, and when the next is due."""
        # Read the heartbeats before the messages, so that none vouches for a message that is still on its way here.
        monotonic_to_wall_ns = time.time_ns() - time.monotonic_ns()
        confirmed_ns = {feed: at_ns + monotonic_to_wall_ns for feed, at_ns in cores[0].confirmed_ns().items()}
        # The buffers are emptied first, so that no sample shows old messages as present ones.
        for core in cores:
            while taken := core.buffer.take(timeout_s=0):
                self._take(taken)
        now_s = time.monotonic()
        is_on_time = now_s - due_s < self._every_s / 2
        grid = self._state.sample(time.time_ns(), confirmed_ns, is_on_time=is_on_time)
        sample = AssetSamples(self._state.notices, self._is_simulated, grid)
        return sample, (due_s if is_on_time else now_s) + self._every_s
