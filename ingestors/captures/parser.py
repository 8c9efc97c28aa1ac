"""Parses a capture of raw messages with the protocols and engines of the live feeds."""

from __future__ import annotations

import base64
import json
from collections import OrderedDict
from collections.abc import Mapping
from functools import partial
from typing import Any

import msgspec

from ingestors.captures.overlaps import BookMerger, MessageMerger
from ingestors.captures.recorded_side import RecordedSide
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.capture import captured_tick
from ingestors.exchanges.definition import BookSync, ConsecutiveIds, LocalNumbers
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.quotes import BookQuotes
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import InOrder, Rising
from ingestors.feeds.engine.trade_runs import TradeRun
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Leave, Messages, Trades
from relay.files.capture_lines import ANSWER, NOTE, SENT, CaptureLine, message_of
from relay.files.captures import CaptureSink
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.validity import MUTE
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["RawParser"]

_RESUBSCRIBE_NS = 2 * SECOND_NS
"""Messages within this time after a request may be of the old subscription, and followed by a hole."""
_POLLED_VALID_NS = 60 * SECOND_NS
_NATIVE_IDS_MAX = 1_000_000


class RawParser:
    """Takes the parts that :mod:`relay.files.raw.extract` writes."""

    def __init__(self, sink: CaptureSink) -> None:
        self._sink = sink
        self._feeds: dict[tuple[str, str], _Feed] = {}
        self._feed: _Feed | None = None

    def take(self, line: CaptureLine) -> bool:
        """Parse a line; return whether it is a note or belongs to a part of raw messages."""
        note = json.loads(line.text) if line.arrow == NOTE else {}
        if "stream" in note:
            self._begin(note, line.time_ns)
        elif self._feed is not None:
            self._feed.take(line, note)
        return self._feed is not None or line.arrow == NOTE

    def end(self) -> None:
        """No more of these parts follow."""
        for feed in self._feeds.values():
            feed.end()
        self._feeds = {}
        self._feed = None

    def _begin(self, note: Mapping[str, Any], time_ns: int) -> None:
        listing = msgspec.convert(note["listing"], Listing)
        side = RecordedSide(note["source"])
        kind = note["source"]["kind"]
        key = str(listing.ticker), kind
        if key not in self._feeds:
            made = _TradeFeed if kind == TICK.name else _BookFeed if kind == BOOK.name else _MessageFeed
            self._feeds[key] = made(listing, kind, side, Range(note["start_ns"], note["end_ns"]), self._sink)
        self._feed = self._feeds[key]
        self._feed.begin(listing, side, note["stream"], time_ns)


class _Feed:
    """One ticker and kind, over all its connections."""

    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        self._listing = listing
        self._ticker = str(listing.ticker)
        self._kind = kind
        self._side = side
        self._within = within
        self._sink = sink
        self._protocol = side.live.make_protocol()
        self._now_ns = 0
        self._has_messages = False
        self._resubscribed_ns = 0

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:  # noqa: ARG002
        """Another connection follows, or the same after lost messages."""
        self._listing = listing
        self._side = side
        self._protocol = side.live.make_protocol()
        self._protocol.subscribe([listing])
        self._now_ns = time_ns
        self._has_messages = False
        self._resubscribed_ns = 0

    def take(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        self._now_ns = line.time_ns
        if line.arrow == SENT and self._has_messages:
            self._resubscribed_ns = line.time_ns
        elif note.get("channel", self._ticker) != self._ticker:
            return
        elif note.get("is_mute"):
            self._interrupt(MUTE)
        elif line.arrow in (ANSWER, NOTE):
            self._on_other(line, note)
        elif not line.arrow:
            for event in self._protocol.on_message(message_of(line.text), line.time_ns):
                self._on_event(event)

    def end(self) -> None:
        raise NotImplementedError

    def _on_event(self, event: FeedEvent) -> None:
        if isinstance(event, BadMessage):
            self._sink.on_count(self._ticker, f"unreadable {self._kind} messages")
            self._interrupt(event.text)
        elif isinstance(event, Leave) and not event.is_planned:
            self._interrupt(event.text)
        elif isinstance(event, Trades | BookChange | Messages) and event.ticker == self._ticker:
            self._has_messages = True
            self._on_data(event)

    def _may_follow_hole(self) -> bool:
        """Return whether a new subscription may lie between the last message and this one."""
        requested_ns = self._resubscribed_ns
        if self._now_ns - requested_ns > _RESUBSCRIBE_NS:
            self._resubscribed_ns = 0
        return requested_ns > 0

    def _on_data(self, event: Any) -> None:
        raise NotImplementedError

    def _interrupt(self, reason: str) -> None:
        raise NotImplementedError

    def _on_other(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        """Take an answer or a note."""


class _TradeFeed(_Feed):
    """Parses trades. Consecutive ids prove completeness; without them, an unbroken subscription does."""

    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        self._seen: OrderedDict[str, None] = OrderedDict()
        self._run = TradeRun()

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        self.end()
        super().begin(listing, side, stream, time_ns)

    def end(self) -> None:
        self._interrupt("")

    def _interrupt(self, reason: str) -> None:  # noqa: ARG002 - the base class's signature
        for proved in intersect(self._within, [self._run.end()]):
            self._sink.on_proved(self._ticker, self._kind, proved)

    def _on_data(self, event: Trades) -> None:
        if self._may_follow_hole():
            self._interrupt("")
        unit = None if self._listing.unit.is_base else self._listing.unit
        for trade in event.trades:
            if trade.native_id and not event.is_snapshot:
                self._run.add(trade.time_ns)
            if self._within.start_ns <= trade.time_ns < self._within.end_ns and self._is_new(trade.native_id):
                self._sink.on_tick(self._ticker, captured_tick(trade, unit, has_id=not trade.native_id))

    def _is_new(self, native_id: str) -> bool:
        """Return whether a native id is new. Trades without one always pass, as the import deduplicates them."""
        if native_id in self._seen:
            return False
        if native_id:
            self._seen[native_id] = None
        if len(self._seen) > _NATIVE_IDS_MAX:
            self._seen.popitem(last=False)
        return True


class _FollowedBook:
    """The book of one connection."""

    def __init__(self, listing: Listing, sync: BookSync, journal: BookJournal, time_ns: int) -> None:
        scale = Scale.of(listing)
        decimals = scale.price_decimals, scale.amount_decimals
        self.engine = BookEngine(journal, decimals, is_fetched=bool(sync.fetch), is_recorded=True)
        self.engine.on_connected(time_ns)
        self._is_trading = listing.status is ListingStatus.ACTIVE
        self._restored: tuple[int, int, int | None] = (0, 0, None)

    def restore(self, book: Mapping[str, Any], received_ns: int) -> None:
        """Go on from a stored book, unless the exchange's own snapshot is at hand."""
        if self.engine.journal.levels is not None:
            return
        levels = PriceLevels(*book["decimals"])
        for part in book["levels"]:
            levels.apply_message(base64.b64decode(part))
        times = book["time_ns"], received_ns
        self.engine.restore(levels, *times, book["sequence"], tuple(book["bounds"]), depth=book["depth"])
        self._restored = received_ns, book["time_ns"], book["sequence"]

    def on_change(self, change: BookChange, *, is_resubscribed: bool) -> None:
        received_ns, time_ns, sequence = self._restored
        is_in_restored = change.time_ns <= time_ns if sequence is None else (change.sequence or 0) <= sequence
        if change.received_ns == received_ns and is_in_restored:
            return
        self.on_timer(change.received_ns)
        is_next = change.sequence is not None and change.sequence == self.engine.journal.sequence
        if change.is_snapshot and is_resubscribed and not is_next:
            self.engine.fail("the book was subscribed again", change.received_ns)
        self.engine.on_change(change)

    def on_timer(self, now_ns: int) -> None:
        if self.engine.has_deadline:
            self.engine.on_timer(now_ns, is_trading=self._is_trading)


class _BookFeed(_Feed):
    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        self._splice = BookMerger(within, partial(sink.on_row, self._ticker, kind))
        self._stream = ""
        self._book = self._new_book(0)

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        super().begin(listing, side, stream, time_ns)
        # A feed fetches no snapshot for a connection that replaces another. The sequence shows whether that is safe.
        if stream != self._stream or self._sync.fetch is None:
            self._splice.begin()
            self._book = self._new_book(time_ns)
        self._stream = stream

    def end(self) -> None:
        if not self._splice.proved:
            self._sink.on_count(self._ticker, "books without a snapshot")
        for proved in self._splice.proved:
            self._sink.on_proved(self._ticker, self._kind, proved)

    @property
    def _sync(self) -> BookSync:
        ordering = self._side.live.ordering
        return ordering if isinstance(ordering, BookSync) else BookSync()

    def _new_book(self, time_ns: int) -> _FollowedBook:
        return _FollowedBook(self._listing, self._sync, BookJournal(self._ticker, store=self._splice.add), time_ns)

    def _interrupt(self, reason: str) -> None:
        self._book.engine.fail(reason, self._now_ns)

    def _on_data(self, event: BookChange) -> None:
        journal = self._book.engine.journal
        was_valid = journal.levels is not None
        self._book.on_change(event, is_resubscribed=self._resubscribed_ns > 0)
        if event.is_snapshot:
            self._resubscribed_ns = 0
        if was_valid and journal.levels is None:
            self._sink.on_count(self._ticker, f"book lost: {journal.reason}")

    def _on_other(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        if "book" in note:
            self._book.restore(note["book"], line.time_ns)
        elif line.arrow == ANSWER and (fetch := self._sync.fetch) is not None:
            if (shallow := self._sync.shallow) is not None and shallow.has_asked(line.url):
                # Otherwise its few levels would pass for the whole book.
                fetch = shallow.fetch
            if (snapshot := self._side.fetched(fetch, self._listing, line)) is None:
                self._sink.on_count(self._ticker, "answers that are no snapshot")
            else:
                self._book.engine.on_fetched(snapshot)


class _MessageFeed(_Feed):
    """Quotes, also those that are read off a book, derivative tickers and liquidations."""

    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        store = partial(sink.on_row, self._ticker, kind)
        self._splice = MessageMerger(within, store, has_sequence=side.live.ordering is Rising)
        self._engine = MessageEngine(InOrder, quiet_ns=0)
        self._book: tuple[_FollowedBook, BookQuotes] | None = None
        self._polled: dict[str, Any] = {}
        self._polled_ns = 0
        self._doubt_until_ns = 0

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        super().begin(listing, side, stream, time_ns)
        ordering = side.live.ordering
        self._book = None
        if isinstance(ordering, BookSync):
            journal = BookJournal(self._ticker, store=lambda _: None)
            self._book = _FollowedBook(listing, ordering, journal, time_ns), BookQuotes(self._ticker, journal)
        is_sequencer = not isinstance(ordering, BookSync | ConsecutiveIds | LocalNumbers)
        self._engine = MessageEngine(ordering if is_sequencer else InOrder, quiet_ns=0)  # type: ignore[arg-type]
        if KINDS[self._kind].has_state:
            self._engine.follow_state()
        self._doubt_until_ns = 0
        self._splice.begin()

    def end(self) -> None:
        for proved in self._splice.proved:
            self._sink.on_proved(self._ticker, self._kind, proved)

    def _interrupt(self, reason: str) -> None:
        self._engine.on_interrupted()
        if self._book is not None:
            self._book[0].engine.fail(reason, self._now_ns)

    def _on_data(self, event: BookChange | Messages) -> None:
        if isinstance(event, Messages):
            self._on_messages(list(event.messages))
        elif self._book is not None:
            book, quotes = self._book
            book.on_change(event, is_resubscribed=False)
            if not quotes.is_known:
                self._engine.on_interrupted()
            if (quote := quotes.take()) is not None and book.engine.journal.is_dated:
                self._on_messages([quote])

    def _on_messages(self, messages: list[Any]) -> None:
        is_late = self._now_ns < self._doubt_until_ns and any(one.timestamp == one.received_at for one in messages)
        if self._may_follow_hole() or is_late:
            self._engine.break_run()
        is_valid = self._now_ns - self._polled_ns < _POLLED_VALID_NS
        for message in messages:
            for name, value in self._polled.items():
                setattr(message, name, value if is_valid else type(value)())
        self._engine.on_messages(messages, self._now_ns, are_new=True)
        for row in self._engine.take_rows():
            self._splice.add(type(row).FromString(row.SerializeToString()))

    def _on_other(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        if "silent_ns" in note:
            self._doubt_until_ns = line.time_ns + SECOND_NS
        elif "is_unproved" in note:
            self._engine.on_witnessed(line.time_ns, is_recent=not note["is_unproved"])
        elif "quote" in note:
            self._resubscribed_ns = 0
            self._on_messages([Quote.FromString(base64.b64decode(note["quote"]))])
        elif line.arrow == ANSWER:
            polled = self._side.polled(self._listing, line)
            if polled is not None:
                self._polled = {field.name: value for field, value in polled.ListFields() if field.name != "ticker"}
                self._polled_ns = line.time_ns
