"""What the exchange has delivered is kept."""

from __future__ import annotations

from typing import NamedTuple

from relay.model.books.validity import STEP_NS
from relay.protocol.topics import feed_name, split_feed
from tests.simulation.scheduler import SECOND, START

_UNFLUSHED = 7 * SECOND
"""Trades without ids wait up to 5 s for those before them, and any row up to a second for its log record."""
_TIMELY_MAX = 6 * SECOND
"""A ping shows a delay of 3 s only when it has waited that long itself."""


class Delivery(NamedTuple):
    """One message that a writing attempt has read. ``number`` is a trade's serial, or a book's sequence."""

    feed: str
    number: int
    read_ns: int
    process: object


def sequence_of(quote):
    """A quote from REST has none, but the model's newest amount is its book's sequence."""
    return quote.sequence or max(quote.bid_amount, quote.ask_amount)


class DeliveryAudit:
    """Follows the messages from the sockets to the tables.

    Attributes:
        checked: how many were found there.
    """

    def __init__(self, world):
        self.checked = 0
        self._world = world
        self._deliveries = []
        self._delays = {}
        self._sequences = {}
        self._last_quotes = {}
        self._unconfirmed = {}

    def on_read(self, socket, ticker, content):
        """An ingestor has read a trade, a quote or a book's delta."""
        now = self._world.scheduler.now
        feed = feed_name(ticker, socket.kind)
        if socket.kind == "quote":
            self._delays.setdefault((feed, content[0]), now - content[1])
        ingestor = next((one for one in self._world.ingestors if one.process is socket.process), None)
        attempt = None if ingestor is None else ingestor.live.attempts.get(feed)
        if (
            attempt is not None
            and socket.kind == "book"
            and self._waits_after_loss(attempt, socket, ticker, content[0])
        ):
            return
        if attempt is None or not attempt.feed.output.is_open or not _can_store(attempt, socket, ticker, content):
            return
        number = content[2] if socket.kind == "tick" else content[0]
        if socket.kind == "quote":
            # A new connection begins with the present quote. The attempt drops that repeat, even if the log refused it.
            if self._last_quotes.get(feed) == (attempt, number):
                return
            self._last_quotes[feed] = attempt, number
        delivery = Delivery(feed, number, now, socket.process)
        self._deliveries.append(delivery)
        if socket.kind == "book":
            # By a clock that is behind, a delta lies in the future. It is stored only once the next one confirms that.
            is_future = content[1] > socket.process.host.time_ns() + STEP_NS
            self._unconfirmed[attempt] = delivery if is_future else None

    def violations(self, until_ns):
        """Yield what is wrong with the messages up to a time, and forget those."""
        due = [one for one in self._deliveries if one.read_ns < until_ns]
        del self._deliveries[: len(due)]
        stored = {feed: self._stored(feed) for feed in {one.feed for one in due}}
        unplaceable = _deltas_without_book(due, stored)
        for one in due:
            if one.number in stored[one.feed]:
                self.checked += 1
            elif (one.feed, one.number) in unplaceable or one in self._unconfirmed.values():
                continue
            elif not self._is_forced_out(one):
                yield f"kept: {one.feed} has dropped {one.number}, read at {(one.read_ns - START) / SECOND:.1f} s"
        for feed in sorted(stored):
            yield from self._unmarked(feed)
        self._delays.clear()

    def _waits_after_loss(self, attempt, socket, ticker, sequence):
        """The book still looks valid while the delta that shows a loss waits in a batch."""
        batch = attempt.market.connections._batches._reads.get(socket.number)
        last, broken_batch = self._sequences.get((socket, ticker), (None, None))
        if last != sequence - 1:
            broken_batch = batch
        self._sequences[socket, ticker] = sequence, broken_batch
        return batch is not None and batch is broken_batch

    def _stored(self, feed):
        rows = self._world.tables.rows[feed].values()
        _, kind = split_feed(feed)
        if kind == "quote":
            return set(map(sequence_of, [*rows, *self._world.tables.late[feed].values()]))
        return {row.amount if kind == "tick" else row.sequence for row in rows}

    def _unmarked(self, feed):
        """A late quote without a time is among the others only as the state with which a run begins."""
        rows = self._world.tables.rows[feed]
        for number, row in rows.items():
            delay = self._delays.get((feed, row.sequence), 0)
            if delay > _TIMELY_MAX and row.timestamp == row.received_at and number - 1 in rows:
                yield f"kept: {feed} has {row.sequence} without a mark, although it came {delay / SECOND:.1f} s late"

    def _is_forced_out(self, delivery):
        """Its process was killed before the log had it, or neither the log nor the disk could take it."""
        flushed_ns = delivery.read_ns + _UNFLUSHED
        for start, end in delivery.process.pauses:
            if delivery.read_ns <= start < flushed_ns:
                flushed_ns += end - start
        if delivery.process.is_dead and delivery.process.ran_ns < flushed_ns:
            return True
        return any(start <= flushed_ns and delivery.read_ns <= end for start, end in self._world.faults.without_room)


def _deltas_without_book(deliveries, stored):
    """A replacement connection's deltas wait for the old one, which may end without delivering those before them."""
    deltas = {(one.feed, one.number) for one in deliveries if one.feed.endswith("|book")}
    found = set()
    for feed, number in sorted(deltas):
        before = feed, number - 1
        if number - 1 not in stored[feed] and (before not in deltas or before in found):
            found.add((feed, number))
    return found


def _can_store(attempt, socket, ticker, content):
    """A delta means nothing without a book, and an ended subscription's last messages have no place in any run."""
    if not attempt.feed._is_leased():
        # The manager has never confirmed the attempt, or has replaced it. It ends in the loop's next iteration.
        return False
    if socket.kind == "book" and attempt.feed.is_interrupted:
        return False
    if socket.kind == "book" and content[0] <= (attempt.feed._journal.sequence or 0):
        # A snapshot from REST has overtaken the delta, and contains it.
        return False
    return socket.number in attempt.market.connections._plan.connection_numbers(ticker)
