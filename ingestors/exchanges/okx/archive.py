"""OKX's public files. Their paths have changed before, so each URL is looked up in OKX's file index."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from ingestors.exchanges.archives import ArchiveFile
from ingestors.exchanges.definition import AdapterContext, OpenSources, RestSide
from ingestors.exchanges.numbers import as_list, as_object
from ingestors.exchanges.past.files.downloads import AbsentFileError, Downloads
from ingestors.exchanges.past.files.source import NEIGHBORS_NS, FileSource, SwitchedOff, days_of, months_of
from ingestors.exchanges.past.funding import FundingPages
from ingestors.exchanges.past.port import PastSource, PastTask
from ingestors.fetch.engine.funding import INTERVAL_MAX_NS
from relay.config.public_data import switch_advice
from relay.errors import PeerError
from relay.model.kinds.registry import BOOK, TICK
from relay.model.periods import DAY_NS, HOUR_NS, MILLISECOND_NS
from relay.model.ranges import Range
from relay.model.sources import archive_source
from relay.model.times import parse_iso_ns
from relay.protocol.codes import ErrorCode

__all__ = ["ARCHIVED", "funding_sources", "trades_advice"]

_ARCHIVE_NAME = "okx-archive"
_SOURCE = archive_source("okx")
_FIRST_NS = parse_iso_ns("2021-08-01T00:00:00Z")
_UTC_OFFSET_NS = 8 * HOUR_NS
"""The offset of UTC+8, in which trade and funding files begin at midnight. Book files use UTC days."""
_API_RETENTION_NS = 80 * DAY_NS
"""How far back the API is relied on: a little less than the three months that it keeps."""
_TRADES = 1
_FUNDING = 3
_BOOKS = 4


def _file_name_prefix(task: PastTask) -> str:
    """Return the prefix of a market's file names. All futures of a family, including X-Perps, share their files."""
    name = task.listing.exchange_id
    return f"{name.rpartition('-')[0]}-futureschain" if task.listing.expires_ns else name


def _trade_files(task: PastTask, within: Range) -> Sequence[ArchiveFile]:
    days = days_of(within, ahead_ns=_UTC_OFFSET_NS)
    return [ArchiveFile(f"{_file_name_prefix(task)}-trades-{day}.zip", span) for day, span in days]


def _book_files(task: PastTask, within: Range) -> Sequence[ArchiveFile]:
    name = f"{_file_name_prefix(task)}-L2orderbook-400lv"
    return [ArchiveFile(f"{name}-{day}.tar.gz", span) for day, span in days_of(within)]


def _funding_files(task: PastTask, within: Range) -> Sequence[ArchiveFile]:
    months = months_of(within, ahead_ns=_UTC_OFFSET_NS)
    return [ArchiveFile(f"{task.listing.exchange_id}-fundingrates-{day:%Y-%m}.zip", span) for day, span in months]


# "Get historical market data":
# {"data": [{"details": [{"groupDetails": [{"filename": "BTC-USDT-trades-2026-03-05.zip", "url": "https://…"}]}]}]}
async def _locate(context: AdapterContext[Any], rest: RestSide, module: int, task: PastTask, file: ArchiveFile) -> str:
    assert rest.host is not None  # noqa: S101 - rest_through_ccxt opens one
    listing = task.listing
    query: dict[str, str | int] = {"module": module, "dateAggrType": "monthly" if module == _FUNDING else "daily"}
    if listing.ticker.settle:
        query["instType"] = "FUTURES" if listing.expires_ns else "SWAP"
        query["instFamilyList"] = listing.exchange_id.rpartition("-")[0]
    else:
        query["instType"] = "SPOT"
        query["instIdList"] = listing.exchange_id
    # Start the query a day early, so that it finds the file whichever time zone OKX's file index uses.
    query["begin"] = (file.span.start_ns - DAY_NS) // MILLISECOND_NS
    query["end"] = file.span.end_ns // MILLISECOND_NS
    answer = await task.ask(partial(rest.host.get, "/api/v5/public/market-data-history", query, weight=4))
    for group in as_list(as_object(answer.json, "an index").get("data"), "an index"):
        for market in as_list(as_object(group, "a group").get("details"), "markets"):
            for entry in as_list(as_object(market, "a market").get("groupDetails"), "files"):
                if _is_same_name(str(as_object(entry, "a file").get("filename")), file.path):
                    return _require_okx_host(str(entry.get("url")), context)
    raise AbsentFileError("no entry in the index")


def _is_same_name(listed: str, wanted: str) -> bool:
    """Compare file names. Funding files are called both ``fundingrates`` and ``fundingRate``."""
    return listed.lower().replace("rates-", "rate-") == wanted.lower().replace("rates-", "rate-")


def _require_okx_host(url: str, context: AdapterContext[Any]) -> str:
    """Return the URL if its host is OKX's. An answer must not send the ingestor to any other host."""
    found = urlsplit(url)
    index = urlsplit(context.config.url("trades_url"))
    is_okx = found.scheme == "https" and (found.hostname or "").endswith(".okx.com")
    if found[:2] == index[:2] or (is_okx and not context.config.simulation_url):
        return url
    raise PeerError(f"expected a file on okx.com in OKX's index, got {url[:100]!r}", code=ErrorCode.BAD_ANSWER)


def _file_source_factory(context: AdapterContext[Any], rest: RestSide, module: int) -> partial[FileSource]:
    downloads = Downloads(context.config, context.counters, context.transport)
    locate = partial(_locate, context, rest, module)
    return partial(FileSource, _SOURCE, downloads=downloads, first_ns=_FIRST_NS, locate=locate)


def trades_advice(context: AdapterContext[Any]) -> str:
    """Return how to switch on the archive of old trades; empty if it is on."""
    if _ARCHIVE_NAME in context.config.public_data:
        return ""
    return switch_advice(_ARCHIVE_NAME, "Its public archive has older ones as daily files")


def _open_trades(context: AdapterContext[Any], rest: RestSide) -> list[PastSource]:
    if _ARCHIVE_NAME not in context.config.public_data:
        return []
    source = _file_source_factory(context, rest, _TRADES)(
        "trades",
        "trades:NumberedTradeFiles",
        files=_trade_files,
        delay_ns=2 * DAY_NS,
        reach_ns=NEIGHBORS_NS,
        is_newest_first=False,
        api_ns=_API_RETENTION_NS,
    )
    return [source]


def _open_books(context: AdapterContext[Any], rest: RestSide) -> list[PastSource]:
    if _ARCHIVE_NAME not in context.config.public_data:
        return [SwitchedOff("books", switch_advice(_ARCHIVE_NAME, "Its public archive has them as daily files"))]
    source = _file_source_factory(context, rest, _BOOKS)
    return [source("books", "books:BookFiles", files=_book_files, delay_ns=3 * DAY_NS, is_noted=True)]


def funding_sources(context: AdapterContext[Any], rest: RestSide, api: FundingPages) -> list[PastSource]:
    """Return the funding sources: the archive, then the API. With the archive off, the API advises switching it on."""
    if _ARCHIVE_NAME not in context.config.public_data:
        advice = switch_advice(
            _ARCHIVE_NAME, "OKX's API keeps three months of funding. Its public archive has the rest"
        )
        return [replace(api, kept_ns=_API_RETENTION_NS, advice=advice)]
    source = _file_source_factory(context, rest, _FUNDING)(
        "settlements",
        "rows:FundingFiles",
        files=_funding_files,
        delay_ns=3 * DAY_NS,
        reach_ns=(INTERVAL_MAX_NS, INTERVAL_MAX_NS),
        api_ns=_API_RETENTION_NS,
        worth_ns=15 * DAY_NS,
    )
    return [source, api]


ARCHIVED: OpenSources = {TICK.name: _open_trades, BOOK.name: _open_books}
