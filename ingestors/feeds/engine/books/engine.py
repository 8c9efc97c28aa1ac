"""Keeps one book equal to the exchange's, or unavailable: sequence rules, checksums and resynchronization.

::

    syncing ──(a snapshot that the deltas join)──► valid ──(hole, checksum, unreadable, disconnect)──► syncing

The snapshot arrives on the stream after each subscription, or is fetched while the deltas are buffered. A valid book is
not published while its connection is stale (silent or late).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ingestors.feeds.engine.books.buffer import DeltaBuffer
from ingestors.feeds.engine.books.replacement import ReplacementMessages
from ingestors.feeds.engine.books.schedule import SNAPSHOT_NS, BookAction, SnapshotSchedule
from ingestors.feeds.engine.clock_steps import ForwardClockStepDetector
from ingestors.feeds.engine.freshness import MUTE_SILENCE_NS, ConnectionFreshness
from ingestors.feeds.engine.values import BookChange
from relay.model.books.journal import BookJournal, RunState
from relay.model.books.levels import UNBOUNDED, Bounds, PriceLevels, narrow_bounds_to_depth
from relay.model.books.validity import BEFORE_SNAPSHOT, CROSSED, GAP, MUTE, STEP_NS
from relay.model.exchanges import facts_of
from relay.model.grades import BOOK_GRADES
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import QUIET_MARGIN_NS, REPLACED_NS

__all__ = ["BookEngine"]

_SNAPSHOT_AGE_MAX_NS = 2 * SECOND_NS
"""How much older than its request a snapshot may be."""
_FIRST_DELTA_WAIT_NS = SECOND_NS
_COMPARED_LEVELS = 20
_UNREQUESTED_AGE_MAX_NS = 10 * SECOND_NS
"""The maximum age on arrival of a snapshot that the engine has not requested."""


class BookEngine:
    """State of one book. Its results go to the journal; times named ``now_ns`` are the wall clock.

    Args:
        decimals: the minimum decimals of prices and of amounts.
        is_fetched: snapshots come by REST.
        is_recorded: the input is a capture, whose snapshots arrive unrequested, so recent deltas are buffered.
        is_unchecked: the deltas are linked by the adapter and not by the exchange, so they reveal no loss.
        count: called with the name of a counter.
        on_gap: called with the exchange time in which updates are missing, although the connection works.

    Attributes:
        refresh_prices: the lowest best bid and the highest best ask that need no new snapshot.
        limit: the most levels that the last snapshot could have on a side.
    """

    def __init__(
        self,
        journal: BookJournal,
        decimals: tuple[int, int],
        *,
        is_fetched: bool = False,
        is_recorded: bool = False,
        is_unchecked: bool = False,
        count: Callable[[str], None] = lambda _: None,
        on_gap: Callable[[Range], None] = lambda _: None,
    ) -> None:
        self.journal = journal
        self._decimals = decimals
        self._is_fetched = is_fetched
        self._is_recorded = is_recorded
        self._is_unchecked = is_unchecked
        self.limit = 0
        self._count = count
        self._on_gap = on_gap
        self._buffer = DeltaBuffer()
        self._replacement = ReplacementMessages()
        self._schedule = SnapshotSchedule(is_fetched=is_fetched)
        self._fetched: BookChange | None = None
        self._connection = 0
        self._freshness: ConnectionFreshness | None = None
        self._may_be_mute = False
        self._ended = ""
        self._steps = ForwardClockStepDetector()
        journal.may_cross = False
        self._first_sequence: int | None = None
        self._connected_ns = 0
        self._rises_by_one = True
        self._snapshot_ns = 0
        """When the last snapshot was received."""
        self._takes_any_delta = False
        """The snapshot of a still book is current, but may have the time of a change before the subscription."""
        self.refresh_prices = 0, INT64_MAX

    @property
    def has_deadline(self) -> bool:
        """Whether :meth:`on_timer` may have something to do."""
        return self.journal.levels is None or self._schedule.wants_refresh or self.journal.crossed_ns > 0

    @property
    def is_fetching(self) -> bool:
        """Whether a snapshot request (:attr:`BookAction.FETCH`) is pending."""
        return self._schedule.is_fetching

    @property
    def exchange_ns(self) -> int:
        """The exchange's current time, estimated from the connection; 0 if unknown."""
        return 0 if self._freshness is None else self._freshness.exchange_ns

    @property
    def expected(self) -> RunState | None:
        """The state from which a lane may apply deltas; None if the engine must handle the next one."""
        if self.has_deadline or self._schedule.is_fetching or self._fetched is not None:
            return None
        if self._first_sequence is None and self.journal.sequence is not None:
            return None
        if self._freshness is None or self._freshness.connection != self._connection or self._replacement:
            return None
        return self.journal.run_state

    def advance(self, state: RunState, received_ns: int) -> None:
        """Update the journal after a lane has applied deltas, and check the best levels.

        One check is enough: only the last delta can have crossed the book or moved it beyond :attr:`refresh_prices`.
        """
        self.journal.follow(state, received_ns)
        if self.journal.levels is not None:
            self._check_best_levels(self.journal.levels, was_crossed=False)

    def on_connection_assigned(self, freshness: ConnectionFreshness, *, is_continued: bool = False) -> None:
        """Judge the book's freshness by this connection from now on."""
        if (
            self.journal.stale_reason
            and self.journal.levels is not None
            and freshness is not self._freshness
            and not is_continued
        ):
            self.fail(self.journal.stale_reason, self.journal.received_ns)
        self._may_be_mute = self._freshness is not None and self._freshness.has_mute_channel
        self._freshness = freshness
        self.journal.set_stale(freshness.stale_reason)

    def check(self, monotonic_ns: int, now_ns: int, ended: str = "") -> None:
        """Suppress or resume publishing, by whether the connection is stale. Call often, and before publishing.

        Args:
            ended: why the market no longer exists, if so.
        """
        if ended and not self._ended:
            self._forget_deltas()
            self.fail(ended, now_ns)
        self._ended = ended
        self._steps.take(monotonic_ns, now_ns)
        if self._freshness is not None:
            self.journal.set_stale(self._freshness.check(monotonic_ns))
            self.journal.set_clock_lead(self._freshness.lead_ns(monotonic_ns, now_ns))

    def record_unchanged_time(self, now_ns: int) -> None:
        """Store the time up to which the book is known to be unchanged, if the exchange's time is known."""
        if self._freshness is None or not (exchange_ns := self._freshness.exchange_ns):
            return
        age_ns = now_ns - self._steps.total_ns - self.journal.received_ns - QUIET_MARGIN_NS
        self.journal.quiet(exchange_ns - QUIET_MARGIN_NS, age_ns=age_ns - self._freshness.uncertainty_ns)

    def on_connected(self, now_ns: int) -> None:
        """Schedule the first snapshot, now that the ticker is subscribed."""
        self._connected_ns = now_ns
        self._schedule.on_connected(now_ns)

    def on_disconnected(self, reason: str, now_ns: int) -> None:
        """Invalidate the book, because messages are missed until :meth:`on_connected`."""
        self._schedule.on_disconnected()
        self._forget_deltas()
        if self.journal.levels is not None:
            self.fail(reason, now_ns)

    def fail(self, reason: str, now_ns: int) -> None:
        """Make the book unavailable, and resynchronize it."""
        was_valid = self.journal.levels is not None
        self.journal.invalidate(self._ended or reason, now_ns)
        self._on_invalid(now_ns, was_valid=was_valid)

    def on_change(self, change: BookChange) -> None:
        """Apply or buffer a snapshot or delta from the stream."""
        if self._ended:
            return
        if self._freshness is not None and self._freshness.stale_reason:
            self.journal.set_stale(self._freshness.stale_reason)
        if self._buffer_if_behind(change):
            return
        if change.is_snapshot:
            # While a connection is replaced, the book follows the newer one from its snapshot on.
            if change.connection >= self._connection or self.journal.levels is None:
                self._steps.reset()
                self._apply_snapshot(change)
            return
        journal = self.journal
        if journal.levels is not None and (self._is_fetched or change.connection == self._connection):
            self._on_delta(journal.levels, change)
            self._apply_replacement_deltas(change.received_ns)
        if self._is_fetched and (self._schedule.wants_refresh or journal.levels is None):
            self._buffer_delta(change)
        elif self._is_fetched and self._is_recorded:
            self._buffer_delta(change)
            self._buffer.drop_older(change.received_ns - _UNREQUESTED_AGE_MAX_NS)

    def begin_refresh(self) -> bool:
        """Start an optional snapshot fetch for a valid book; return False if that is not possible now."""
        if self.has_deadline or self._schedule.is_fetching or self._ended:
            return False
        self._schedule.wants_refresh = True
        self._schedule.begin_fetch()
        return True

    def on_fetched(self, snapshot: BookChange) -> None:
        """Accept a REST snapshot, which is applied once the stream has reached its sequence."""
        self._schedule.is_fetching = False
        if self._ended:
            return
        self._steps.reset()
        self._fetched = snapshot
        self._join_snapshot(snapshot)

    def restore(
        self, levels: PriceLevels, time_ns: int, received_ns: int, sequence: int | None, bounds: Bounds, *, depth: int
    ) -> None:
        """Continue from a stored book, to which the stream's next deltas apply."""
        self._forget_deltas()
        self._first_sequence = None
        self.journal.snapshot(levels, time_ns, received_ns, sequence, bounds, depth=depth)
        self._set_refresh_prices(levels)

    def on_fetch_failed(self, reason: str, now_ns: int) -> None:
        """Schedule a retry after a failed snapshot request. A valid book stays valid."""
        self._schedule.is_fetching = False
        self._reject_snapshot(reason, now_ns)

    def drop_stale_deltas(self, now_ns: int) -> None:
        """Drop stale buffered deltas while no snapshot request runs."""
        self._buffer.drop_older(now_ns - _SNAPSHOT_AGE_MAX_NS)

    def on_timer(self, now_ns: int, *, is_trading: bool = True) -> BookAction | None:
        """Check the deadlines, and return the snapshot request that is due. A halted market's book may be crossed."""
        if self._ended:
            return None
        self.journal.may_cross = not is_trading
        if self.journal.has_stayed_crossed(now_ns):
            self.fail(CROSSED, now_ns)
        is_valid = self.journal.levels is not None
        fetched = self._fetched
        if (
            not self._schedule.is_connected
            or self._schedule.is_fetching
            or (is_valid and not self._schedule.wants_refresh)
        ):
            return None
        if fetched is not None:
            # If no delta has followed the fetched snapshot for a while, apply the snapshot as current. If it may
            # predate the subscription, discard it instead, so that another is fetched.
            if not is_valid and abs(now_ns - fetched.received_ns) >= _FIRST_DELTA_WAIT_NS:
                self._fetched = None
                if not self._schedule.is_fetch_interrupted and not self._may_lack_changes(fetched):
                    # Attribute the snapshot to the current connection. Otherwise a gap before the first delta would be
                    # mistaken for a replacement connection that is ahead.
                    fetched.connection = 0 if self._freshness is None else self._freshness.connection
                    self._apply_snapshot(fetched)
                    self._takes_any_delta = self._is_unchecked and not self._is_recorded
            return None
        return self._schedule.take_action(now_ns, is_valid=is_valid)

    def _may_lack_changes(self, snapshot: BookChange) -> bool:
        """Return whether a snapshot may be from before the subscription, although no later delta would show that."""
        if not self._is_unchecked or self._is_recorded:
            return False
        return 0 <= snapshot.received_ns - self._connected_ns < _SNAPSHOT_AGE_MAX_NS

    def _on_invalid(self, now_ns: int, *, was_valid: bool) -> None:
        if was_valid:
            self._count("invalidated")
        self._replacement.clear()
        self._fetched = None
        self._schedule.on_invalid(now_ns, was_valid=was_valid)

    def _buffer_delta(self, change: BookChange) -> None:
        self._buffer.add(change)
        if self._fetched is not None and (change.sequence or 0) >= (self._fetched.sequence or 0):
            self._join_snapshot(self._fetched)

    def _on_delta(self, levels: PriceLevels, change: BookChange) -> None:
        journal = self.journal
        if (
            change.previous is not None
            and change.previous != journal.sequence
            and not self._accept_overlapping_delta(change)
        ):
            return
        self._takes_any_delta = False
        journal.advance(change.time_ns, change.received_ns)
        if fault := _apply_change(levels, change):
            self.fail(fault, change.received_ns)
            return
        self._connection = change.connection
        if self._first_sequence is None:
            self._first_sequence = change.sequence
        self._rises_by_one &= change.sequence == (change.previous or 0) + 1
        bounds = journal.bounds
        was_crossed = journal.crossed_ns > 0
        journal.delta(levels, change.time_ns, change.received_ns, change.sequence)
        if journal.levels is None:
            self._on_invalid(change.received_ns, was_valid=True)
            return
        if journal.bounds is not bounds:
            self._set_refresh_prices(levels)
        self._check_best_levels(levels, was_crossed=was_crossed)

    def _buffer_if_behind(self, change: BookChange) -> bool:
        """Buffer an update from a replacement connection that is behind the book. Return whether it was consumed."""
        journal = self.journal
        if journal.levels is None or change.connection <= self._connection or self._is_fetched:
            return False
        is_consumed, book = self._replacement.buffer_if_behind(change, journal)
        if book:
            self._apply_snapshot(book[0], book[1:])
        return is_consumed

    def _apply_replacement_deltas(self, received_ns: int) -> None:
        """Apply the buffered deltas of a connection that is ahead, or they would be lost when the old one closes."""
        journal = self.journal
        while journal.levels is not None and (change := self._replacement.pop_applicable_delta(journal.sequence or 0)):
            change.received_ns = received_ns
            self._on_delta(journal.levels, change)

    def _accept_overlapping_delta(self, change: BookChange) -> bool:
        """Return whether an out-of-sequence delta still applies. Missing updates invalidate the book."""
        journal = self.journal
        current = journal.sequence or 0
        previous = change.previous or 0
        sequence = change.sequence or 0
        if previous < current < sequence or (current < sequence and self._takes_any_delta):
            return True
        if sequence <= current:
            is_new = change.time_ns > journal.time_ns + SECOND_NS or sequence < (self._first_sequence or 0)
            if is_new and self._first_sequence is not None and change.connection >= self._connection:
                self._forget_deltas()
                self.fail(f"the exchange's sequence fell from {current} to {sequence}", change.received_ns)
            elif is_new and change.received_ns - journal.received_ns > SNAPSHOT_NS:
                self.fail(f"the stream stays behind the snapshot at {current}", change.received_ns)
        elif change.connection == self._connection or change.received_ns - journal.received_ns > REPLACED_NS:
            if change.connection == self._connection and journal.is_dated and journal.time_ns < change.time_ns:
                self._on_gap(Range(journal.time_ns, change.time_ns))
            self.fail(f"{GAP} {current} and {sequence}", change.received_ns)
        else:
            self._replacement.buffer_future_delta(change)
        return False

    def _join_snapshot(self, snapshot: BookChange) -> None:
        journal = self.journal
        number = snapshot.sequence or 0
        later = self._buffer.after(number)
        if journal.levels is not None:
            if number <= (journal.sequence or 0):
                self._replace_book_from_snapshot(snapshot, later)
        elif later and min(change.previous or 0 for change in later) > number:
            self._reject_snapshot("the exchange's snapshot is older than its stream", snapshot.received_ns)
        elif later:
            self._forget_deltas()
            snapshot.connection = later[0].connection
            self._apply_snapshot(snapshot)
            for change in later:
                self.on_change(change)

    def _replace_book_from_snapshot(self, snapshot: BookChange, later: list[BookChange]) -> None:
        """Bring a snapshot up to the book's sequence and replace the book with it, without a gap."""
        journal = self.journal
        levels = PriceLevels(*self._decimals)
        number = snapshot.sequence or 0
        fault = _apply_change(levels, snapshot)
        bounds = narrow_bounds_to_depth(levels, UNBOUNDED, snapshot.limit)
        decimals = levels.decimals
        for change in later:
            if (change.previous or 0) <= number < (change.sequence or 0) <= (journal.sequence or 0):
                fault = fault or _apply_change(levels, change)
                number = change.sequence or 0
        if fault or number != journal.sequence or levels.decimals[0] != decimals[0]:
            self._reject_snapshot(fault, snapshot.received_ns)
            return
        self._count("refreshed")
        self.limit = snapshot.limit
        self._forget_deltas()
        journal.snapshot(levels, journal.time_ns if journal.is_dated else 0, journal.received_ns, number, bounds)
        self._schedule.on_refreshed(snapshot.received_ns)
        self._set_refresh_prices(levels)

    def _reject_snapshot(self, reason: str, now_ns: int) -> None:
        self._count("snapshots.failed")
        self._fetched = None
        if self.journal.levels is None:
            self._schedule.on_failed()
            self.fail(reason, now_ns)
        else:
            self._schedule.on_refresh_failed(now_ns)

    def _apply_snapshot(self, snapshot: BookChange, deltas: Sequence[BookChange] = ()) -> None:
        levels = PriceLevels(*self._decimals)
        journal = self.journal
        fault = _apply_change(levels, snapshot)
        bounds = UNBOUNDED if fault else narrow_bounds_to_depth(levels, UNBOUNDED, snapshot.limit)
        if fault := fault or _apply_deltas(levels, snapshot, deltas):
            if journal.levels is None:
                self._schedule.on_failed()
            self.fail(fault, snapshot.received_ns)
            return
        levels.take_changes()
        sequence = deltas[-1].sequence if deltas else snapshot.sequence
        is_unchanged = journal.levels is not None and _are_equal(journal.levels, levels)
        has_other_sequence = journal.levels is not None and sequence != journal.sequence
        time_ns = snapshot.time_ns
        if time_ns and is_unchanged and journal.is_dated:
            # A quiet book's snapshot may have the time of its last change, which an earlier snapshot has passed.
            time_ns = max(time_ns, journal.time_ns)
        if self._has_missed_updates(snapshot, levels):
            journal.invalidate(MUTE, snapshot.received_ns)
        elif not deltas:
            self._mark_skipped_updates(snapshot, levels)
        elif has_other_sequence and (_is_graded(snapshot.ticker) or not is_unchanged):
            # Equal books do not prove that no update is lacking, because lost ones may have cancelled each other.
            journal.end_run_before(snapshot.time_ns, snapshot.received_ns)
        self._snapshot_ns = snapshot.received_ns
        self._may_be_mute = False
        self._takes_any_delta = False
        was_valid = journal.levels is not None
        self._connection = snapshot.connection or self._connection
        self._first_sequence = None
        self._count("snapshots")
        self.limit = snapshot.limit
        was_crossed = journal.crossed_ns > 0
        journal.snapshot(levels, time_ns, snapshot.received_ns, sequence, bounds, depth=snapshot.depth)
        if journal.levels is None:
            if not was_valid:
                self._schedule.on_failed()
            self._on_invalid(snapshot.received_ns, was_valid=was_valid)
            return
        if not was_valid:
            self._schedule.on_valid(snapshot.received_ns)
        self._set_refresh_prices(levels)
        self._check_best_levels(levels, was_crossed=was_crossed)

    def _mark_skipped_updates(self, snapshot: BookChange, levels: PriceLevels) -> None:
        """End the run if a snapshot is not the state that the book has reached, by its levels or its sequence."""
        journal = self.journal
        known = journal.levels
        has_deltas = self._first_sequence is not None or journal.received_ns != self._snapshot_ns
        is_graded = _is_graded(snapshot.ticker)
        if known is None or not (has_deltas or is_graded):
            return
        is_same_connection = snapshot.connection == self._connection
        has_same_sequence = snapshot.sequence is not None and snapshot.sequence == journal.sequence
        # Two connections may each count from the same number.
        if has_same_sequence and (is_same_connection or not _have_other_best(known, levels)):
            return
        step = (snapshot.sequence or 0) - (journal.sequence or 0)
        if _are_equal(known, levels):
            # Lost updates may have cancelled each other. Only ids that rise by one show that there were any.
            is_loss = step > 1 and self._first_sequence is not None and self._rises_by_one
            is_doubted = step > 1 or (step < 0 and (is_same_connection or is_graded))
        else:
            # A replaced connection has been waited for, so what it still lacks is lost.
            is_loss = not self._may_replace_one_update(snapshot) if is_same_connection else step > 0
            was_silent = snapshot.received_ns - journal.received_ns >= MUTE_SILENCE_NS
            is_doubted = is_same_connection or snapshot.sequence is not None or was_silent
        if is_loss:
            self._count("invalidated")
            journal.invalidate(BEFORE_SNAPSHOT, snapshot.received_ns)
        elif is_doubted:
            journal.end_run_before(snapshot.time_ns, snapshot.received_ns)

    def _may_replace_one_update(self, snapshot: BookChange) -> bool:
        """Return whether a snapshot may stand in place of the next delta. Only ids that rise by one can show that."""
        is_prompt = snapshot.received_ns - self.journal.received_ns <= STEP_NS
        if snapshot.sequence is None:
            return is_prompt
        step = snapshot.sequence - (self.journal.sequence or 0)
        return step == 1 or (step > 1 and is_prompt and not self._rises_by_one)

    def _has_missed_updates(self, snapshot: BookChange, levels: PriceLevels) -> bool:
        """Return whether a new connection's snapshot shows that the book was mute on one that had other mute channels.

        On a sound connection, such a difference is only an update that the new one has delivered first.
        """
        known = self.journal.levels
        if not self._may_be_mute or known is None or snapshot.connection <= self._connection:
            return False
        if snapshot.received_ns - self.journal.received_ns < MUTE_SILENCE_NS:
            return False
        return known.decimals != levels.decimals or known.encode(_COMPARED_LEVELS) != levels.encode(_COMPARED_LEVELS)

    def _set_refresh_prices(self, levels: PriceLevels) -> None:
        """Set the prices at which a new snapshot is due: halfway from the best levels to the snapshot's edges."""
        (bid, _, ask, _) = levels.best()
        (low, high) = self.journal.bounds
        self.refresh_prices = (
            0 if low is None else (bid + low) // 2,
            INT64_MAX if high is None else (ask + high + 1) // 2,
        )

    def _check_best_levels(self, levels: PriceLevels, *, was_crossed: bool) -> None:
        bid, _, ask, ask_amount = levels.best()
        if not ask_amount:
            ask = INT64_MAX
        if self.journal.crossed_ns and not was_crossed:
            self._count("crossed")
        if bid < self.refresh_prices[0] or ask > self.refresh_prices[1]:
            self._schedule.wants_refresh = self._is_fetched

    def _forget_deltas(self) -> None:
        self._buffer.clear()
        self._fetched = None


def _is_graded(ticker: str) -> bool:
    """Return whether a run of a market's book can be more than received. One of only whole books cannot."""
    return facts_of(ticker).books in BOOK_GRADES


def _have_other_best(one: PriceLevels, other: PriceLevels) -> bool:
    return one.decimals == other.decimals and one.best() != other.best()


def _are_equal(one: PriceLevels, other: PriceLevels) -> bool:
    return (one.decimals, one.encode(0)) == (other.decimals, other.encode(0))


def _apply_deltas(levels: PriceLevels, snapshot: BookChange, deltas: Sequence[BookChange]) -> str:
    """Apply the deltas that came after a snapshot; return what is wrong with them, or an empty text."""
    sequence = snapshot.sequence
    decimals = levels.decimals[0]
    for change in deltas:
        if change.previous not in (None, sequence):
            return f"{GAP} {sequence} and {change.sequence}"
        if fault := _apply_change(levels, change):
            return fault
        sequence = change.sequence
    # A truncated snapshot's bounds are scaled prices, so they are invalid once the decimals change.
    return "the prices' decimals have changed" if snapshot.limit and levels.decimals[0] != decimals else ""


def _apply_change(levels: PriceLevels, change: BookChange) -> str:
    """Apply a change; return what is wrong with it, or an empty text."""
    try:
        levels.apply_json(change.bids, change.asks, change.depth)
    except ValueError as error:
        return f"unreadable book message: {error}"
    if change.verify is not None and not change.verify(levels, change.checksum):
        return f"the book differs from the exchange's checksum {change.checksum}"
    return ""
