"""Hands messages that arrive in order to the accelerator, which takes a whole socket read at once (decision 0070)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple

import structlog

from ingestors.engine.values import Listing
from ingestors.exchanges.message_layout import MessageLayout
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.connections.read_batches import TimedRead
from relay.observability import Counters
from relay.transport.sinks import TickSink

if TYPE_CHECKING:
    from relay_accel import Batch
    from relay_accel._ticks import IngestLanes

__all__ = ["ANY_CONNECTION", "BatchProgress", "ExchangeLanes", "Lane", "LaneTerms", "SocketRead"]

_LOG = structlog.get_logger(__name__)
ANY_CONNECTION = 2**64 - 1
"""A wildcard connection number: every lane accepts a read that has it."""


class LaneTerms(NamedTuple):
    """The conditions under which a lane takes messages.

    Attributes:
        is_read: the feed's topic has a subscriber.
        connection: the only connection whose messages the lane accepts; 0 for any.
        lease_end_ns: when the attempt's lease ends, by the monotonic clock.
        is_suppressed: the feed is stale, so its messages are not published.
        is_steady: only the sink waits for its records, so they are flushed without updating the feed's engine.
    """

    is_read: bool
    connection: int
    lease_end_ns: int
    is_suppressed: bool
    is_steady: bool


class SocketRead(NamedTuple):
    """The times and the connection that the messages of one socket read share.

    Attributes:
        received_ns, published_ns: by the wall clock.
        now_ns: by the monotonic clock.
        current_from_ns: see :meth:`~ingestors.feeds.engine.freshness.ConnectionFreshness.current_from_ns`.
        is_prompt: the messages were read on time.
        positions: see :func:`~ingestors.feeds.engine.connections.commands.positions_of`.
    """

    received_ns: int
    published_ns: int
    now_ns: int = 0
    connection: int = 0
    current_from_ns: int = 0
    is_prompt: bool = False
    positions: dict[str, int] | None = None


class BatchProgress(NamedTuple):
    """How far the lanes have come in a batch of reads.

    Attributes:
        taken: how many messages they have accepted.
        newest: the newest exchange time of those, or 0, and that message's time of receipt.
        received_ns, rest: the last read that they were offered, and its messages from the first declined one on.
    """

    taken: int
    newest: tuple[int, int]
    received_ns: int
    rest: list[bytes]


class Lane(NamedTuple):
    """One feed's lane. While it is open, it owns the feed's next number and its next stamp.

    Attributes:
        decimals: the minimum decimals of prices and of amounts.
        newest: the last drained trade id of each ticker, until the connections' watchdog collects it.
    """

    native: IngestLanes
    symbol: str
    decimals: tuple[int, int]
    newest: dict[str, int]


class ExchangeLanes:
    """The lanes of one exchange and kind.

    Attributes:
        newest: see :class:`Lane`.

    Raises:
        ImportError: the accelerator is not installed.
        ValueError: it has no such dialect.
    """

    def __init__(
        self,
        dialect: str | MessageLayout,
        symbol_of: Callable[[Listing], str],
        *,
        epoch: int,
        sink: TickSink,
        counters: Counters,
    ) -> None:
        from relay_accel._ticks import IngestLanes

        self._native = IngestLanes(dialect, epoch)
        self._symbol_of = symbol_of
        self._sink = sink
        self._counters = counters
        self.newest: dict[str, int] = {}

    def of(self, listing: Listing) -> Lane:
        """Return a market's lane, closed."""
        scale = Scale.of(listing)
        return Lane(self._native, self._symbol_of(listing), (scale.price_decimals, scale.amount_decimals), self.newest)

    def without_repeats(self, messages: list[bytes]) -> list[bytes]:
        """Drop each message that is older than the newest one in its market's open lane.

        The market's feed would discard it as a duplicate anyway.
        """
        return self._native.without_repeats(messages)

    def publish(self, messages: list[bytes], start: int, read: SocketRead) -> tuple[int, int]:
        """Publish messages up to the first that needs Python; return its index, and the newest exchange time or 0."""
        end, records, time_ns = self._native.take(messages, start, *read, not self._sink.knows_readers)
        if records:
            self._publish_records(records)
        return end, time_ns

    def publish_batch(self, reads: Iterator[TimedRead], shared: SocketRead) -> BatchProgress:
        """As :meth:`publish`, for successive reads that differ from ``shared`` only in their times of receipt."""
        take = self._native.take
        received_ns, published_ns, now_ns, connection, current_from_ns, is_prompt, positions = shared
        to_all = not self._sink.knows_readers
        taken = 0
        newest = 0, received_ns
        for messages, received_ns in reads:
            end, records, time_ns = take(
                messages,
                0,
                received_ns,
                published_ns,
                now_ns,
                connection,
                current_from_ns,
                is_prompt,
                positions,
                to_all,
            )
            if records:
                self._publish_records(records)
            taken += end
            if time_ns > newest[0]:
                newest = time_ns, received_ns
            if end < len(messages):
                return BatchProgress(taken, newest, received_ns, messages[end:])
        return BatchProgress(taken, newest, received_ns, [])

    def _publish_records(self, records: Batch) -> None:
        try:
            self._sink.publish_records(records)
        except Exception:  # noqa: BLE001 - the lanes keep these messages for the log
            self._counters.add("live.publish.dropped", len(records))
            _LOG.exception("live_publish_failed", messages=len(records))
