"""Turns a capture of another program into calls of the offline driver.

Such a capture has no notes. The adapter's ``capture.py`` infers markets and channels from the messages, and
:class:`~ingestors.captures.holes.CaptureHoles` infers where the recorder has lost some. Trades and messages wait for
that decision. Books do not, because their sequence numbers or checksums show a loss.

A collector may begin a new file on the same connection, without a snapshot. Such a file continues the book of an
earlier file, or a stored one, if its first update names that book's sequence number and follows it in time.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from ingestors.captures.driver import OfflineBook, OfflineMessages, OfflineTrades, SeenTrades
from ingestors.captures.holes import CaptureHoles
from ingestors.exchanges.capture import CapturedConnection
from ingestors.feeds.engine.ordering import InOrder
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Leave, Messages, Trades
from relay.config.exchanges import registered_exchanges
from relay.files.books import CONTINUED_BOOKS, INTERRUPTED_BOOKS, SILENCE_MAX_NS, book_of, is_adjacent, misdated_counts
from relay.files.capture_lines import CONNECTED, SENT, CaptureLine
from relay.files.captures import BookBefore, CaptureOptions, CaptureSink, exchange_from_url
from relay.files.raw.extract import StoredBook
from relay.model.books.evidence import BookEvidence
from relay.model.books.journal import BookJournal
from relay.model.contracts import AmountUnit
from relay.model.kinds.registry import BOOK, QUOTE, TICK

__all__ = ["PlainFormat", "connection_class"]


def connection_class(exchange: str) -> type[CapturedConnection] | None:
    """Return the ``CONNECTION`` of an exchange's ``capture.py``; None if its adapter has no such module."""
    package = registered_exchanges().get(exchange)
    module = f"{package}.capture"
    return import_module(module).CONNECTION if package and find_spec(module) else None


class PlainFormat:
    """Parses another program's capture, one connection at a time. Each may carry many markets and data kinds."""

    def __init__(self, options: CaptureOptions, sink: CaptureSink, book_before: BookBefore | None = None) -> None:
        self._options = options
        self._sink = sink
        self._connection: CapturedConnection | None = None
        self._names: dict[str, dict[str, str]] = {}
        self._units: dict[str, AmountUnit] = {}
        self._seen = SeenTrades()
        self._trades: dict[str, OfflineTrades] = {}
        self._messages: dict[str, dict[str, OfflineMessages]] = {}
        self._books: dict[str, OfflineBook] = {}
        self._journals: dict[str, BookJournal] = {}
        self._book_before = book_before
        self._last_books: dict[str, StoredBook] = {}
        self._runs_before: dict[str, int] = {}
        self._cut_url = ""
        self._silent_books: set[str] = set()
        self._holes = CaptureHoles(self._break_all_runs)
        self._received_ns = 0

    def take(self, line: CaptureLine) -> None:
        """Parse a line."""
        url, arrow, received_ns, text = line
        text = text.rstrip()
        if self._cut_url and not arrow and 0 <= received_ns - self._received_ns <= SILENCE_MAX_NS:
            # This file names no connection, and begins where the previous one has ended.
            self._connect(self._cut_url)
        self._cut_url = ""
        connection = self._connection
        if arrow == CONNECTED:
            self._connect(url)
        elif arrow == SENT:
            if b"unsubscribe" in text:
                self._interrupt(TICK.name, "")
        elif connection is not None:
            self._received_ns = received_ns
            events = connection.on_answer(url, text, received_ns) if arrow else self._on_frame(connection, text)
            for kind, event in events:
                self._on_event(connection, kind, event, is_answer=bool(arrow))
        elif not arrow:
            self._sink.on_count("", "messages without a connection that an adapter reads")

    def on_unknown_line(self, line: bytes) -> None:
        """Treat a line of unknown form as a lost message, unless it is empty or the recorder's header."""
        if self._connection is None or not line.strip() or line.startswith(b"configuration: "):
            return
        self._sink.on_count("", "damaged lines")
        self._holes.in_turn(partial(self._break_all_runs, "damaged lines, stored as gaps"))

    def end_file(self) -> None:
        """End the current connection, and keep what a later file needs to continue it."""
        url = "" if self._connection is None else self._connection.url
        for ticker, book in self._books.items():
            book.flush(self._received_ns)
            if (last := book_of(book.journal, book.journal.sequence)) is not None:
                self._last_books[ticker] = last
        self.end()
        self._cut_url = url

    def end(self) -> None:
        """End the current connection, and with it every run and book."""
        self._holes.end()
        for ticker, book in self._books.items():
            self._end_book(ticker, book)
        for kind in (TICK.name, *self._messages):
            self._interrupt(kind, "")
        self._holes = CaptureHoles(self._break_all_runs)
        self._books = {}
        self._silent_books = set()
        self._connection = None

    def _connect(self, url: str) -> None:
        name = exchange_from_url(url, registered_exchanges())
        make = connection_class(name)
        if make is not None and make.reads(url):
            self._connection = make(url, self._options, self._names.setdefault(name, {}))
            self._connection.units = self._units
        else:
            self._sink.on_count("", f"connections to {url.partition('?')[0][:100]} that no adapter reads")

    def _on_frame(self, connection: CapturedConnection, text: bytes) -> Iterable[tuple[str, FeedEvent]]:
        if self._holes.on_frame(self._received_ns) > SILENCE_MAX_NS:
            self._silent_books = set(self._books)
            for trades in self._trades.values():
                self._holes.in_turn(partial(trades.break_run, "silences of over 10 s, stored as gaps"))
        parsed_before = connection.parsed_count
        events = list(connection.on_message(text, self._received_ns))
        if not events and connection.parsed_count == parsed_before and (left_out := connection.left_out(text)):
            self._sink.on_count(*left_out)
        return events

    def _on_event(self, connection: CapturedConnection, kind: str, event: FeedEvent, *, is_answer: bool) -> None:
        match event:
            case BookChange() if is_answer:
                self._get_or_create_book(connection, event.ticker).on_fetched(event)
            case BookChange():
                self._on_change(connection, event)
            case Trades():
                self._on_trades(connection, event)
            case Messages():
                self._on_messages(connection, kind, event.ticker, event.messages)
            case BadMessage(text=text, is_kept=True):
                self._sink.on_count("", f"{kind} messages in which {text.partition(';')[0]}")
            case BadMessage(ticker, text):
                self._sink.on_count(ticker, "unreadable messages")
                self._interrupt(kind, ticker, text)
            case Leave(_, text):
                self._interrupt(kind, "", text)

    def _on_trades(self, connection: CapturedConnection, event: Trades) -> None:
        ticker = event.ticker
        unit = self._units.get(ticker)
        for trade in event.trades:
            if connection.has_trade_ids and not trade.native_id:
                self._holes.on_sequence_number((ticker, TICK.name), previous=trade.number - 1, number=trade.number)
        if unit is None and connection.needs_unit(ticker):
            for _ in event.trades:
                self._sink.on_count(ticker, "trades skipped, because no market list states the contract's size")
            return
        if ticker not in self._trades:
            self._trades[ticker] = OfflineTrades(ticker, self._sink, self._seen)
        self._holes.in_turn(partial(self._trades[ticker].on_trades, event, unit, has_ids=connection.has_trade_ids))

    def _on_messages(self, connection: CapturedConnection, kind: str, ticker: str, messages: Sequence[Any]) -> None:
        feeds = self._messages.setdefault(kind, {})
        if ticker not in feeds:
            store = partial(self._sink.on_row, ticker, kind)
            count = partial(self._sink.on_count, ticker)
            feeds[ticker] = OfflineMessages(kind, connection.sequencers.get(kind, InOrder), store, count=count)
        self._holes.register_data_kind(kind)
        self._holes.in_turn(partial(feeds[ticker].on_messages, messages, self._received_ns, self._holes.last_silence))

    def _on_change(self, connection: CapturedConnection, change: BookChange) -> None:
        is_first = change.ticker not in self._books
        book = self._get_or_create_book(connection, change.ticker)
        is_checked = not change.is_snapshot and connection.book_evidence is not BookEvidence.NONE
        if is_first and not change.is_snapshot:
            self._continue_book(book, change, is_checked=is_checked)
        if is_checked and change.sequence is not None and change.previous is not None:
            self._holes.on_sequence_number((change.ticker, BOOK.name), previous=change.previous, number=change.sequence)
        gap_reason = ""
        if change.ticker in self._silent_books:
            self._silent_books.remove(change.ticker)
            can_show_loss = is_checked and (change.sequence is not None or change.verify is not None)
            if book.is_valid and not can_show_loss:
                self._sink.on_count(change.ticker, "book silences of over 10 s, stored as gaps")
                gap_reason = "the capture is silent"
        book.on_change(change, gap_reason)

    def _continue_book(self, book: OfflineBook, first: BookChange, *, is_checked: bool) -> None:
        """Restore the book that a connection's first update continues, or count that an adjacent one does not fit."""
        last = self._last_books.pop(first.ticker, None)
        if (last is None or not is_adjacent(last, first.time_ns)) and self._book_before is not None:
            last = self._book_before(first.ticker, first.time_ns)
            if last is not None and last.time_ns == first.time_ns and last.sequence != first.previous:
                # An earlier import of this file may have stored the update itself.
                last = self._book_before(first.ticker, first.time_ns - 1)
        if last is None or not is_adjacent(last, first.time_ns):
            return
        if is_checked and first.previous is not None and first.previous == last.sequence:
            # With this time of receipt, the restored book belongs to this file and not to the previous one.
            book.restore(last._replace(received_ns=first.received_ns))
            self._sink.on_count(first.ticker, CONTINUED_BOOKS)
        else:
            self._sink.on_count(first.ticker, INTERRUPTED_BOOKS)

    def _get_or_create_book(self, connection: CapturedConnection, ticker: str) -> OfflineBook:
        if ticker in self._books:
            return self._books[ticker]
        # The journal outlives the connection, so that its row numbers keep rising.
        store = partial(self._sink.on_row, ticker, BOOK.name)
        journal = self._journals.setdefault(ticker, BookJournal(ticker, store=store))
        self._runs_before[ticker] = journal.runs
        decimals = self._options.price_decimals or 0, self._options.amount_decimals or 0
        count = partial(self._sink.on_count, ticker)
        book = OfflineBook(
            journal, decimals, self._received_ns, is_fetched=connection.is_fetched, count=count, count_loss=count
        )
        if connection.has_quotes_from_books:
            book.derive_quotes(
                ticker,
                lambda quote: self._on_messages(connection, QUOTE.name, ticker, [quote]),
                partial(self._interrupt, QUOTE.name, ticker),
            )
        self._books[ticker] = book
        return book

    def _end_book(self, ticker: str, book: OfflineBook) -> None:
        book.flush(self._received_ns)
        if book.journal.runs == self._runs_before[ticker]:
            self._sink.on_count(ticker, "books without a snapshot")
        if book.journal.runs and not book.is_valid:
            self._sink.on_book_lost(ticker, self._received_ns)
        book.journal.invalidate("the recorded connection ends", self._received_ns)
        for name in misdated_counts(book.journal).elements():
            self._sink.on_count(ticker, name)

    def _interrupt(self, kind: str, ticker: str, reason: str = "") -> None:
        """Interrupt one ticker's feed of a kind, or all feeds of that kind if the ticker is empty."""
        if kind == BOOK.name:
            for name, book in self._books.items():
                if ticker in ("", name):
                    book.interrupt(reason, self._received_ns)
            return
        feeds = self._trades if kind == TICK.name else self._messages.get(kind, {})
        for name in [ticker] if ticker else feeds:
            if name in feeds:
                self._holes.in_turn(feeds[name].interrupt)

    def _break_all_runs(self, reason: str) -> None:
        for trades in self._trades.values():
            trades.break_run(reason)
        for kind in sorted(self._messages):
            for messages in self._messages[kind].values():
                messages.break_run(reason)
