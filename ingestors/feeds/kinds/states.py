"""The feed of a state that the exchange repeats every few seconds, such as a mark price."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import structlog

from ingestors.engine.request_plan import Need
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import SteadyState
from ingestors.exchanges.host_gate import needed_as
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.messages.polled import PolledFields
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import Connected, Messages, SocketEvent
from ingestors.feeds.kinds.messages import MessageFeed
from relay.errors import RelayError
from relay.model.periods import SECOND_NS

__all__ = ["StateFeed"]

_LOG = structlog.get_logger(__name__)
_SILENCE_NS = 10 * SECOND_NS
_POLL_NS = 10 * SECOND_NS
_SILENT = "the exchange has confirmed the subscription, but sends nothing"


class StateFeed(MessageFeed):
    """A feed that reports MUTE while its channel is silent, and adds polled fields to the channel's messages."""

    def __init__(
        self,
        listing: Listing,
        engine: MessageEngine,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        *,
        state: SteadyState,
    ) -> None:
        super().__init__(listing, engine, records, shared, resubscribe)
        self._poll = state.poll
        self._polling: asyncio.Task[None] | None = None
        self._polled = PolledFields()
        self._heard_ns = shared.monotonic_ns()
        self._poll_due_ns = 0
        self._is_silent = False

    def on_event(self, event: SocketEvent) -> None:
        if isinstance(event, Connected | Messages):
            self._heard_ns = self._shared.monotonic_ns()
        if isinstance(event, Messages):
            self._is_silent = False
            self._engine.on_connected()
            self._polled.add_to(event.messages, self._heard_ns)
        super().on_event(event)
        if self._is_silent and self._engine.is_subscribed:
            self._interrupt(FeedPhase.MUTE)

    def on_timer(self, now_ns: int) -> None:
        super().on_timer(now_ns)
        self._wake()
        if self._engine.staleness.reason:
            # Silence does not indicate a mute channel while the connection is stale or the market has ended.
            self._heard_ns = now_ns
        is_waiting = self._engine.is_subscribed or self._is_silent
        if is_waiting and now_ns - self._heard_ns >= _SILENCE_NS and not self.lag.is_lagging:
            self._heard_ns = now_ns
            self._is_silent = True
            self._interrupt(FeedPhase.MUTE)
            self._resubscribe()
        if self._poll is not None and now_ns >= self._poll_due_ns and (self._polling is None or self._polling.done()):
            self._poll_due_ns = now_ns + _POLL_NS
            self._polling = asyncio.get_running_loop().create_task(self._poll_state_fields(self._poll))

    def stop(self) -> None:
        if self._polling is not None:
            self._polling.cancel()
        self._poll = None
        self._is_silent = False
        super().stop()

    def reason(self, phase: FeedPhase) -> str:
        return _SILENT if self._is_silent and not self.fault else super().reason(phase)

    async def _poll_state_fields(self, poll: Callable[[Listing], Any]) -> None:
        try:
            with needed_as(Need.POLL):
                message = await poll(self.market.listing)
        except (RelayError, ValueError, LookupError, TypeError) as error:
            self._polled.on_failed()
            self._shared.counters.add(f"live.{self._kind.name}.polls_failed")
            _LOG.warning("poll_failed", ticker=self._records.ticker, reason=str(error)[:200])
            return
        self._polled.on_polled(message, self._shared.monotonic_ns())
