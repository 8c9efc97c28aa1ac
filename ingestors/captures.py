"""Reads captures with the adapters' own parsers and the live engines, for ``relay import`` and ``--replay``."""

from __future__ import annotations

import zlib
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from ingestors.engine.feeds.book_quotes import BookQuotes
from ingestors.engine.feeds.books import BookEngine
from ingestors.engine.feeds.messages import MessageEngine
from ingestors.engine.feeds.ordering import InOrder
from ingestors.engine.feeds.values import BadTrade, BookChange, FeedEvent, Leave, Messages, Trades
from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE
from ingestors.raw.parser import RawParser
from relay.config.exchanges import registered_exchanges
from relay.errors import SettingsError
from relay.files.capture_lines import CONNECTED, SENT, parse_line
from relay.files.captures import CapturedTick, CaptureOptions, CaptureSink, exchange_of
from relay.files.content import FileContent
from relay.protocol.books.journal import BookJournal
from relay.protocol.contracts import AmountUnit
from relay.protocol.kinds.registry import BOOK, KINDS, QUOTE
from relay.protocol.scaled import from_scaled

__all__ = ["read_captures"]

_SILENCE_NS = 3 * 10**9
_BACKLOG_NS = 10**9
_NATIVE_IDS_MAX = 1_000_000
_LINE_BYTES_MAX = 256 * 2**20


def read_captures(paths: Iterable[Path], options: CaptureOptions, sink: CaptureSink) -> None:
    """Pass on the trades, books and quotes of captures. Connections that no adapter reads are counted.

    Raises:
        SettingsError: a file cannot be read.
    """
    reader = _Reader(options, sink)
    for path in paths:
        number = 0
        try:
            for number, line in enumerate(_lines(path), 1):  # noqa: B007 - for the error
                reader.take(line)
        except SettingsError as error:
            raise SettingsError(f"{path}: {error}") from error
        except (OSError, EOFError, zlib.error, *UNREADABLE, *BAD, LookupError, TypeError, AttributeError) as error:
            raise SettingsError(f"expected a capture, but {path} cannot be read at line {number}: {error}") from error
        reader.end_connection()


def _lines(path: Path) -> Iterator[bytes]:
    with FileContent(path).open() as file:
        while line := file.readline(_LINE_BYTES_MAX):
            if len(line) == _LINE_BYTES_MAX:
                raise ValueError(f"expected lines below {_LINE_BYTES_MAX} bytes")
            yield line


class _Reader:
    def __init__(self, options: CaptureOptions, sink: CaptureSink) -> None:
        self._options = options
        self._sink = sink
        self._raw = RawParser(sink)
        self._connection: CapturedConnection | None = None
        self._names: dict[str, dict[str, str]] = {}
        self._journals: dict[str, BookJournal] = {}
        self._books: dict[str, tuple[BookEngine, BookQuotes]] = {}
        self._series: dict[tuple[str, str], MessageEngine] = {}
        self._native_ids: OrderedDict[tuple[str, str], None] = OrderedDict()
        self._units: dict[str, AmountUnit] = {}
        self._received_ns = 0
        self._frame_ns = 0
        self._doubt_until_ns = 0

    def take(self, line: bytes) -> None:
        if (parsed := parse_line(line.removesuffix(b"\n"))) is None:
            return
        url, arrow, received_ns, text = parsed
        if arrow != CONNECTED and self._raw.take(parsed):
            return
        text = text.rstrip()
        if arrow == CONNECTED:
            self._connect(url)
        elif (connection := self._connection) is not None and arrow != SENT:
            self._received_ns = received_ns
            if not arrow:
                self._on_frame(received_ns)
            events = connection.on_answer(url, text, received_ns) if arrow else connection.on_message(text, received_ns)
            for kind, event in events:
                self._on_event(connection, kind, event, is_answer=bool(arrow))

    def end_connection(self) -> None:
        self._raw.end()
        for ticker, (engine, _) in self._books.items():
            # A fetched snapshot that no delta has followed is still the book of its moment.
            engine.on_timer(self._received_ns + 10**9, is_trading=False)
            if engine.journal.levels is not None and not engine.journal.is_dated:
                engine.journal.advance(engine.journal.received_ns)
            if not engine.journal.runs:
                self._sink.on_count(ticker, "books without a snapshot")
            engine.journal.invalidate("the recorded connection ends", self._received_ns)
        for series in self._series.values():
            series.on_interrupted()
        self._books = {}
        self._connection = None
        self._frame_ns = 0

    def _on_frame(self, received_ns: int) -> None:
        """Track silences. A capture has no pings, so frames in the second after a silence are treated as a backlog."""
        if self._frame_ns and received_ns - self._frame_ns > _SILENCE_NS:
            self._doubt_until_ns = received_ns + _BACKLOG_NS
        self._frame_ns = received_ns

    def _connect(self, url: str) -> None:
        self.end_connection()
        name = exchange_of(url, registered_exchanges())
        package = registered_exchanges().get(name)
        module = f"{package}.capture"
        kind = import_module(module).CONNECTION if package and find_spec(module) else None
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
                for one in event.trades:
                    if one.native_id and not self._is_new(event.ticker, one.native_id):
                        continue
                    numbers = from_scaled(one.price, one.price_decimals), from_scaled(one.amount, one.amount_decimals)
                    number = one.number if connection.has_trade_ids and not one.native_id else None
                    tick = CapturedTick(number, one.time_ns, *numbers, one.taker_buy, None, one.native_id)
                    self._on_tick(connection, event.ticker, tick._replace(received_ns=self._received_ns))
            case Messages():
                self._on_messages(connection, kind, event)
            case BadTrade(ticker, text):
                self._sink.on_count(ticker, "unreadable messages")
                self._interrupt(kind, ticker, text)
            case Leave(_, text):
                self._interrupt(kind, "", text)

    def _on_tick(self, connection: CapturedConnection, ticker: str, tick: CapturedTick) -> None:
        if not connection.needs_unit(ticker):
            self._sink.on_tick(ticker, tick)
        elif (unit := self._units.get(ticker)) is not None:
            self._sink.on_tick(ticker, tick._replace(quote_amount=unit.quote_amount(tick.amount, tick.price)))
        else:
            self._sink.on_count(ticker, "trades skipped, because no market list states the contract's size")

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
        for (name, own), series in self._series.items():
            if ticker in ("", name) and own == (QUOTE.name if is_of_quotes else kind):
                series.on_interrupted()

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
        engine.on_fetched(change) if is_answer else engine.on_change(change)
        if engine.journal.levels is not None:
            self._sink.on_count(ticker, "checksums that agree") if change.verify else None
        else:
            self._sink.on_count(ticker, f"book lost: {engine.journal.reason}") if was_valid else None
        if not connection.has_quotes_from_books:
            return
        if not quotes.is_known and (series := self._series.get((ticker, QUOTE.name))):
            series.on_interrupted()
        if engine.journal.is_dated and (quote := quotes.take()) is not None:
            self._on_messages(connection, QUOTE.name, Messages(ticker, [quote]))

    def _on_messages(self, connection: CapturedConnection, kind: str, event: Messages) -> None:
        if (series := self._series.get((event.ticker, kind))) is None:
            series = self._series[event.ticker, kind] = MessageEngine(
                connection.sequencers.get(kind, InOrder), quiet_ns=0
            )
            if KINDS[kind].has_state:
                series.follow_state()
        is_in_doubt = self._received_ns < self._doubt_until_ns
        if is_in_doubt and any(one.timestamp == one.received_at for one in event.messages):
            # It may have waited in the connection, and only its time of receipt is known.
            series.break_run()
        series.on_messages(event.messages, self._received_ns)
        for message in series.take_rows():
            self._sink.on_row(event.ticker, kind, message.SerializeToString())
