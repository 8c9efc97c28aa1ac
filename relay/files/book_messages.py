"""Reads the book files of Bybit's and OKX's archives, one message a line, into a book's journal.

Both a fetch and ``relay import`` use this module. The files have no times of receipt.
"""

from __future__ import annotations

import re
import zipfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO

import msgspec
import pyarrow as pa

from relay.errors import SettingsError
from relay.files.books import misdated_counts
from relay.files.content import FileContent
from relay.files.contracts import strip_contract_suffix
from relay.files.messages import MessageRows, clear_receipt_times
from relay.files.source import OtherMarketError
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.validity import BEFORE_SNAPSHOT, STEP_NS
from relay.model.kinds.registry import BOOK
from relay.model.market_names import is_name_of_market
from relay.model.periods import MILLISECOND_NS
from relay.model.tickers import Ticker
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN
from relay.model.venues import native_symbols

__all__ = ["UNPACKING_ERRORS", "BookFile", "BookMessages", "is_book_file", "line_blocks", "open_book_content"]

UNPACKING_ERRORS = (OSError, EOFError, zlib.error, zipfile.BadZipFile)
_BLOCK_BYTES = 2**20
_LINE_BYTES_MAX = 16 * 2**20
_TOPIC = re.compile(rb'\s*\{[^\n]*?"topic": ?"orderbook\.(\d{1,4})\.([^"]+)"')
_INSTRUMENT = re.compile(rb'\s*\{(?=[^\n]*"action": ?"(?:snapshot|update)")(?![^\n]*"arg")[^\n]*?"instId": ?"([^"]+)"')
_MEMBER = re.compile(r"(.+)-L2orderbook-")
_REMEMBERED_LINES = 100_000
_NO_LEVELS = msgspec.Raw(b"[]")

_Update = tuple[str, bool, int, int, int | None, msgspec.Raw, msgspec.Raw]
"""Market, whether it is a snapshot, its time and the time of sending in milliseconds, sequence, bids and asks."""


# {"topic": "orderbook.200.BTCUSDT", "type": "delta", "ts": 1700006400105, "cts": 1700006400100,
#  "data": {"s": "BTCUSDT", "b": [["5.1", "2"]], "a": [], "u": 7, "seq": 90}}
class _BybitLevels(msgspec.Struct, gc=False):
    s: str
    u: int
    b: msgspec.Raw = _NO_LEVELS
    a: msgspec.Raw = _NO_LEVELS


class _BybitLine(msgspec.Struct, gc=False):
    type: str
    ts: int
    data: _BybitLevels
    cts: int | None = None


# {"instId": "BTC-USDT", "action": "update", "ts": "1700006400100", "asks": [["5.2", "3", "1"]], "bids": []}
class _OkxLine(msgspec.Struct, gc=False, rename="camel"):
    inst_id: str
    action: str
    ts: int
    bids: msgspec.Raw = _NO_LEVELS
    asks: msgspec.Raw = _NO_LEVELS


_BYBIT_LINES = msgspec.json.Decoder(_BybitLine)
_OKX_LINES = msgspec.json.Decoder(_OkxLine, strict=False)


def _parse_bybit_update(text: bytes) -> _Update:
    line = _BYBIT_LINES.decode(text)
    data = line.data
    return data.s, line.type == "snapshot", line.cts or line.ts, line.ts, data.u, data.b, data.a


def _parse_okx_update(text: bytes) -> _Update:
    line = _OKX_LINES.decode(text)
    return line.inst_id, line.action == "snapshot", line.ts, line.ts, None, line.bids, line.asks


def is_book_file(path: Path) -> bool:
    """Return whether a file, plain or compressed, holds book messages of Bybit's or OKX's archive."""
    try:
        head = FileContent(path).head
    except (*UNPACKING_ERRORS, SettingsError):
        return False
    return bool(_TOPIC.match(head) or _INSTRUMENT.match(head))


def open_book_content(path: Path, ticker: Ticker, *, symbol: str = "") -> FileContent:
    """Open one market's content of a book file.

    OKX packs the books of all futures of a family into one tar archive, with a member for each.
    """

    def is_wanted(member: str) -> bool:
        found = _MEMBER.match(member)
        return found is None or _symbol_matches_ticker(found[1], ticker, symbol)

    content = FileContent(path, is_wanted=is_wanted)
    # If the market has no member, open another member, so that the error can show what the file holds.
    return content if content.head else FileContent(path)


def line_blocks(text: IO[bytes]) -> Iterator[list[bytes]]:
    """Yield the lines, a megabyte at a time. An overlong one comes in pieces, which are bad lines."""
    while block := text.read(_BLOCK_BYTES):
        yield (block + text.readline(_LINE_BYTES_MAX)).split(b"\n")


class BookMessages:
    """Rebuilds the book from one file. After a missing or bad line, the book is unknown until the next snapshot.

    Args:
        store: gets the serialized, numbered rows. Their ``received_at`` is the time of sending, by which the journal
            checks the timestamps; it must not be stored.
        symbol: the exchange's name of the market, if the caller knows it.

    Attributes:
        counts: the numbers of snapshots, skipped updates and losses, by their description in the report.
        lost_until_ns: the time of the last line so far, if the book is unknown there.

    Raises:
        SettingsError: the file is of another format or market.
    """

    def __init__(
        self, content: FileContent, ticker: Ticker, store: Callable[[bytes], None], *, symbol: str = ""
    ) -> None:
        if found := _TOPIC.match(content.head):
            exchange = "BYBIT"
            self._parse = _parse_bybit_update
            self._depth = int(found[1])
            self._symbol = found[2].decode(errors="replace")
        elif found := _INSTRUMENT.match(content.head):
            exchange = "OKX"
            self._parse = _parse_okx_update
            is_deep = "5000lv" in content.path.name or content.head.partition(b"\n")[0].count(b"[") > 802
            self._depth = 5_000 if is_deep else 400
            self._symbol = found[1].decode(errors="replace")
        else:
            raise SettingsError(f"expected a book message in each line, found {content.head[:60]!r}")
        if exchange != ticker.exchange or not _symbol_matches_ticker(self._symbol, ticker, symbol):
            raise OtherMarketError(
                f"expected books of {ticker}, found those of {self._symbol[:40]} on {exchange}; pass that market's "
                "ticker, or its name as --symbol"
            )
        self.layout = f"{exchange.lower()}-books"
        self.counts: Counter[str] = Counter()
        self.lost_until_ns = 0
        self._journal = BookJournal(str(ticker), store=store)
        self._recent_hashes: set[int] = set()
        self._earlier_hashes: set[int] = set()

    @property
    def time_ns(self) -> int:
        """The exchange time up to which updates have been applied to the book."""
        return self._journal.time_ns

    def apply_lines(self, lines: Iterable[bytes]) -> None:
        """Apply the next lines to the book. A line that cannot be parsed invalidates the book."""
        for line in lines:
            try:
                self._apply_line(line)
            except ValueError:
                if line.strip():
                    self._invalidate_book("a bad line")

    def end(self) -> None:
        """Mark the end of the file, after which the book is unknown."""
        self._journal.invalidate("the file ends", self._journal.received_ns)
        self.counts += misdated_counts(self._journal)

    def _apply_line(self, line: bytes) -> None:
        symbol, is_snapshot, time_ms, sent_ms, sequence, bids, asks = self._parse(line)
        time_ns = time_ms * MILLISECOND_NS
        sent_ns = sent_ms * MILLISECOND_NS
        is_dated = TIME_NS_MIN <= time_ns < TIME_NS_MAX and TIME_NS_MIN <= sent_ns < TIME_NS_MAX
        if symbol != self._symbol or not is_dated or not 0 <= (sequence or 0) < 2**63:
            raise ValueError("another market, or an impossible number")
        journal = self._journal
        levels = journal.levels
        if sequence is None and self._is_repeated(line, time_ns):
            self.counts["repeated updates, skipped"] += 1
        elif is_snapshot:
            self._apply_snapshot(bytes(bids), bytes(asks), time_ns, sent_ns, sequence)
        elif levels is None:
            self.counts["updates without a known book, skipped"] += 1
        elif sequence is None or sequence - 1 == journal.sequence:
            journal.advance(time_ns, sent_ns)
            levels.apply_json(bytes(bids), bytes(asks), self._depth)
            journal.delta(levels, time_ns, sent_ns, sequence)
            if journal.levels is None:
                self.counts["books that stayed crossed for 5 s, unavailable until the next snapshot"] += 1
        elif sequence <= (journal.sequence or 0) and time_ns <= journal.time_ns:
            self.counts["repeated updates, skipped"] += 1
        else:
            self._invalidate_book("a missing update")
        self.lost_until_ns = time_ns if journal.levels is None else 0

    def _is_repeated(self, line: bytes, time_ns: int) -> bool:
        """Return whether an out-of-order line is a repeat. Without sequence numbers, only its text can show that."""
        key = hash(line)
        if time_ns < self._journal.time_ns and (key in self._recent_hashes or key in self._earlier_hashes):
            return True
        if len(self._recent_hashes) == _REMEMBERED_LINES:
            self._earlier_hashes = self._recent_hashes
            self._recent_hashes = set()
        self._recent_hashes.add(key)
        return False

    def _apply_snapshot(self, bids: bytes, asks: bytes, time_ns: int, sent_ns: int, sequence: int | None) -> None:
        journal = self._journal
        before = journal.levels
        levels = PriceLevels(0, 0) if before is None else PriceLevels(*before.decimals)
        levels.apply_json(bids, asks, self._depth)
        levels.take_changes()
        if before is not None and not self._is_continuous(before, levels, time_ns, sequence):
            self.counts["snapshots after lost updates, with a gap before them"] += 1
            journal.invalidate(BEFORE_SNAPSHOT, sent_ns)
        journal.snapshot(levels, time_ns, sent_ns, sequence, depth=self._depth)
        self.counts["book snapshots"] += 1

    def _is_continuous(self, before: PriceLevels, snapshot: PriceLevels, time_ns: int, sequence: int | None) -> bool:
        """Return whether no update is missing before a snapshot. The snapshot may itself replace one update."""
        journal = self._journal
        if sequence is not None:
            return sequence - (journal.sequence or 0) in (0, 1)
        return time_ns - journal.time_ns <= STEP_NS or snapshot.encode(0) == before.encode(0)

    def _invalidate_book(self, cause: str) -> None:
        if self._journal.levels is not None:
            self.counts[f"books lost to {cause}, unavailable until the next snapshot"] += 1
            self._journal.invalidate(f"the file has {cause}", self._journal.received_ns)


class BookFile:
    """A whole file as rows of ``market.books``. Every method raises ``SettingsError``."""

    def __init__(self, path: Path, ticker: Ticker, *, symbol: str = "") -> None:
        self._rows = MessageRows(BOOK)
        try:
            self.content = open_book_content(path, ticker, symbol=symbol)
            self.book = BookMessages(self.content, ticker, self._rows.add, symbol=symbol)
        except SettingsError as error:
            raise SettingsError(f"{path}: {error}") from error
        except UNPACKING_ERRORS as error:
            raise SettingsError(f"{path} is damaged: {error}; download it again") from error

    def tables(self) -> Iterator[pa.Table]:
        """Yield the rows in bounded memory."""
        try:
            with self.content.open() as text:
                for lines in line_blocks(text):
                    self.book.apply_lines(lines)
                    if self._rows.is_full:
                        yield clear_receipt_times(self._rows.take())
        except UNPACKING_ERRORS as error:
            raise SettingsError(f"{self.content.path} is damaged: {error}; download it again") from error
        self.book.end()
        if len(self._rows):
            yield clear_receipt_times(self._rows.take())


def _symbol_matches_ticker(symbol: str, ticker: Ticker, stated: str) -> bool:
    """Return whether a symbol names the ticker. OKX's symbols distinguish spot from contracts; Bybit's do not."""
    if stated:
        return symbol == stated
    if symbol in native_symbols(ticker):
        return True
    if ticker.exchange == "OKX" and (symbol.count("-") > 1) != bool(ticker.settle):
        return False
    return is_name_of_market(strip_contract_suffix(symbol, ticker), ticker)
