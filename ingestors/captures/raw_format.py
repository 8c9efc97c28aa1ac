"""Turns the ingestor's own raw messages into calls of the offline driver.

:mod:`relay.files.raw.extract` writes them as a capture with one part for each unbroken piece of a connection. Its
notes name the market and the adapter's settings, and say what the live feed has observed. Parts may overlap in time.
"""

from __future__ import annotations

import base64
import json
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from ingestors.captures.driver import OfflineBook, OfflineMessages, OfflineTrades, SeenTrades
from ingestors.captures.overlaps import BookMerger, MessageMerger
from ingestors.captures.recorded_side import RecordedSide
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import BookSync, ConsecutiveIds, LocalNumbers
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.messages.silence import (
    BACKLOG_NS,
    BROKEN_PROTOCOL,
    CLOSED_BY_EXCHANGE,
    ENDED_WITHOUT_CLOSE,
    NO_SILENCE,
    RecordedSilence,
)
from ingestors.feeds.engine.ordering import InOrder, Rising
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Leave, Messages, Trades
from relay.files.capture_lines import ANSWER, NOTE, SENT, CaptureLine, message_of
from relay.files.captures import CaptureSink
from relay.files.raw.extract import StoredBook
from relay.model.books.journal import BookJournal
from relay.model.books.validity import MUTE
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["RawFormat"]

_RESUBSCRIBE_NS = 2 * SECOND_NS
"""For this long after a resubscription, messages may be from the old subscription, so a gap may follow them."""


class RawFormat:
    """Parses raw messages: passes each unbroken part of a connection to the reader of its ticker and data kind."""

    def __init__(self, sink: CaptureSink) -> None:
        self._sink = sink
        self._readers: dict[tuple[str, str], _FeedReader] = {}
        self._current: _FeedReader | None = None

    def take(self, line: CaptureLine) -> bool:
        """Parse a line; return whether it is a note or belongs to a part of raw messages."""
        note = json.loads(line.text) if line.arrow == NOTE else {}
        if "stream" in note:
            self._begin_connection_part(note, line.time_ns)
        elif self._current is not None:
            self._current.take(line, note)
        return self._current is not None or line.arrow == NOTE

    def end(self) -> None:
        """Report the time ranges that the readers have proved complete, and discard the readers."""
        for reader in self._readers.values():
            reader.end()
        self._readers = {}
        self._current = None

    def _begin_connection_part(self, note: Mapping[str, Any], time_ns: int) -> None:
        listing = msgspec.convert(note["listing"], Listing)
        side = RecordedSide(note["source"])
        kind = note["source"]["kind"]
        key = str(listing.ticker), kind
        if key not in self._readers:
            make = _READERS.get(kind, _MessageReader)
            self._readers[key] = make(listing, kind, side, Range(note["start_ns"], note["end_ns"]), self._sink)
        self._current = self._readers[key]
        self._current.begin(listing, side, note["stream"], time_ns)


class _FeedReader(ABC):
    """The base reader of one ticker and data kind, across all unbroken parts of its connections."""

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
        """Begin a part, which is another connection, or the same one after lost messages."""
        self._listing = listing
        self._side = side
        self._protocol = side.live.make_protocol()
        self._protocol.subscribe([listing])
        # That request is never sent, so a correction of it says nothing about the messages.
        side.matched.clear()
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
            self._on_answer_or_note(line, note)
        elif not line.arrow:
            for event in self._protocol.on_message(message_of(line.text), line.time_ns):
                self._on_event(event)
            while self._side.matched:
                self._sink.on_corrected(str(self._side.matched.pop()))

    @abstractmethod
    def end(self) -> None:
        """Report the time ranges that are complete, after the last part has been read."""

    def _on_event(self, event: FeedEvent) -> None:
        if isinstance(event, BadMessage) and event.is_kept:
            self._count(f"{self._kind} messages in which {event.text.partition(';')[0]}")
        elif isinstance(event, BadMessage):
            self._count(f"unreadable {self._kind} messages")
            self._interrupt(event.text)
        elif isinstance(event, Leave) and not event.is_planned:
            self._interrupt(event.text)
        elif isinstance(event, Trades | BookChange | Messages) and event.ticker == self._ticker:
            self._has_messages = True
            self._on_data(event)

    def _may_follow_gap(self) -> bool:
        """Return whether a new subscription may lie between the last message and this one."""
        requested_ns = self._resubscribed_ns
        if self._now_ns - requested_ns > _RESUBSCRIBE_NS:
            self._resubscribed_ns = 0
        return requested_ns > 0

    def _count(self, name: str) -> None:
        self._sink.on_count(self._ticker, name)

    def _open_book(self, journal: BookJournal, **options: Any) -> OfflineBook:
        scale = Scale.of(self._listing)
        decimals = scale.price_decimals, scale.amount_decimals
        is_fetched = self._book_sync_rules.fetch is not None
        is_trading = self._listing.status is ListingStatus.ACTIVE
        return OfflineBook(
            journal, decimals, self._now_ns, is_fetched=is_fetched, is_trading=is_trading, has_deadlines=True, **options
        )

    def _take_snapshot(self, book: OfflineBook, line: CaptureLine, note: Mapping[str, Any]) -> None:
        """Apply the book in a note or a REST response, if it has one."""
        if "book" in note:
            book.restore(StoredBook.from_note(note, line.time_ns))
        elif line.arrow == ANSWER and (fetch := self._book_sync_rules.fetch) is not None:
            if (shallow := self._book_sync_rules.shallow) is not None and shallow.has_asked(line.url):
                # The ordinary fetch would mistake the few levels of a shallow snapshot for the whole book.
                fetch = shallow.fetch
            if (snapshot := self._side.fetched(fetch, self._listing, line)) is None:
                self._count("answers that are no snapshot")
            else:
                book.on_fetched(snapshot)

    @property
    def _book_sync_rules(self) -> BookSync:
        ordering = self._side.live.ordering
        return ordering if isinstance(ordering, BookSync) else BookSync()

    @abstractmethod
    def _on_data(self, event: Any) -> None: ...

    @abstractmethod
    def _interrupt(self, reason: str) -> None: ...

    def _on_answer_or_note(self, line: CaptureLine, note: Mapping[str, Any]) -> None:  # noqa: B027
        """Handle a recorded REST response, or a note that the live feed wrote."""


class _TradeReader(_FeedReader):
    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        self._trades = OfflineTrades(self._ticker, sink, SeenTrades(), within=within, may_overlap=True)

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        super().begin(listing, side, stream, time_ns)
        self._trades.interrupt()

    def end(self) -> None:
        self._trades.interrupt()

    def _interrupt(self, reason: str) -> None:  # noqa: ARG002 - the base class's signature
        self._trades.interrupt()

    def _on_data(self, event: Trades) -> None:
        if self._may_follow_gap():
            self._trades.interrupt()
        self._trades.on_trades(event, None if self._listing.unit.is_base else self._listing.unit)


class _BookReader(_FeedReader):
    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        self._merger = BookMerger(within, partial(sink.on_row, self._ticker, kind))
        self._stream = ""
        self._book = self._new_book()

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        super().begin(listing, side, stream, time_ns)
        # Keep the book across connections of one stream if its snapshots come by REST, because the live feed fetched no
        # new snapshot for a replacement connection. Sequence numbers reveal any gap.
        if stream != self._stream or self._book_sync_rules.fetch is None:
            self._merger.begin()
            self._book = self._new_book()
        self._stream = stream

    def end(self) -> None:
        if not self._merger.proved:
            self._count("books without a snapshot")
        for proved in self._merger.proved:
            self._sink.on_proved(self._ticker, self._kind, proved)

    def _new_book(self) -> OfflineBook:
        return self._open_book(BookJournal(self._ticker, store=self._merger.add), count_loss=self._count)

    def _interrupt(self, reason: str) -> None:
        self._book.interrupt(reason, self._now_ns)

    def _on_data(self, event: BookChange) -> None:
        has_same_sequence = event.sequence is not None and event.sequence == self._book.journal.sequence
        follows_gap = event.is_snapshot and self._resubscribed_ns > 0 and not has_same_sequence
        self._book.on_change(event, "the book was subscribed again" if follows_gap else "")
        if event.is_snapshot:
            self._resubscribed_ns = 0

    def _on_answer_or_note(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        self._take_snapshot(self._book, line, note)


class _MessageReader(_FeedReader):
    """Reads derivative tickers, liquidations and quotes, including the quotes that are derived from a book."""

    def __init__(self, listing: Listing, kind: str, side: RecordedSide, within: Range, sink: CaptureSink) -> None:
        super().__init__(listing, kind, side, within, sink)
        store = partial(sink.on_row, self._ticker, kind)
        self._merger = MessageMerger(within, store, has_sequence=side.live.ordering is Rising)
        self._messages = OfflineMessages(kind, InOrder, self._merge)
        self._book: OfflineBook | None = None
        self._stream = ""
        self._silence = NO_SILENCE
        self._waiting: deque[tuple[CaptureLine, Mapping[str, Any]]] = deque()

    def begin(self, listing: Listing, side: RecordedSide, stream: str, time_ns: int) -> None:
        self._take_waiting_lines()
        super().begin(listing, side, stream, time_ns)
        ordering = side.live.ordering
        self._messages.restart(InOrder if isinstance(ordering, BookSync | ConsecutiveIds | LocalNumbers) else ordering)
        self._merger.begin()
        self._silence = NO_SILENCE
        # A replacement connection continues a book whose snapshots come by REST, as in ``_BookReader``.
        if stream != self._stream or self._book_sync_rules.fetch is None:
            self._book = None
        self._stream = stream
        if self._book is None and isinstance(ordering, BookSync):
            self._book = self._open_book(BookJournal(self._ticker, store=lambda _: None))
            self._book.derive_quotes(self._ticker, lambda quote: self._on_messages([quote]), self._messages.interrupt)

    def take(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        """Parse each line once it is known whether the connection's end was read together with it.

        After a short pause of the ingestor, the last messages have times of receipt at which the connection had already
        ended. Without an exchange time, they would prove that time.
        """
        while self._waiting and abs(line.time_ns - self._waiting[0][0].time_ns) > BACKLOG_NS:
            super().take(*self._waiting.popleft())
        if note.get("ended", "").startswith((BROKEN_PROTOCOL, CLOSED_BY_EXCHANGE, ENDED_WITHOUT_CLOSE)):
            self._silence = RecordedSilence(line.time_ns)
        self._waiting.append((line, note))

    def end(self) -> None:
        self._take_waiting_lines()
        for proved in self._merger.proved:
            self._sink.on_proved(self._ticker, self._kind, proved)

    def _take_waiting_lines(self) -> None:
        while self._waiting:
            super().take(*self._waiting.popleft())

    def _merge(self, body: bytes) -> None:
        self._merger.add(KINDS[self._kind].message.FromString(body))

    def _interrupt(self, reason: str) -> None:
        self._messages.interrupt()
        if self._book is not None:
            self._book.interrupt(reason, self._now_ns)

    def _on_data(self, event: BookChange | Messages) -> None:
        if isinstance(event, Messages):
            self._on_messages(event.messages)
        elif self._book is not None:
            self._book.on_change(event)

    def _on_messages(self, messages: Sequence[Any]) -> None:
        if self._may_follow_gap():
            self._messages.break_run("new subscriptions, stored as gaps")
        self._messages.on_messages(messages, self._now_ns, self._silence)

    def _on_answer_or_note(self, line: CaptureLine, note: Mapping[str, Any]) -> None:
        if "silent_ns" in note:
            self._silence = RecordedSilence(line.time_ns)
        elif "is_unproved" in note:
            self._messages.on_witnessed(line.time_ns, is_doubted=bool(note["is_unproved"]))
        elif "quote" in note:
            self._resubscribed_ns = 0
            self._on_messages([Quote.FromString(base64.b64decode(note["quote"]))])
        elif self._book is not None:
            self._take_snapshot(self._book, line, note)
        elif line.arrow == ANSWER and (polled := self._side.polled(self._listing, line)) is not None:
            self._messages.polled.on_polled(polled, line.time_ns)


_READERS: Mapping[str, type[_FeedReader]] = {TICK.name: _TradeReader, BOOK.name: _BookReader}
