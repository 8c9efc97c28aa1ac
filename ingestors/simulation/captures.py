"""Loads captures of exchange traffic as markets that the simulation can replay.

A connection's URL, or its fragment, names the exchange. The exchange's adapter parses the books, and also the trades
unless a stand-in has ``read_captured``. Trades without ids are numbered from 1. The lines are described in
``relay.files.capture_lines``.
"""

from __future__ import annotations

import gzip
import re
import zlib
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from itertools import chain
from pathlib import Path

import msgspec

from ingestors.simulation.books.recorded import RecordedBook
from ingestors.simulation.replay import ReplayedMarket, TradeRow, replayed_trades
from ingestors.simulation.stand_in import StandIn, stand_ins
from relay.config.exchanges import registered_exchanges
from relay.errors import PeerError, SettingsError
from relay.files.captures import CapturedTick, CaptureOptions, exchange_from_url, is_capture, read_captures
from relay.model.contracts import is_contract
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.model.scaled import parse_number
from relay.model.tickers import parse_ticker
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["captured_row", "is_capture", "load_captures"]

_TRADE_WORDS = re.compile(rb'[Tt]rades?"|match"')
"""Matches messages that may contain trades. Others are not decoded, since most of a capture is order books."""
_CONNECTED = re.compile(rb"\S+ <-> ")


def load_captures(path: Path) -> list[ReplayedMarket]:
    """Return a replayed market for each market with trades or a book.

    The live replay starts after the last trade that was sent in a subscription's snapshot.

    Raises:
        SettingsError: the file is not a capture, or has neither trades nor books.
    """
    readers: dict[str, list[StandIn]] = {}
    for exchange, one in stand_ins().values():
        if one.read_captured:
            readers.setdefault(exchange, []).append(one)
    expected = f"expected captured traffic of {', '.join(registered_exchanges())} (gzip, one line a message)"
    if not path.is_file():
        raise SettingsError(f"{expected}; there is no file {path}")
    try:
        with gzip.open(path) as lines:
            first = lines.readline()
            if not _CONNECTED.match(first) or not (b"#" in first or _exchange_of(first, registered_exchanges())):
                raise SettingsError(f"{expected}; {path} begins with {first[:60]!r}")
            rows, repeats_ns = _stand_in_trades(readers, chain([first], lines))
    except (OSError, EOFError, zlib.error, msgspec.DecodeError, PeerError, LookupError, ValueError) as error:
        raise SettingsError(f"{expected}; {path} cannot be read: {error}") from error
    found = _RowCollector(ignored=readers)
    read_captures([path], CaptureOptions(), found)
    rows |= {ticker: _trade_rows(ticks) for ticker, ticks in found.ticks.items()}
    first_ns = min((row.time_ns for own in rows.values() for row in own), default=1)
    live_ns = max(repeats_ns, default=first_ns - 1)
    books = {
        ticker: RecordedBook(own)
        for ticker, own in found.rows.items()
        if any(row.kind == BookUpdate.SNAPSHOT for row in own)
    }
    if not rows and not books:
        raise SettingsError(f"{expected}; {path} holds no trades and no book")
    # Start the replay just before each book's snapshot, which may share its time with the first delta.
    live_ns = min([*([live_ns] if rows else []), *(book.times_ns[0] - 1 for book in books.values())])
    return [
        replayed_trades(
            parse_ticker(ticker),
            rows.get(ticker, ()),
            live_ns=live_ns,
            book=books.get(ticker),
            contract_size=found.sizes.get(ticker),
        )
        for ticker in dict.fromkeys([*rows, *books])
    ]


def _exchange_of(line: bytes, names: Collection[str]) -> str:
    return exchange_from_url(line.partition(b" ")[0].decode(errors="replace"), names)


def _trade_rows(ticks: Iterable[CapturedTick]) -> list[TradeRow]:
    return [
        TradeRow(count if one.number is None else one.number, one.time_ns, one.price, one.amount, one.taker_buy)
        for count, one in enumerate(sorted(ticks, key=lambda one: one.time_ns), 1)
    ]


class _RowCollector:
    """Collects what the adapters read: the rows of books, and the trades of all but the ``ignored`` exchanges."""

    def __init__(self, *, ignored: Container[str]) -> None:
        self._ignored = ignored
        self.ticks: dict[str, list[CapturedTick]] = {}
        self.sizes: dict[str, Decimal] = {}
        self.rows: dict[str, list[BookUpdate]] = {}

    def on_row(self, ticker: str, kind: str, body: bytes) -> None:
        if kind == BOOK.name:
            self.rows.setdefault(ticker, []).append(BookUpdate.FromString(body))

    def on_tick(self, ticker: str, tick: CapturedTick) -> None:
        if ticker.rpartition(".")[2] in self._ignored:
            return
        self.ticks.setdefault(ticker, []).append(tick)
        if tick.quote_amount and ticker not in self.sizes:
            is_inverse = (parsed := parse_ticker(ticker)).settle_asset == parsed.base
            self.sizes[ticker] = tick.quote_amount / tick.amount / (1 if is_inverse else tick.price)

    def on_count(self, ticker: str, name: str) -> None:
        """Ignore the count."""

    def on_proved(self, ticker: str, kind: str, within: Range) -> None:
        """Ignore the proved range."""

    def on_book_lost(self, ticker: str, until_ns: int) -> None:
        """Ignore the loss."""

    def on_corrected(self, correction: str) -> None:
        """Ignore the correction."""


def _stand_in_trades(
    readers: Mapping[str, Sequence[StandIn]], lines: Iterable[bytes]
) -> tuple[dict[str, list[TradeRow]], list[int]]:
    """Return the trades that the stand-ins parse, by ticker, and the times of those from subscription snapshots."""
    rows: dict[str, list[TradeRow]] = {}
    repeats_ns: list[int] = []
    for exchange, url, value in _trade_messages(lines, readers):
        reads = (one.read_captured for one in readers[exchange] if one.read_captured and one.reads(url))
        for symbol, row, is_repeat in (trade for read in reads for trade in read(value)):
            rows.setdefault(f"{symbol}.{exchange}", []).append(row)
            if is_repeat:
                repeats_ns.append(row.time_ns)
    for ticker, own in rows.items():
        # If a contract has aggregates, which have ids, drop its single trades, which duplicate them.
        kept = [row for row in own if row.trade_id or not is_contract(ticker)] or own
        rows[ticker] = [row if row.trade_id else replace(row, trade_id=n) for n, row in enumerate(kept, 1)]
    return rows, repeats_ns


def _trade_messages(lines: Iterable[bytes], names: Collection[str]) -> Iterator[tuple[str, str, object]]:
    """Return the messages that may hold trades, each with its exchange and URL; numbers keep their digits."""
    decoder = msgspec.json.Decoder(float_hook=Decimal)
    exchange = ""
    url = ""
    for line in lines:
        head, _, text = line.partition(b": ")
        if _CONNECTED.match(line):
            exchange = _exchange_of(line, names)
            url = line.partition(b" ")[0].decode(errors="replace")
        elif exchange and head.replace(b".", b"", 1).isdigit() and _TRADE_WORDS.search(text):
            yield exchange, url, decoder.decode(text)


def captured_row(trade_id: int, time_ns: int, price: str, size: str, *, taker_buy: bool) -> TradeRow:
    """Return a trade from the texts of a message; the id is 0 where the exchange sends none."""
    return TradeRow(trade_id, time_ns, parse_number(price), parse_number(size), taker_buy)
