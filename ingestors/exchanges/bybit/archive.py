"""Bybit's public archive: a file of trades and one of books for each market and UTC day."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from functools import partial
from typing import Any
from urllib.parse import quote

from ingestors.exchanges.archives import ArchiveFile
from ingestors.exchanges.definition import AdapterContext, OpenSources, RestSide
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.exchanges.past.files.source import FileSource, SwitchedOff, days_of
from ingestors.exchanges.past.port import PastSource, PastTask
from relay.config.public_data import switch_advice
from relay.model.kinds.registry import BOOK, TICK
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.sources import archive_source
from relay.model.times import parse_iso_ns

__all__ = ["ARCHIVED"]

_ARCHIVE_NAME = "bybit-archive"
_SOURCE = archive_source("bybit")
_FIRST_DAY_OF_200_LEVELS = date(2025, 8, 21)
_OVERHANG_NS = 30 * SECOND_NS
"""How far a book file may extend past midnight. It ends with the next file's first snapshot, after 1 or 2 s."""


def _book_files(root: str, task: PastTask, within: Range) -> Sequence[ArchiveFile]:
    symbol = quote(task.listing.exchange_id, safe="")
    category = task.listing.segment or "spot"
    files = []
    for day, span in days_of(within):
        depths = (500, 200) if category != "spot" and day < _FIRST_DAY_OF_200_LEVELS else (200, 500)
        usual, other = (f"{root}/orderbook/{category}/{symbol}/{day}_{symbol}_ob{one}.data.zip" for one in depths)
        files.append(ArchiveFile(usual, span, [ArchiveFile(other, span)]))
    return files


def _trade_files(root: str, task: PastTask, within: Range) -> Sequence[ArchiveFile]:
    symbol = quote(task.listing.exchange_id, safe="")
    head = f"{root}/trading/{symbol}/{symbol}" if task.listing.ticker.settle else f"{root}/spot/{symbol}/{symbol}_"
    return [ArchiveFile(f"{head}{day}.csv.gz", span) for day, span in days_of(within)]


def _open_books(context: AdapterContext[Any], _rest: RestSide) -> list[PastSource]:
    root = context.config.archive_url("books_archive_url", _ARCHIVE_NAME)
    if not root:
        return [SwitchedOff("books", switch_advice(_ARCHIVE_NAME, "Its public archive has them as daily files"))]
    source = FileSource(
        _SOURCE,
        "books",
        "books:BookFiles",
        Downloads(context.config, context.counters, context.transport),
        partial(_book_files, root),
        first_ns=parse_iso_ns("2023-01-01T00:00:00Z"),
        delay_ns=HOUR_NS // 2,
        reach_ns=(0, _OVERHANG_NS),
        is_noted=True,
    )
    return [source]


def _open_trades(context: AdapterContext[Any], _rest: RestSide) -> list[PastSource]:
    root = context.config.archive_url("archive_url", _ARCHIVE_NAME)
    if not root:
        return [SwitchedOff("trades", switch_advice(_ARCHIVE_NAME, "Its public archive has them as daily files"))]
    source = FileSource(
        _SOURCE,
        "trades",
        "trades:UnnumberedTradeFiles",
        Downloads(context.config, context.counters, context.transport),
        partial(_trade_files, root),
        first_ns=parse_iso_ns("2019-01-01T00:00:00Z"),
        delay_ns=3 * HOUR_NS // 2,
    )
    return [source]


ARCHIVED: OpenSources = {TICK.name: _open_trades, BOOK.name: _open_books}
