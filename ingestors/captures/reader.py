"""Reads captures with the adapters' own parsers and the live engines, for ``relay import`` and ``--replay``."""

from __future__ import annotations

import zlib
from collections import OrderedDict, defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from ingestors.captures.holes import CaptureHoles
from ingestors.captures.parser import RawParser
from ingestors.exchanges.capture import CapturedConnection, captured_tick
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.quotes import BookQuotes
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import InOrder
from ingestors.feeds.engine.trade_runs import TradeRun
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, Leave, Messages, Trades
from relay.config.exchanges import registered_exchanges
from relay.errors import SettingsError
from relay.files.books import SILENCE_MAX_NS, misdated_counts
from relay.files.capture_lines import CONNECTED, SENT, parse_line
from relay.files.captures import CaptureOptions, CaptureSink, exchange_of
from relay.files.collector_lines import Addresses, as_capture, is_collected
from relay.files.content import FileContent
from relay.model.books.journal import BookJournal
from relay.model.contracts import AmountUnit
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK

__all__ = ["read_captures"]

_NATIVE_IDS_MAX = 1_000_000
_LINE_BYTES_MAX = 256 * 2**20


def read_captures(paths: Iterable[Path], options: CaptureOptions, sink: CaptureSink) -> None:
    """Pass on the trades, books and quotes of captures. What is left out is counted.

    Raises:
        SettingsError: a file cannot be read.
    """
    reader = _Reader(options, sink)
    for path in paths:
        number = 0
        try:
            for number, line in enumerate(_lines(path), 1):  # noqa: B007 - for the error
                reader.take(line)
            reader.end_connection()
        except SettingsError as error:
            raise SettingsError(f"{path}: {error}") from error
        except (OSError, EOFError, zlib.error, *UNREADABLE, *BAD, LookupError, TypeError, AttributeError) as error:
            raise SettingsError(f"expected a capture, but {path} cannot be read at line {number}: {error}") from error


def _lines(path: Path) -> Iterable[bytes]:
    content = FileContent(path)
    return as_capture(_own_lines(content), _collected_from) if is_collected(content.head) else _own_lines(content)


def _own_lines(content: FileContent) -> Iterator[bytes]:
    with content.open() as file:
        while line := file.readline(_LINE_BYTES_MAX):
            if len(line) == _LINE_BYTES_MAX:
                raise ValueError(f"expected lines below {_LINE_BYTES_MAX} bytes")
            yield line


def _connection_of(exchange: str) -> type[CapturedConnection] | None:
    package = registered_exchanges().get(exchange)
    module = f"{package}.capture"
    return import_module(module).CONNECTION if package and find_spec(module) else None


def _collected_from(head: bytes) -> Addresses | None:
    kinds = filter(None, map(_connection_of, registered_exchanges()))
    return next(filter(None, (kind.collected_from(head) for kind in kinds)), None)


class _Reader:
    def __init__(self, options: CaptureOptions, sink: CaptureSink) -> None:
        self._options = options
        self._sink = sink
        self._raw = RawParser(sink)
        self._connection: CapturedConnection | None = None
        self._names: dict[str, dict[str, str]] = {}
        self._journals: dict[str, BookJournal] = {}
        self._books: dict[str, tuple[BookEngine, BookQuotes]] = {}
        self._series = _MessageSeries(sink)
        self._holes = CaptureHoles(self._series.on_hole)
        self._silent_books: set[str] = set()
        self._native_ids: OrderedDict[tuple[str, str], None] = OrderedDict()
        self._units: dict[str, AmountUnit] = {}
        self._received_ns = 0

    def take(self, line: bytes) -> None:
        if (parsed := parse_line(line.removesuffix(b"\n"))) is None:
            self._on_other_line(line)
            return
        url, arrow, received_ns, text = parsed
        if arrow != CONNECTED and self._raw.take(parsed):
            return
        text = text.rstrip()
        if arrow == CONNECTED:
            self._connect(url)
        elif (connection := self._connection) is not None and arrow != SENT:
            self._received_ns = received_ns
            events = connection.on_answer(url, text, received_ns) if arrow else self._on_frame(connection, text)
            for kind, event in events:
                self._on_event(connection, kind, event, is_answer=bool(arrow))
        elif arrow == SENT and b"unsubscribe" in text:
            self._holes.in_turn(partial(self._series.interrupt, TICK.name, ""))
        elif not arrow:
            self._sink.on_count("", "messages without a connection that an adapter reads")

    def end_connection(self) -> None:
        self._raw.end()
        self._holes.end()
        for ticker, (engine, _) in self._books.items():
            # A fetched snapshot that no delta has followed is still the book of its moment.
            engine.on_timer(self._received_ns + 10**9, is_trading=False)
            if engine.journal.levels is not None and not engine.journal.is_dated:
                engine.journal.advance(engine.journal.received_ns)
            if not engine.journal.runs:
                self._sink.on_count(ticker, "books without a snapshot")
            elif engine.journal.levels is None:
                self._sink.on_book_lost(ticker, self._received_ns)
            engine.journal.invalidate("the recorded connection ends", self._received_ns)
            for name in misdated_counts(engine.journal).elements():
                self._sink.on_count(ticker, name)
        self._series.end_connection()
        self._holes = CaptureHoles(self._series.on_hole)
        self._books = {}
        self._silent_books = set()
        self._connection = None

    def _on_other_line(self, line: bytes) -> None:
        if self._connection is None or not line.strip() or line.startswith(b"configuration: "):
            return
        self._sink.on_count("", "damaged lines")
        self._holes.in_turn(partial(self._series.on_hole, "damaged lines, stored as gaps"))

    def _on_frame(self, connection: CapturedConnection, text: bytes) -> Iterable[tuple[str, FeedEvent]]:
        if self._holes.on_frame(self._received_ns) > SILENCE_MAX_NS:
            self._silent_books = set(self._books)
            self._holes.in_turn(partial(self._series.end_trades, "", "silences of over 10 s, stored as gaps"))
        parsed_before = connection.parsed_count
        events = list(connection.on_message(text, self._received_ns))
        if not events and connection.parsed_count == parsed_before and (left_out := connection.left_out(text)):
            self._sink.on_count(*left_out)
        return events

    def _connect(self, url: str) -> None:
        self.end_connection()
        name = exchange_of(url, registered_exchanges())
        kind = _connection_of(name)
        if kind is not None and kind.reads(url):
            self._connection = kind(url, self._options, self._names.setdefault(name, {}))
            self._connection.units = self._units
        else:
            self._sink.on_count("", f"connections to {url.partition('?')[0][:100]} that no adapter reads")

    def _on_event(self, connection: CapturedConnection, kind: str, event: FeedEvent, *, is_answer: bool) -> None:
        match event:
            case BookChange():
                self._on_book(connection, event, is_answer=is_answer)
            case Trades():
                self._on_trades(connection, event)
            case Messages():
                self._on_messages(connection, kind, event)
            case BadMessage(ticker, text):
                self._sink.on_count(ticker, "unreadable messages")
                self._interrupt(kind, ticker, text)
            case Leave(_, text):
                self._interrupt(kind, "", text)

    def _on_trades(self, connection: CapturedConnection, event: Trades) -> None:
        ticker = event.ticker
        unit = self._units.get(ticker)
        if event.is_snapshot:
            self._holes.in_turn(partial(self._series.interrupt, TICK.name, ticker))
        for trade in event.trades:
            has_id = connection.has_trade_ids and not trade.native_id
            if has_id:
                self._holes.on_numbered((ticker, TICK.name), previous=trade.number - 1, number=trade.number)
            if trade.native_id and not self._is_new(ticker, trade.native_id):
                self._sink.on_count(ticker, "repeated trades, skipped")
            elif unit is None and connection.needs_unit(ticker):
                self._sink.on_count(ticker, "trades skipped, because no market list states the contract's size")
            else:
                self._sink.on_tick(ticker, captured_tick(trade, unit, has_id=has_id))
                if not has_id and not event.is_snapshot:
                    self._holes.in_turn(partial(self._series.on_trade, ticker, trade.time_ns))

    def _is_new(self, ticker: str, native_id: str) -> bool:
        """Return whether a trade's native id is new.

        These trades are stored without ids, so repeats are dropped here.
        """
        if (key := (ticker, native_id)) in self._native_ids:
            return False
        self._native_ids[key] = None
        if len(self._native_ids) > _NATIVE_IDS_MAX:
            self._native_ids.popitem(last=False)
        return True

    def _interrupt(self, kind: str, ticker: str, reason: str) -> None:
        if kind == BOOK.name:
            for name, (engine, _) in self._books.items():
                if ticker in ("", name):
                    engine.fail(reason, self._received_ns)
        is_of_quotes = kind == BOOK.name and self._connection is not None and self._connection.has_quotes_from_books
        self._holes.in_turn(partial(self._series.interrupt, QUOTE.name if is_of_quotes else kind, ticker))

    def _check_continuity(self, engine: BookEngine, change: BookChange) -> None:
        """End a book after a long silence, unless the next delta's number or checksum can show a loss."""
        if change.sequence is not None and change.previous is not None and not change.is_snapshot:
            self._holes.on_numbered((change.ticker, BOOK.name), previous=change.previous, number=change.sequence)
        if change.ticker not in self._silent_books:
            return
        self._silent_books.remove(change.ticker)
        is_checked = change.sequence is not None or change.verify is not None
        if engine.journal.levels is not None and (change.is_snapshot or not is_checked):
            self._sink.on_count(change.ticker, "book silences of over 10 s, stored as gaps")
            engine.fail("the capture is silent", self._received_ns)
            if self._connection is not None and self._connection.has_quotes_from_books:
                self._holes.in_turn(partial(self._series.interrupt, QUOTE.name, change.ticker))

    def _on_book(self, connection: CapturedConnection, change: BookChange, *, is_answer: bool) -> None:
        ticker = change.ticker
        if ticker not in self._books:
            store = partial(self._sink.on_row, ticker, BOOK.name)
            journal = self._journals.setdefault(ticker, BookJournal(ticker, store=store))
            engine = BookEngine(
                journal,
                (self._options.price_decimals or 0, self._options.amount_decimals or 0),
                is_fetched=connection.is_fetched,
                count=lambda name: self._sink.on_count(ticker, f"book {name}"),
            )
            engine.on_connected(self._received_ns)
            self._books[ticker] = engine, BookQuotes(ticker, journal)
        engine, quotes = self._books[ticker]
        was_valid = engine.journal.levels is not None
        if not is_answer:
            self._check_continuity(engine, change)
        engine.on_fetched(change) if is_answer else engine.on_change(change)
        if engine.journal.levels is not None:
            self._sink.on_count(ticker, "checksums that agree") if change.verify else None
        else:
            self._sink.on_count(ticker, f"book lost: {engine.journal.reason}") if was_valid else None
        if not connection.has_quotes_from_books:
            return
        if not quotes.is_known:
            self._holes.in_turn(partial(self._series.interrupt, QUOTE.name, ticker))
        if engine.journal.is_dated and (quote := quotes.take()) is not None:
            self._on_messages(connection, QUOTE.name, Messages(ticker, [quote]))

    def _on_messages(self, connection: CapturedConnection, kind: str, event: Messages) -> None:
        self._holes.on_kind(kind)
        take = partial(self._series.take, connection, kind, event, self._received_ns, is_backlog=self._holes.is_backlog)
        self._holes.in_turn(take)


class _MessageSeries:
    """Numbers the quotes, derivative tickers and liquidations, follows trades without ids, and counts why runs end."""

    def __init__(self, sink: CaptureSink) -> None:
        self._sink = sink
        self._engines: dict[tuple[str, str], MessageEngine] = {}
        self._running: set[tuple[str, str]] = set()
        self._trades: defaultdict[str, TradeRun] = defaultdict(TradeRun)

    def take(
        self, connection: CapturedConnection, kind: str, event: Messages, received_ns: int, *, is_backlog: bool
    ) -> None:
        key = event.ticker, kind
        if key not in self._engines:
            self._engines[key] = MessageEngine(connection.sequencers.get(kind, InOrder), quiet_ns=0)
            if KINDS[kind].has_state:
                self._engines[key].follow_state()
        engine = self._engines[key]
        if is_backlog and any(one.timestamp == one.received_at for one in event.messages):
            # It may have waited in the connection, and only its time of receipt is known.
            self._break_run(key, "messages without an exchange time after a silence, stored with gaps")
        gaps_before = engine.gap_count
        _, fault = engine.on_messages(event.messages, received_ns, are_new=True)
        if fault:
            self._break_run(key, "messages out of sequence, stored as gaps")
        elif key in self._running and engine.gap_count > gaps_before:
            self._sink.on_count(event.ticker, f"{kind} messages with a contradicted timestamp, stored as gaps")
        for message in engine.take_rows():
            self._running.add(key)
            self._sink.on_row(event.ticker, kind, message.SerializeToString())

    def on_trade(self, ticker: str, time_ns: int) -> None:
        self._trades[ticker].add(time_ns)

    def end_trades(self, ticker: str, reason: str = "") -> None:
        """End the run of a ticker's trades, or with an empty one those of all."""
        for name in [one for one in self._trades if ticker in ("", one)]:
            if proved := self._trades.pop(name).end():
                self._sink.on_proved(name, TICK.name, proved)
            if reason:
                self._sink.on_count(name, f"{TICK.name} {reason}")

    def on_hole(self, reason: str) -> None:
        self.end_trades("", reason)
        for key in sorted(self._running):
            self._break_run(key, reason)

    def interrupt(self, kind: str, ticker: str) -> None:
        """End a kind's run of a ticker, or with an empty one those of all."""
        if kind == TICK.name:
            self.end_trades(ticker)
        keys = [(ticker, kind)] if ticker else [key for key in self._engines if key[1] == kind]
        for key in filter(self._engines.__contains__, keys):
            self._engines[key].on_interrupted()
            self._running.discard(key)

    def end_connection(self) -> None:
        self.end_trades("")
        for engine in self._engines.values():
            engine.on_interrupted()
        self._running = set()

    def _break_run(self, key: tuple[str, str], reason: str) -> None:
        self._engines[key].break_run()
        if key in self._running:
            self._running.remove(key)
            self._sink.on_count(key[0], f"{key[1]} {reason}")
