"""One attempt at a feed: connects its source, its feed and its role."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ingestors.engine.request_plan import Need
from ingestors.engine.values import ListingStatus
from ingestors.exchanges.definition import BookSync
from ingestors.exchanges.registry import segment_name
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.market_end import LISTING_CHECK_NS
from ingestors.feeds.engine.roles import Active, AttemptRole, Ended, Shadow, Successor
from ingestors.feeds.engine.values import BadMessage, Disconnected, Refused, SocketEvent, Stalled
from ingestors.feeds.heartbeats import ConnectionProgress
from ingestors.feeds.kinds.books import BookFeed
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.kinds.trades import TradeFeed
from ingestors.feeds.kinds.witnessed import WitnessedFeed
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.witnesses.channel import WatchedChannel
from ingestors.slots.engine.job_state import JobResult
from ingestors.slots.engine.log_watermark import LoggedPosition
from relay.errors import RelayError
from relay.model.kinds.registry import BOOK, KINDS, QUOTE
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import snapshot_wait_notice
from relay.protocol.topics import split_feed
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Attempt", "LiveProgress"]

LiveProgress = Callable[[int, int, LoggedPosition], None]
"""Called with emitted messages, the newest exchange time, and the watermark of the log."""

_LONG_WAIT_NS = 40 * SECOND_NS
"""The shortest estimated wait for book snapshots that is reported to the user.

Shorter estimates are unreliable, because they depend on when the exchange's rate limit window starts.
"""


class Attempt:
    """One attempt at a live feed. Only its coroutines wait.

    Args:
        name: the feed's name.
        report_state: called when the attempt's problem, its role or the log's refusal may have changed.
    """

    def __init__(
        self,
        name: str,
        feed: Feed,
        market: LiveMarket,
        shared: FeedDependencies,
        progress: LiveProgress,
        *,
        report_state: Callable[[], None],
        is_shadow: bool,
    ) -> None:
        self.feed = feed
        self.market = market
        self._listing = feed.market.listing
        self._ticker = str(self._listing.ticker)
        self._kind = KINDS[split_feed(name)[1]]
        self._shared = shared
        self._progress = progress
        self._report_state = report_state
        self._reported: tuple[int, int, LoggedPosition] | None = None
        self._is_reported_as_working = False
        self._subscribed: set[bytes] = set()
        self._is_unread = False
        self._own_connections = market.own_connections
        self._result: asyncio.Future[JobResult] = asyncio.get_running_loop().create_future()
        self._refused: asyncio.Future[Refused] = asyncio.get_running_loop().create_future()
        self.role: AttemptRole = (Shadow if is_shadow else Active)(feed, shared.forwarder)
        feed.passed_ns = partial(
            market.connections.alive_ns if self._own_connections is None else self._own_connections.passed_ns,
            self._ticker,
        )
        if is_shadow:
            feed.hold()

    def channel(self) -> WatchedChannel | None:
        """Return the feed's channel for the witness checks; None if it has no best levels to compare."""
        market = self.market
        if self._kind not in (BOOK, QUOTE) or self._own_connections is None or not isinstance(self.feed, WitnessedFeed):
            return None
        return WatchedChannel(
            listing=self._listing,
            kind=self._kind.name,
            feed=self.feed,
            source=segment_name(self._ticker),
            prices=market.best_prices,
            begins_empty=market.sends_changes_only,
            deliver=self.on_event,
            resubscribe=partial(self._own_connections.resubscribe, self._ticker),
            passed_ns=self.feed.passed_ns,
            clock_lead_ns=market.clock_lead_ns,
            note=partial(self._own_connections.note, self._ticker),
            after_reads=partial(self._own_connections.after_reads, self._ticker),
        )

    def subscribe(self) -> None:
        """Subscribe to the market. Only a trade feed is also polled by REST while it is silent."""
        feed = self.feed
        self._shared.urgent.add(feed.output.feed_name)
        if self._own_connections is None:
            self.market.connections.add(self._listing, self.on_event)
        else:
            reached = feed.last_polling_id if isinstance(feed, TradeFeed) else None
            self._own_connections.add(
                self._listing, self.on_event, reached, lambda: feed.output.emitted, feed.newest_sequence
            )

    async def wait(self) -> JobResult:
        """Return the result once the attempt ends at a cut, fails as a shadow, or is refused by the exchange."""
        ends: list[asyncio.Future[Any]] = [self._refused, self._result]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        if self._result.done():
            return self._result.result()
        refused = self._refused.result()
        return JobResult(False, self.feed.output.emitted, refused.code, refused.text)

    async def check_market_list(self) -> None:
        """Look for the end of a silent market, and for a new size of a contract."""
        if self._shared.wall_ns() - self.feed.output.newest_ns >= LISTING_CHECK_NS:
            await self._check_listing()
        if self._listing.ticker.settle:
            await self._check_contract_size()

    def stop(self) -> None:
        """Unsubscribe, and end the feed."""
        if self.feed.is_overtaken:
            self.feed.silence()
        self.market.connections.remove(self._ticker)
        self.feed.stop()

    def on_event(self, event: SocketEvent) -> None:
        """Pass a socket event to the attempt's role and feed."""
        has_ended = type(self.role) is Ended
        has_standby = self.role.standby is not None
        if not self.role.is_idle and isinstance(event, Disconnected | Stalled | BadMessage):
            self._set_role(self.role.on_interruption())
        if type(event) is Refused:
            self._refuse(event)
        elif not has_ended:
            self.feed.on_event(event)
        if has_standby:
            self.check_standby()

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        """See :meth:`Feed.on_subscription`. A shadow learns of subscriptions when it takes over."""
        (self._subscribed.add if is_on else self._subscribed.discard)(topic)
        self._update_readers()
        if isinstance(self.role, Active):
            self.feed.on_subscription(topic, is_on=is_on)

    def on_subscribers_changed(self) -> None:
        """See :meth:`Feed.on_subscribers_changed`."""
        self.feed.on_subscribers_changed()
        self._update_readers()

    def heartbeat_needed_ns(self) -> int:
        """See :meth:`Feed.heartbeat_needed_ns`. A handover and a standby need every heartbeat too."""
        return self.feed.heartbeat_needed_ns() if self.role.is_idle else 0

    def heartbeat(self, known: ConnectionProgress) -> None:
        """Update the feed with its connection's progress, send its heartbeat, and report any change to the worker."""
        feed = self.feed
        alive_ns, lag_ns, fault = self._connection_progress(known)
        feed.on_alive(alive_ns, lag_ns=lag_ns)
        feed.fault = fault
        feed.is_connection_silent = self._is_silent_for_subscriber()
        feed.heartbeat()
        is_working = self.role.is_idle and feed.phase is FeedPhase.UP and not feed.output.refusal()
        if is_working and self._is_reported_as_working:
            self._report_progress()
            return
        self._is_reported_as_working = is_working
        if self._own_connections is not None and not self._kind.has_state:
            # Check whether the connection is silent or late. Otherwise a half-open connection would go unnoticed for
            # longer than a shadow buffers the messages needed to take over.
            feed.is_connection_stale = not self.role.is_idle and self._own_connections.is_stale(self._ticker)
        self._drop_standby_after_pause()
        self._set_role(self.role.on_heartbeat(self._shared.monotonic_ns()))
        self.report()

    def report(self) -> None:
        """Report the feed's progress and the attempt's state to the worker."""
        self._report_progress()
        self._report_state()

    def status(self) -> dict[str, Any]:
        """Return the attempt's entry on the status page."""
        status = self.feed.status()
        if end := self._market_end_reason():
            status |= {"reason": end, "has_ended": True}
        if not isinstance(self.role, Active):
            status["is_shadow"] = True
        return status

    def problem(self) -> str:
        """Return why the feed receives nothing; empty if it is connected."""
        if end := self._market_end_reason():
            return end
        feed = self.feed
        phase = feed.phase
        if phase is FeedPhase.MUTE:
            return f"the channel is mute: {feed.reason(phase) or 'subscribing again'}"
        if phase not in (FeedPhase.CONNECTING, FeedPhase.DOWN):
            return ""
        reason = feed.reason(phase) or "connecting"
        if isinstance(feed, BookFeed):
            return self._snapshot_wait_notice() or f"no book: {reason}"
        return reason if reason.startswith("no connection to") else f"no connection to the exchange: {reason}"

    def take_over(self, cut: FeedCut) -> bool:
        """Make a shadow continue from its predecessor's cut; return whether it has taken over."""
        return self._set_role(self.role.on_take_over(cut))

    def release(self, successor: int, from_ns: int) -> None:
        """Set the attempt that is ready to take the feed over; 0 cancels the handover."""
        self._set_role(self.role.on_release(self._successor(successor, from_ns), self._shared.monotonic_ns()))
        self.feed.on_activated()

    def set_standby(self, attempt: int, from_ns: int) -> None:
        """Set the attempt that is ready as a standby; 0 removes the standby."""
        self._set_role(self.role.on_standby(self._successor(attempt, from_ns)))
        self.feed.on_activated()

    def set_in_use(self, *, is_in_use: bool) -> None:
        """Set whether a subscriber or a trigger uses the feed."""
        if is_in_use != self.feed.has_live_readers:
            self.feed.has_live_readers = is_in_use
            self.on_subscribers_changed()

    def check_standby(self) -> None:
        """End the attempt if it may have missed a message that its standby has."""
        self._drop_standby_after_pause()
        self._set_role(self.role.on_change())

    def abandon(self, *, reads_on: bool = False) -> None:
        """Stop publishing, because another attempt has the feed. With ``reads_on``, first process what has arrived."""
        self.feed.is_overtaken = True
        self._set_role(self.role.on_overtaken(self._shared.wall_ns()) if reads_on else self.role.on_replaced())
        self.feed.on_activated()

    def _update_readers(self) -> None:
        """Check the local subscriptions too, because the manager reports them later, or may be away."""
        is_subscribed = bool(self._subscribed) or self._shared.sink.is_read(self.feed.output.topic)
        self._is_unread = not is_subscribed and not self.feed.has_live_readers
        self._update_urgency(self.role)

    def _update_urgency(self, role: AttemptRole) -> None:
        is_urgent = not (self._is_unread and role.is_idle)
        urgent = self._shared.urgent
        (urgent.add if is_urgent else urgent.discard)(self.feed.output.feed_name)
        if self._own_connections is not None:
            self._own_connections.set_urgent(self._ticker, is_urgent=is_urgent)

    def _connection_progress(self, known: ConnectionProgress) -> tuple[int, int, str]:
        ticker = self._ticker
        key = None if self._own_connections is None else self._own_connections.connection_key(ticker)
        if key is None or key not in known:
            connections = self.market.connections
            alive_ns = connections.alive_ns(ticker)
            if self._own_connections is not None and not self._kind.has_state:
                # A frame without a timestamp may have waited in the network, so pings must prove the quiet time too.
                alive_ns = max(0, min(alive_ns, self._own_connections.quiet_ns(ticker)))
            known[key] = alive_ns, connections.lag_ns(ticker), connections.fault(ticker)
        return known[key]

    def _is_silent_for_subscriber(self) -> bool:
        """Return whether a subscriber would take a silent connection for a quiet market."""
        if self._own_connections is None or self._kind.has_state:
            return False
        is_read = self._shared.sink.is_read(self.feed.output.heartbeat_topic)
        return is_read and self._own_connections.is_silent(self._ticker)

    def _report_progress(self) -> None:
        output = self.feed.output
        progress = output.emitted, output.newest_ns, self.feed.logged
        if progress != self._reported:
            self._reported = progress
            self._progress(*progress)

    def _drop_standby_after_pause(self) -> None:
        """Stop relying on the standby if the feed is stale just after this process was paused.

        The standby's process may have been paused as well.
        """
        if self.role.standby is None or not self.feed.is_stale:
            return
        if self._shared.pauses.recent(self._shared.monotonic_ns()):
            self._set_role(self.role.on_standby(None))

    def _successor(self, attempt: int, from_ns: int) -> Successor | None:
        return Successor(attempt, from_ns, self._shared.wall_ns()) if attempt else None

    def _set_role(self, role: AttemptRole) -> bool:
        """Switch to a role; return whether it differs from the current one."""
        self._update_urgency(role)
        if role is self.role:
            return False
        self.role = role
        if isinstance(role, Ended) and role.cut is not None:
            self._result.set_result(JobResult(True, self.feed.output.emitted, cut=role.cut))
        elif isinstance(role, Ended) and role.failure:
            self._result.set_result(JobResult(False, 0, ErrorCode.UNAVAILABLE, role.failure))
        return True

    def _market_end_reason(self) -> str:
        """Return why the market has ended, if the feed has stopped working."""
        if self.feed.phase not in (FeedPhase.CONNECTING, FeedPhase.DOWN, FeedPhase.MUTE):
            return ""
        return self.feed.market.end(0, self._shared.wall_ns())

    def _snapshot_wait_notice(self) -> str:
        """Return a notice of how long the host's queued snapshots will take; empty if the wait is short."""
        market = self.market
        if not isinstance(market.ordering, BookSync) or self.feed.fault:
            return ""
        need = Need.FEED if isinstance(self.role, Active) else Need.SPARE
        wait_ns = market.ordering.turns.wait_ns(need, market.weight_per_minute(need), self._shared.monotonic_ns())
        return snapshot_wait_notice(wait_ns // SECOND_NS) if wait_ns >= _LONG_WAIT_NS else ""

    async def _check_listing(self) -> None:
        """Refresh a silent feed's listing from the exchange's market list."""
        try:
            self.feed.market.listing = await self.market.find(self._ticker)
        except RelayError as error:
            # Some exchanges drop a delisted market from their list. Its last state must not stay valid for ever.
            if error.code == ErrorCode.UNKNOWN_SYMBOL and not isinstance(self.feed, TradeFeed):
                self.feed.market.listing = replace(self._listing, status=ListingStatus.DELISTED)

    async def _check_contract_size(self) -> None:
        """End the attempt if the size has changed, because its messages' units and quote amounts use the old one."""
        with suppress(RelayError):
            if (await self.market.find(self._ticker)).unit != self._listing.unit:
                self._refuse(Refused(self._ticker, ErrorCode.UNAVAILABLE, "the contract's size has changed"))

    def _refuse(self, refusal: Refused) -> None:
        if not self._refused.done():
            self._refused.set_result(refusal)
