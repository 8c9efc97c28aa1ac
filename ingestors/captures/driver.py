"""The offline driver: runs recorded events through the engines of the live feeds (decision 0086).

It has one class for each kind of engine, and an instance serves one ticker. Its callers, ``raw_format`` and
``plain_format``, turn lines into events and say where messages may be missing. Times are recorded times of receipt.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any

from ingestors.exchanges.capture import captured_tick
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.quotes import BookQuotes
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.messages.order import is_dated
from ingestors.feeds.engine.messages.polled import PolledFields
from ingestors.feeds.engine.messages.silence import NO_SILENCE, RecordedSilence
from ingestors.feeds.engine.ordering import Sequencer
from ingestors.feeds.engine.trade_runs import TradeRun
from ingestors.feeds.engine.values import BookChange, Trades
from relay.files.captures import CaptureSink
from relay.files.raw.extract import StoredBook
from relay.model.books.journal import BookJournal
from relay.model.contracts import AmountUnit
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["OfflineBook", "OfflineMessages", "OfflineTrades", "SeenTrades"]

_SEEN_TRADES_MAX = 1_000_000

_Count = Callable[[str], None]
"""Counts an occurrence under a name, for the import's report."""


def _ignore_count(_name: str) -> None:
    pass


class SeenTrades:
    """Remembers recent non-consecutive trade ids to drop duplicates, which the importer cannot detect by such ids."""

    def __init__(self) -> None:
        self._ids: OrderedDict[tuple[str, str], None] = OrderedDict()

    def add(self, ticker: str, native_id: str) -> bool:
        """Remember an id, and return whether it is new."""
        if (ticker, native_id) in self._ids:
            return False
        self._ids[ticker, native_id] = None
        if len(self._ids) > _SEEN_TRADES_MAX:
            self._ids.popitem(last=False)
        return True


class OfflineTrades:
    """Passes trades to the sink. If they lack consecutive ids, it reports each unbroken subscription as complete.

    Args:
        within: only trades in this range are passed on; None for all.
        may_overlap: connections may overlap, so a duplicate trade is normal, and still extends its own connection's
            complete range.
    """

    def __init__(
        self,
        ticker: str,
        sink: CaptureSink,
        seen: SeenTrades,
        *,
        within: Range | None = None,
        may_overlap: bool = False,
    ) -> None:
        self._ticker = ticker
        self._sink = sink
        self._seen = seen
        self._within = within
        self._may_overlap = may_overlap
        self._run = TradeRun()

    def on_trades(self, event: Trades, unit: AmountUnit | None, *, has_ids: bool = True) -> None:
        """Pass a message's trades to the sink. ``has_ids`` is false for an old format that has no trade ids."""
        if event.is_snapshot:
            # A snapshot means a new subscription, so trades before it may be missing.
            self.interrupt()
        for trade in event.trades:
            has_id = has_ids and not trade.native_id
            if self._is_in_range(trade.time_ns):
                if not trade.native_id or self._seen.add(self._ticker, trade.native_id):
                    self._sink.on_tick(self._ticker, captured_tick(trade, unit, has_id=has_id))
                elif not self._may_overlap:
                    self._sink.on_count(self._ticker, "repeated trades, skipped")
                    continue
            if not has_id and not event.is_snapshot:
                self._run.add(trade.time_ns)

    def break_run(self, reason: str) -> None:
        """End the unbroken run of trades because some may be missing, and add the reason to the import's report."""
        if self._run.has_begun:
            self._sink.on_count(self._ticker, f"{TICK.name} {reason}")
        self.interrupt()

    def interrupt(self) -> None:
        """End the unbroken run of trades, as when the subscription ends, and report its time range as complete."""
        if run := self._run.end():
            for proved in [run] if self._within is None else intersect(self._within, [run]):
                self._sink.on_proved(self._ticker, TICK.name, proved)

    def _is_in_range(self, time_ns: int) -> bool:
        return self._within is None or self._within.start_ns <= time_ns < self._within.end_ns


class OfflineBook:
    """Maintains the book of one connection. Its rows go to the journal.

    Args:
        decimals: the least numbers of decimals of prices and amounts.
        is_fetched: snapshots are REST answers.
        is_trading: false for a halted market, whose book may be crossed.
        has_deadlines: apply the engine's timeouts, which can invalidate the book. Set it only for a live feed's own
            capture, where a new snapshot follows each timeout. In another program's capture none would follow, and the
            remaining updates would be lost.
        count: counts snapshots, checksums and the engine's other events.
        count_loss: called with the reason whenever a message makes the book invalid.
    """

    def __init__(
        self,
        journal: BookJournal,
        decimals: tuple[int, int],
        now_ns: int,
        *,
        is_fetched: bool,
        is_trading: bool = True,
        has_deadlines: bool = False,
        count: _Count = _ignore_count,
        count_loss: _Count = _ignore_count,
    ) -> None:
        self.journal = journal
        self._engine = BookEngine(
            journal, decimals, is_fetched=is_fetched, is_recorded=True, count=lambda name: count(f"book {name}")
        )
        self._engine.on_connected(now_ns)
        self._is_trading = is_trading
        self._has_deadlines = has_deadlines
        self._count = count
        self._count_loss = count_loss
        self._restored: StoredBook | None = None
        self._quotes: BookQuotes | None = None
        self._on_quote: Callable[[Quote], None] = lambda _: None
        self._on_quote_unknown: Callable[[], None] = lambda: None

    @property
    def is_valid(self) -> bool:
        """Whether the book has been built from a snapshot and has not been invalidated since."""
        return self.journal.levels is not None

    def derive_quotes(self, ticker: str, on_quote: Callable[[Quote], None], on_unknown: Callable[[], None]) -> None:
        """Report each change of the best levels, for an exchange that has no channel for quotes."""
        self._quotes = BookQuotes(ticker, self.journal)
        self._on_quote = on_quote
        self._on_quote_unknown = on_unknown

    def restore(self, book: StoredBook) -> None:
        """Continue from a stored book, unless a snapshot of the exchange has already made the book valid."""
        if self.is_valid:
            return
        self._engine.restore(book.levels, book.time_ns, book.received_ns, book.sequence, book.bounds, depth=book.depth)
        self._restored = book

    def on_change(self, change: BookChange, gap_reason: str = "") -> None:
        """Apply a message of the stream. ``gap_reason`` says why updates may be missing before it, if so."""
        if self._is_in_restored_book(change):
            return
        was_valid = self.is_valid
        if self._has_deadlines and self._engine.has_deadline:
            self._engine.on_timer(change.received_ns, is_trading=self._is_trading)
        if gap_reason:
            self.interrupt(gap_reason, change.received_ns)
        self._engine.on_change(change)
        self._report_change_outcome(change, was_valid=was_valid)

    def on_fetched(self, snapshot: BookChange) -> None:
        """Apply a snapshot that was fetched by REST."""
        was_valid = self.is_valid
        self._engine.on_fetched(snapshot)
        self._report_change_outcome(snapshot, was_valid=was_valid)

    def interrupt(self, reason: str, now_ns: int) -> None:
        """Make the book invalid until the next snapshot."""
        self._engine.fail(reason, now_ns)
        self._report_quote()

    def flush(self, now_ns: int) -> None:
        """Store a snapshot that still waits for its first delta, since it is valid even if no delta follows."""
        self._engine.on_timer(now_ns + SECOND_NS, is_trading=False)
        if self.is_valid and not self.journal.is_dated:
            self.journal.advance(self.journal.received_ns)

    def _is_in_restored_book(self, change: BookChange) -> bool:
        """Return whether the restored book already includes an update, as it may if one socket read had several."""
        book = self._restored
        if book is None or change.received_ns != book.received_ns:
            return False
        if book.sequence is None:
            return change.time_ns <= book.time_ns
        return (change.sequence or 0) <= book.sequence

    def _report_change_outcome(self, change: BookChange, *, was_valid: bool) -> None:
        if self.journal.levels is None:
            if was_valid:
                self._count_loss(f"book lost: {self.journal.reason}")
        elif change.verify is not None:
            self._count("checksums that agree")
        self._report_quote()

    def _report_quote(self) -> None:
        if self._quotes is None:
            return
        if self._quotes.has_gap:
            self._on_quote_unknown()
        quote = self._quotes.take()
        if quote is None:
            if not self._quotes.is_known:
                self._on_quote_unknown()
        elif self.journal.is_dated:
            self._on_quote(quote)


class OfflineMessages:
    """Orders and numbers quotes, derivative tickers or liquidations.

    Args:
        store: gets each numbered message, serialized.
        count: called with the reason whenever an unbroken run of messages ends.

    Attributes:
        polled: the fields from REST that are added to each message.
    """

    def __init__(
        self,
        kind: str,
        make_sequencer: Callable[[], Sequencer],
        store: Callable[[bytes], None],
        *,
        count: _Count = _ignore_count,
    ) -> None:
        self._kind = KINDS[kind]
        self._store = store
        self._count = count
        self.polled = PolledFields()
        self.restart(make_sequencer)

    def restart(self, make_sequencer: Callable[[], Sequencer]) -> None:
        """Start a new engine, for a connection that may overlap earlier ones in time."""
        self._engine = MessageEngine(make_sequencer, quiet_ns=0)
        if self._kind.has_state:
            self._engine.treat_messages_as_states()
        self._is_in_run = False

    def on_messages(self, messages: Sequence[Any], now_ns: int, silence: RecordedSilence = NO_SILENCE) -> None:
        """Order and store the messages of one frame. ``silence`` is the connection's most recent long silence."""
        engine = self._engine
        # After a silence, messages without an exchange time may have arrived late. Imports do not write the tables for
        # late rows (such as market.late_quotes), so break the run before each message instead: it is stored, but proves
        # no time complete.
        if silence.may_be_late(now_ns) and not all(map(is_dated, messages)):
            self.break_run("messages without an exchange time after a silence, stored with gaps")
        self.polled.add_to(messages, now_ns)
        gaps_before = engine.gap_count
        _, fault = engine.on_messages(messages, now_ns, are_new=True)
        if fault:
            self.break_run("messages out of sequence, stored as gaps")
        elif self._is_in_run and engine.gap_count > gaps_before:
            self._count(f"{self._kind.name} messages with a contradicted timestamp, stored as gaps")
        self._store_rows()

    def on_witnessed(self, now_ns: int, *, is_doubted: bool) -> None:
        """Apply the live feed's recorded check of whether a quiet channel was still working."""
        self._engine.on_witnessed(now_ns, is_doubted=is_doubted)

    def break_run(self, reason: str) -> None:
        """End the unbroken run of messages because some may be missing, and add the reason to the import's report."""
        self._engine.break_run()
        if self._is_in_run:
            self._count(f"{self._kind.name} {reason}")
        self._is_in_run = False

    def interrupt(self) -> None:
        """End the unbroken run of messages because the subscription has ended."""
        self._engine.on_interrupted()
        self._is_in_run = False

    def _store_rows(self) -> None:
        # Late states stay in the capture alone. Their gaps are in the import's report.
        self._engine.numbering.take_late_states()
        for row in self._engine.take_rows():
            self._is_in_run = True
            self._store(row.SerializeToString())
