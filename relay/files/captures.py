"""The types and functions that the capture readers and ``relay import`` share.

The lines are described in ``capture_lines``. The exchanges' adapters read them; see ``ingestors/captures/reader.py``.
"""

from __future__ import annotations

import re
import zipfile
import zlib
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from decimal import Decimal
from itertools import permutations
from pathlib import Path
from typing import NamedTuple, Protocol

from relay.errors import SettingsError
from relay.files.collector_lines import is_collector_file
from relay.files.content import FileContent
from relay.files.raw.extract import StoredBook
from relay.model.ranges import Range
from relay.plugins import entry_points_of

__all__ = [
    "BookBefore",
    "CaptureOptions",
    "CaptureSink",
    "CapturedTick",
    "ReadCapture",
    "captured_tickers",
    "exchange_from_url",
    "is_capture",
    "read_captures",
    "unmatched_corrections",
]

_HOST_LABELS_MAX = 8
_FIRST_LINE = re.compile(rb"\S+://\S+ (<-|->|<->|<=>) |[\d.]{9,}: |configuration: ")


class CaptureOptions(NamedTuple):
    """Facts that a capture may lack. A value of None is inferred from its messages.

    Attributes:
        depth: the book depth of the subscription, or the level limit of a REST snapshot.
        price_decimals, amount_decimals: the precisions at which a checksum writes numbers.
    """

    depth: int | None = None
    price_decimals: int | None = None
    amount_decimals: int | None = None


class CapturedTick(NamedTuple):
    """A trade; ``number`` is None if the exchange has sent no id. ``quote_amount`` is set if the unit is unusual."""

    number: int | None
    time_ns: int
    price: Decimal
    amount: Decimal
    taker_buy: bool
    quote_amount: Decimal | None = None
    exchange_trade_id: str = ""
    is_block: bool | None = None
    received_ns: int | None = None
    sequence: int | None = None


class CaptureSink(Protocol):
    """Receives the records of a capture, in the capture's order."""

    def on_tick(self, ticker: str, tick: CapturedTick) -> None:
        """Receive a trade, which may be a duplicate."""

    def on_row(self, ticker: str, kind: str, body: bytes) -> None:
        """Receive a numbered, serialized message of a data kind other than trades."""

    def on_count(self, ticker: str, name: str) -> None:
        """Increment the report's counter ``name``. The ticker is empty if it is not known."""

    def on_proved(self, ticker: str, kind: str, within: Range) -> None:
        """Record a time range in which no row is missing."""

    def on_book_lost(self, ticker: str, until_ns: int) -> None:
        """Record that a book is still unknown when its connection ends."""

    def on_corrected(self, correction: str) -> None:
        """Record that a correction of the adapter has changed one of the ingestor's raw messages."""


BookBefore = Callable[[str, int], StoredBook | None]
"""Returns the book of a ticker's last stored update up to a time, if there is one."""
ReadCapture = Callable[[Iterable[Path], CaptureOptions, CaptureSink, BookBefore | None], None]


def is_capture(path: Path) -> bool:
    """Return whether a file is a capture, plain or compressed."""
    try:
        head = FileContent(path).head
    except FileNotFoundError:
        # Treat a missing .gz file as a capture, so that the error says it is missing instead of asking for --ticker.
        return path.suffix == ".gz"
    except OSError, EOFError, zlib.error, zipfile.BadZipFile, SettingsError:
        return False
    return _FIRST_LINE.match(head) is not None or is_collector_file(head)


def exchange_from_url(url: str, names: Collection[str]) -> str:
    """Return the exchange that a connection's URL, or its fragment, names; empty for none."""
    address, _, fragment = url.upper().partition("#")
    if fragment:
        return fragment if fragment in names else ""
    # A name can span the parts of a host in any order: futures.kraken.com is KRAKENFUTURES, and not KRAKEN.
    labels = address.partition("://")[2].partition("/")[0].partition(":")[0].split(".")
    joined = {first + second for first, second in permutations(labels[:_HOST_LABELS_MAX], 2)}
    host = ".".join(labels)
    # The host decides before the path, whose streams may contain a name: "aggregate" has GATE.
    named = [name for name in names if name in joined or name in host] or [name for name in names if name in address]
    return max(named, key=len, default="")


def read_captures(
    paths: Iterable[Path], options: CaptureOptions, sink: CaptureSink, book_before: BookBefore | None = None
) -> None:
    """Read captures into a sink. The adapters are in a higher layer, so they are loaded through an entry point.

    Args:
        book_before: lets a file without a snapshot continue a stored book.
    """
    read: ReadCapture = entry_points_of("relay.readers")["captures"].load()
    read(paths, options, sink, book_before)


class _TickerCollector(set[str]):
    def on_tick(self, ticker: str, tick: CapturedTick) -> None:  # noqa: ARG002 - the port's signature
        self.add(ticker)

    def on_row(self, ticker: str, kind: str, body: bytes) -> None:  # noqa: ARG002 - the port's signature
        self.add(ticker)

    def on_count(self, ticker: str, name: str) -> None:
        """Ignore the count; only tickers are collected."""

    def on_proved(self, ticker: str, kind: str, within: Range) -> None:
        """Ignore the range; only tickers are collected."""

    def on_book_lost(self, ticker: str, until_ns: int) -> None:
        """Ignore the lost book; only tickers are collected."""

    def on_corrected(self, correction: str) -> None:
        """Ignore the correction; only tickers are collected."""


class _AllMatchedError(Exception):
    """Ends the reading of a capture early."""


class _CorrectionWatcher(_TickerCollector):
    def __init__(self, corrections: Iterable[str]) -> None:
        super().__init__()
        self.unmatched = dict.fromkeys(corrections)

    def on_corrected(self, correction: str) -> None:
        self.unmatched.pop(correction, None)
        if not self.unmatched:
            raise _AllMatchedError


def unmatched_corrections(path: Path, corrections: Collection[str]) -> list[str]:
    """Return those of some corrections that change no message of a capture, which is read until all have matched."""
    watcher = _CorrectionWatcher(corrections)
    if corrections:
        with suppress(_AllMatchedError):
            read_captures([path], CaptureOptions(), watcher)
    return list(watcher.unmatched)


def captured_tickers(path: Path) -> list[str]:
    """Return the markets of which a capture holds anything."""
    found = _TickerCollector()
    read_captures([path], CaptureOptions(), found)
    return sorted(found)
