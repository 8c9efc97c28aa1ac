"""What the feeds of all data kinds share, and what the live service asks of them."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import structlog

from ingestors.engine.feeds.commands import FeedPhase
from ingestors.engine.feeds.market_end import end_of
from ingestors.engine.feeds.proof import ConnectionProof
from ingestors.engine.feeds.records import FeedRecords
from ingestors.engine.feeds.values import (
    BadTrade,
    Refused,
    SocketEvent,
)
from ingestors.engine.feeds.witness import Best
from ingestors.engine.slots.log_watermark import NOT_LOGGED, Logged
from ingestors.engine.values import Listing, ListingStatus
from ingestors.live.forwarder import LogForwarder
from ingestors.live.lanes import Lane, Terms
from ingestors.live.spill import LogEntry
from relay.eventlog import partition_of
from relay.observability import Counters
from relay.protocol.contracts import is_contract
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.kinds.registry import GAP, KINDS, TICK
from relay.protocol.scaled import INT64_MAX
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name, heartbeat_topic, market_topic
from relay.protocol.v1.work_pb2 import FeedCut
from relay.transport.sinks import TickSink

__all__ = ["LISTING_CHECK_NS", "Feed", "FeedDependencies", "for_ever"]

LISTING_CHECK_NS = 60_000_000_000
"""After this long without a trade, the market list is asked whether the market is halted."""
_LOG = structlog.get_logger(__name__)
_NO_PROOF = ConnectionProof(0)


def for_ever() -> int:
    """Return the end of a lease that never ends."""
    return INT64_MAX


@dataclass(frozen=True, slots=True)
class FeedDependencies:
    """What all feeds of a process share.

    Attributes:
        sink: fast path.
        topic_prefix: of the event log's topics.
        lagging_after_ns: a feed that is further behind reports it in its heartbeats.
        is_batched: the log gets tick batches instead of one record for each tick.
    """

    sink: TickSink
    stamper: Stamper
    forwarder: LogForwarder
    topic_prefix: str
    wall_ns: Callable[[], int]
    monotonic_ns: Callable[[], int]
    counters: Counters
    lagging_after_ns: int = 5_000_000_000
    is_batched: bool = False


class Feed(ABC):
    """One attempt at a feed. Every method runs on the event loop and returns at once.

    A feed with a lane leaves it before each call of its engine, and enters it again afterwards.

    Args:
        lease_end_ns: returns when the attempt's lease ends by the monotonic clock, for a feed that must end with it.

    Attributes:
        proof: of the connection that carries its state, if it has a state.
        rests_while: :meth:`on_timer` is skipped while ``proof.doubt`` equals this; None to always call it.
        on_stirred: called when its timer may be due, or it may hold messages for the log outside its lane.
        is_shadow: it publishes and logs nothing, from :meth:`hold` to :meth:`take_over`, and after :meth:`cut`.
        refused: set when the exchange refuses the ticker for good.
        fault: why the ticker cannot be subscribed, for heartbeats and the status page.
        witnessed_ns: the wall time until which its channel is known not to have been mute.
        emitted, newest_ns: how many messages were published, and the newest one's exchange time.
    """

    def __init__(
        self,
        listing: Listing,
        records: FeedRecords,
        shared: FeedDependencies,
        *,
        lane: Lane | None = None,
        lease_end_ns: Callable[[], int] = for_ever,
    ) -> None:
        self.lane = lane
        self._open_lane: Lane | None = None
        self._lease_end_ns = lease_end_ns
        self._topic = market_topic(records.ticker, records.kind).encode()
        self.proof = _NO_PROOF
        self.rests_while: str | None = None
        self.on_stirred: Callable[[], None] = lambda: None
        self._listing = listing
        self._status = listing.status
        self._records = records
        self._shared = shared
        self._key = records.ticker.encode()
        self._log_topic = shared.topic_prefix + KINDS[records.kind].log_topic
        self._heartbeat_topic = heartbeat_topic(feed_name(records.ticker, records.kind)).encode()
        self._gap_topic = market_topic(records.ticker, GAP.name).encode()
        self._current_ns = shared.monotonic_ns()
        self._is_lagging = False
        self.refused: asyncio.Future[Refused] = asyncio.get_running_loop().create_future()
        self._started_ns = shared.wall_ns()
        self._exchange_ns = 0
        self.fault = ""
        self.is_shadow = False
        self.is_connection_in_doubt = False
        """For a kind without a state. It is known only while a handover or a standby depends on it."""
        self.witnessed_ns = INT64_MAX
        self.age_ms = self.emitted = self.newest_ns = 0

    @property
    def logged(self) -> Logged:
        """Where the next attempt resumes, if the kind can be fetched afterwards."""
        return NOT_LOGGED

    def log_order(self) -> tuple[bool, str, int]:
        """Return a sort key by which the records of a log partition follow each other, and so share a request.

        Trades come first, because bars and triggers wait for them.
        """
        partitions = self._shared.forwarder.partitions.get(self._log_topic, 1)
        return self._records.kind != TICK.name, self._log_topic, partition_of(self._key, partitions)

    def is_awaited(self) -> bool:
        """Return whether anybody waits for its next heartbeat."""
        return self._shared.sink.is_read(self._heartbeat_topic)

    @abstractmethod
    def on_event(self, event: SocketEvent) -> None:
        """Take what the ticker's socket delivered."""

    @abstractmethod
    def heartbeat(self) -> None:
        """Publish and log a heartbeat."""

    @abstractmethod
    def stop(self) -> None:
        """End with a heartbeat that says DOWN."""

    @abstractmethod
    def status(self) -> dict[str, Any]:
        """Return the feed's entry of the status page."""

    @property
    @abstractmethod
    def holds_from(self) -> int | None:
        """The exchange time that a ready shadow's predecessor must reach, or 0 for any; None if it is not ready."""

    @property
    @abstractmethod
    def interruptions(self) -> int:
        """A count that changes whenever the feed may have missed a message. A trade feed counts only as a shadow."""

    @property
    def is_in_doubt(self) -> bool:
        """Whether its connection is known to be silent or late."""
        return self.is_connection_in_doubt

    @property
    def is_interrupted(self) -> bool:
        """Whether the feed is connecting, so that a handover gains nothing by waiting for it."""
        return bool(self.status()["state"] == FeedPhase.CONNECTING.value)

    @property
    def best(self) -> Best | None:
        """The best levels that the channel of a book or of quotes has sent; None if they are not known."""
        return None

    @property
    def is_waiting(self) -> bool:
        """Whether a subscription to quotes has sent nothing yet."""
        return False

    def heard(self, before: int | None) -> int | None:
        """Return a number that changes with each message of the channel; None if no message can be expected.

        Args:
            before: the last result. The lane is only asked if the engine has nothing newer.
        """
        if self._open_lane is not None and self._heard() == before and self._drain(self._open_lane):
            self.on_stirred()
        return self._heard()

    def on_witnessed(self, wall_ns: int, *, is_recent: bool, lead_ns: int) -> None:  # noqa: B027
        """Take until when the channel is known not to have been mute, and how far the clock may be ahead."""

    def on_mute(self) -> None:  # noqa: B027
        """The channel has left out a change. A ``Stalled`` event follows."""

    @abstractmethod
    def has_reached(self, from_ns: int) -> bool:
        """Return whether a successor with this :attr:`holds_from` could go on from here."""

    @abstractmethod
    def take_over(self, cut: FeedCut) -> None:
        """Publish and log what follows another attempt's cut, and go on as an ordinary feed."""

    def can_repeat(self, mark: FeedCut) -> bool:  # noqa: ARG002
        """Return whether a shadow can go on from a mark without doubling what another attempt has stored after it."""
        return True

    def place(self) -> FeedCut | None:
        """Flush to the log and return the feed's position; None if no shadow could continue its run from there."""
        self._leave_lane()
        self.flush()
        place = self._position(is_proved=True)
        self._enter_lane()
        return place if place.is_whole and place.HasField("number") else None

    def hold(self) -> None:
        """Begin as a shadow, which keeps its recent messages."""
        self.is_shadow = True

    def cut(self, *, is_proved: bool) -> FeedCut | None:
        """End without a gap or a last heartbeat, and return where; None if the lease has ended.

        Args:
            is_proved: its connection has delivered everything up to a time when the successor was subscribed.
        """
        if not self._is_leased():
            return None
        self._leave_lane()
        self.flush()
        self.is_shadow = True
        return self._position(is_proved=is_proved)

    @property
    def is_logged(self) -> bool:
        """Whether the log is known to have all that it has published."""
        return False

    def start(self) -> None:  # noqa: B027
        """Begin, before the first heartbeat."""

    def on_timer(self, now_ns: int) -> None:  # noqa: B027
        """Do what is due."""

    def flush(self) -> bool:
        """Append the published messages that wait for the log; return whether there were any."""
        return False

    @property
    def holds_back(self) -> bool:
        """Whether :meth:`flush` has left messages for a later call."""
        return False

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:  # noqa: B027
        """One of the feed's depth or snapshot topics has gained its first subscriber, or lost its last."""

    def on_readers(self) -> None:
        """The subscribers of its topic may have changed."""
        if self._open_lane is not None:
            self._leave_lane()
            self._enter_lane()

    def on_acknowledged(self, entry: LogEntry) -> None:  # noqa: B027
        """The log has a record of this feed."""

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        """Take how far the ticker's connection has been processed (0 without one), and how far behind it is."""
        now_ns = self._shared.monotonic_ns()
        if wall_ns:
            self._current_ns = now_ns - lag_ns
        self.age_ms = (now_ns - self._current_ns) // 1_000_000
        # It ends at half of the threshold, so that a feed near the threshold does not flap.
        is_lagging = lag_ns > self._shared.lagging_after_ns // (2 if self._is_lagging else 1)
        if is_lagging != self._is_lagging and (wall_ns or is_lagging):
            self._is_lagging = is_lagging
            self._shared.counters.add("live.lagging", int(is_lagging))
            _LOG.warning(
                "feed_lagging" if is_lagging else "feed_caught_up", ticker=self._records.ticker, age_ms=self.age_ms
            )

    def on_listing(self, listing: Listing) -> None:
        """Take what the exchange's market list says now."""
        self._listing = listing
        self._status = listing.status

    def _heard(self) -> int | None:
        return None

    def _wake(self) -> None:
        self.rests_while = None
        self.on_stirred()

    def _is_leased(self) -> bool:
        return self._shared.monotonic_ns() < self._lease_end_ns()

    def _enter_lane(self) -> None:
        """Let the accelerator take the next messages, if the engine's state allows it."""
        if self.lane is not None and self._open_lane is None and not self.is_shadow and self._open(self.lane):
            self._open_lane = self.lane

    def _leave_lane(self) -> None:
        """Bring the engine up to date, and put it in charge of the next message."""
        if (lane := self._open_lane) is not None:
            if self._drain(lane):
                self.on_stirred()
            lane.native.close(lane.symbol)
            self._open_lane = None

    @abstractmethod
    def _open(self, lane: Lane) -> bool:
        """Open the lane where the engine stands; return whether it is open."""

    @abstractmethod
    def _drain(self, lane: Lane) -> bool:
        """Account for what the lane has taken since the last call; return whether there was any."""

    @abstractmethod
    def _position(self, *, is_proved: bool) -> FeedCut:
        """Return the result of :meth:`cut`."""

    def _terms(self, *, is_withheld: bool = False) -> Terms:
        is_read = self._shared.sink.is_read(self._topic)
        return Terms(is_read, self.proof.connection, self._lease_end_ns(), is_withheld)

    def _next_stamp(self) -> int:
        return self._shared.stamper.sequence(self._topic) + 1

    def _ended(self, exchange_ns: int) -> str:
        """Return why the market no longer exists, or an empty text."""
        self._exchange_ns = exchange_ns or self._exchange_ns
        now_ns = self._shared.wall_ns()
        return end_of(self._listing, started_ns=self._started_ns, now_ns=now_ns, exchange_ns=self._exchange_ns)

    def _amount_unit(self) -> str:
        """Return the unit as messages name it; empty for a spot market."""
        return str(self._listing.unit.named(self._records.ticker)) if is_contract(self._records.ticker) else ""

    def _market_status(self) -> ListingStatus:
        """Return the market's status. The market list may be an hour old, so recent trades overrule it."""
        is_trading = self._shared.wall_ns() - self.newest_ns < LISTING_CHECK_NS
        return ListingStatus.ACTIVE if is_trading else self._status

    def _reason(self, state: FeedPhase) -> str:
        return self.fault if state in (FeedPhase.CONNECTING, FeedPhase.MUTE) else ""

    def _status_of(self, state: FeedPhase, open_gaps: int = 0) -> dict[str, Any]:
        is_halted = state is FeedPhase.UP and self._market_status() is not ListingStatus.ACTIVE
        return {
            "state": "HALTED" if is_halted else state.value,
            "data_age_ms": self.age_ms,
            "lagging": self._is_lagging,
            "open_gaps": open_gaps,
            "reason": self._reason(state),
            **({"is_shadow": True} if self.is_shadow else {}),
        }

    def _heartbeat_of(
        self, state: FeedPhase, *, last_number: int | None, reached_ns: int, quiet_until_ns: int, gap_count: int
    ) -> bytes:
        """Publish a heartbeat, and return it with its stamp."""
        body = self._records.heartbeat(
            state,
            reached_ns=reached_ns,
            last_number=last_number,
            last_ns=self.newest_ns,
            quiet_until_ns=quiet_until_ns,
            gap_count=gap_count,
            gap_sequence=self._shared.stamper.sequence(self._gap_topic) if self._records.kind == TICK.name else 0,
            market_status=self._market_status(),
            reason=self._reason(state),
            lag_ms=max(1, self.age_ms) if self._is_lagging else 0,
            now_ns=self._shared.wall_ns(),
            is_witnessed=self.witnessed_ns != INT64_MAX,
        )
        return self._publish(self._heartbeat_topic, body)

    def _on_fault(self, event: Refused | BadTrade) -> None:
        if isinstance(event, BadTrade):
            self._shared.counters.add("live.trades.bad")
            _LOG.warning("trade_refused", ticker=self._records.ticker, reason=event.text)
        elif not self.refused.done():
            self.refused.set_result(event)

    def _publish(self, topic: bytes, body: bytes) -> bytes:
        if self.is_shadow:
            return body
        stamped = self._shared.stamper.stamp(topic, body, now_ns=self._shared.wall_ns())
        self._shared.sink.publish(topic, stamped)
        return stamped

    def _log(self, body: bytes, first: int = 0, last: int = -1, *, is_kept: bool = False) -> bool:
        entry = LogEntry(self._log_topic, self._key, VERSION_FRAME + body, first, last)
        return self.is_shadow or self._shared.forwarder.append(entry, is_kept=is_kept)
