"""Asks one exchange by REST for the best prices of its silent channels."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import structlog

from ingestors.clock import Clock
from ingestors.engine.request_plan import Need
from ingestors.exchanges.definition import BestPrices
from ingestors.exchanges.host_gate import needed_as
from ingestors.feeds.witnesses.channel import ChannelEvidence
from relay.errors import RelayError
from relay.model.kinds.registry import BOOK
from relay.model.scaled import INT64_MAX
from relay.observability import Counters
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["PricePolls"]

_LOG = structlog.get_logger(__name__)
_AT_ONCE = 256
_REQUESTS_AT_ONCE = 4
"""Concurrent polls where each market needs its own, so that the budget sets the pace and not the round trip."""
_BULK_CHANNELS_MAX = 400
"""Above this many channels, a bulk poll compares only those due before the next poll, to save CPU."""
_BOOK_DELAY_NS = 60 * 10**9
"""How long book polls yield to quote polls. A book's sequence shows a loss later, and that of quotes does not."""


class PricePolls:
    """Polls for the channels of one exchange and segment, which share requests. Times are monotonic.

    Args:
        on_answer: gets a channel, REST's quote or None, the time of the request, and the present time.

    Attributes:
        channels: by their feeds' names. The caller adds and removes them.
    """

    def __init__(
        self,
        prices: BestPrices,
        on_answer: Callable[[ChannelEvidence, Quote | None, int, int], None],
        clock: Clock,
        counters: Counters,
    ) -> None:
        self._prices = prices
        self._on_answer = on_answer
        self._clock = clock
        self._counters = counters
        self._task: asyncio.Task[None] | None = None
        self._due_ns = INT64_MAX
        self.channels: dict[str, ChannelEvidence] = {}

    def schedule(self, one: ChannelEvidence) -> None:
        """Update when a channel is to be polled. Call this after each event that may make that sooner."""
        one.poll_ns = one.watch.poll_due_ns(is_waiting=one.levels is None and one.channel.feed.is_waiting)
        self._due_ns = min(self._due_ns, one.poll_ns)

    def start_if_due(self, now_ns: int) -> None:
        """Start polling if a channel may be due."""
        if self._due_ns <= now_ns and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._poll())

    def close(self) -> None:
        """Cancel the running poll."""
        if self._task is not None:
            self._task.cancel()

    async def _poll(self) -> None:
        """Poll until no channel is due."""
        while True:
            now_ns = self._clock.monotonic_ns()
            if not (requests := self._requests(now_ns)):
                break
            with needed_as(Need.WITNESS):
                await asyncio.gather(*(self._fetch(group, now_ns) for group in requests))
            await self._clock.sleep_ns(self._prices.pause_ns)
        self._due_ns = min((one.poll_ns for one in self.channels.values()), default=INT64_MAX)

    def _due_channels(self, now_ns: int) -> list[ChannelEvidence]:
        """Return the channels that are due, the longest waiting first."""
        due = [one for one in self._due_until(now_ns) if not one.channel.feed.is_stale]
        return sorted(due, key=lambda one: one.poll_ns + (_BOOK_DELAY_NS if one.channel.kind == BOOK.name else 0))

    def _due_until(self, until_ns: int) -> list[ChannelEvidence]:
        candidates = [one for one in self.channels.values() if one.poll_ns <= until_ns and one.heard is not None]
        for one in candidates:
            self.schedule(one)
        return [one for one in candidates if one.poll_ns <= until_ns]

    def _bulk_requests(self, now_ns: int) -> list[list[ChannelEvidence]]:
        """Return one request for the channels that are due before the next poll, if any is due now."""
        soon = self._due_until(now_ns + self._prices.pause_ns)
        if not any(one.poll_ns <= now_ns and not one.channel.feed.is_stale for one in soon):
            return []
        # A channel that is due after its last message will probably have had another by then.
        return [[one for one in soon if one.poll_ns <= now_ns or one.watch.is_settled(now_ns - self._prices.pause_ns)]]

    def _requests(self, now_ns: int) -> list[list[ChannelEvidence]]:
        """Return the channels of each of the next requests."""
        own = self.channels.values()
        size = self._prices.markets_max
        if size is None and len(own) > _BULK_CHANNELS_MAX:
            return self._bulk_requests(now_ns)
        if not (due := self._due_channels(now_ns)):
            return []
        tickers = list(dict.fromkeys(one.ticker for one in due))
        if size is None:
            # One request returns all markets, so check the others too. They are then due together.
            groups = [{*tickers, *(one.ticker for one in own if one.watch.is_settled(now_ns))}]
        else:
            groups = [set(tickers[start : start + size]) for start in range(0, len(tickers), size)[:_REQUESTS_AT_ONCE]]
        return [[one for one in own if one.ticker in group] for group in groups]

    async def _fetch(self, asked: Sequence[ChannelEvidence], asked_ns: int) -> None:
        for one in asked:
            one.watch.on_polled(asked_ns)
        listings = {one.ticker: one.channel.listing for one in asked}
        self._counters.add("live.best_prices.polls")
        quotes = {}
        try:
            quotes = {quote.ticker: quote for quote in await self._prices.fetch(list(listings.values()))}
        except (RelayError, ValueError, LookupError, TypeError) as error:
            self._counters.add("live.best_prices.polls_failed")
            _LOG.warning("poll_failed", ticker=asked[0].ticker, reason=str(error)[:200])
        for start in range(0, len(asked), _AT_ONCE):
            now_ns = self._clock.monotonic_ns()
            for one in asked[start : start + _AT_ONCE]:
                if self.channels.get(one.name) is one:
                    self._on_answer(one, quotes.get(one.ticker), asked_ns, now_ns)
            await asyncio.sleep(0)
