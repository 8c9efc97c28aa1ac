"""OKX's history of funding, open interest, and mark and index candles. Its bounds are exclusive."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from ingestors.engine.values import Listing
from ingestors.exchanges.ccxt.funding import CcxtFunding
from ingestors.exchanges.definition import AdapterContext, OpenSources, RestSide
from ingestors.exchanges.numbers import as_list, as_object
from ingestors.exchanges.okx.archive import funding_sources
from ingestors.exchanges.past.contract_rows import open_interest, price_candle, read_page
from ingestors.exchanges.past.grid import GridPages
from ingestors.exchanges.past.port import PastSource
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING, INDEX, MARK, OPEN_INTEREST
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range

__all__ = ["API_FUNDING", "PAST"]

_PAGE_ROWS = 100
_SAMPLES_KEPT_SECONDS = 1_440 * OPEN_INTEREST.row_seconds


async def _fetch_rows(rest: RestSide, path: str, query: dict[str, str | int], *, weight: int) -> list[Any]:
    assert rest.host is not None  # noqa: S101 - rest_through_ccxt opens one
    answer = await rest.host.get(f"/api/v5/{path}", query | {"limit": _PAGE_ROWS}, weight=weight)
    return as_list(as_object(answer.json, path).get("data"), path)


# "Get contract open interest history": {"data": [["1700006400000", "CONTRACTS", "COINS", "US DOLLARS"]]}
async def _fetch_open_interest(rest: RestSide, listing: Listing, within: Range) -> Sequence[Any]:
    query: dict[str, str | int] = {"instId": listing.listed_as, "period": "5m"}
    query["begin"] = within.start_ns // MILLISECOND_NS - 1
    query["end"] = within.end_ns // MILLISECOND_NS - 1
    rows = await _fetch_rows(rest, "rubik/stat/contracts/open-interest-history", query, weight=2)
    # OKX states the value in US dollars whatever the quote asset, so it is kept only for USD markets.
    has_value = listing.ticker.quote == "USD"
    return read_page(rows, lambda row: open_interest(row[0], row[1], row[3] if has_value else None))


# "Get mark price candlesticks history", likewise of the index: {"data": [["1700006400000", "5", "7", "4", "6", "1"]]}
async def _fetch_price_candles(kind: Kind, rest: RestSide, listing: Listing, within: Range) -> Sequence[Any]:
    query: dict[str, str | int] = {"instId": listing.listed_as if kind is MARK else listing.index_symbol, "bar": "1m"}
    query["before"] = within.start_ns // MILLISECOND_NS - 1
    query["after"] = within.end_ns // MILLISECOND_NS
    path = "market/history-mark-price-candles" if kind is MARK else "market/history-index-candles"
    return read_page(await _fetch_rows(rest, path, query, weight=2), partial(price_candle, kind))


API_FUNDING = CcxtFunding(_PAGE_ROWS, end="after")


def _open_funding(context: AdapterContext[Any], rest: RestSide) -> list[PastSource]:
    [api] = API_FUNDING(context, rest)
    return funding_sources(context, rest, api)


def _open_interest_sources(_context: AdapterContext[Any], rest: RestSide) -> list[GridPages]:
    return [
        GridPages(partial(_fetch_open_interest, rest), OPEN_INTEREST.row_seconds, _PAGE_ROWS, _SAMPLES_KEPT_SECONDS)
    ]


def _open_candles(kind: Kind, _context: AdapterContext[Any], rest: RestSide) -> list[GridPages]:
    return [GridPages(partial(_fetch_price_candles, kind, rest), kind.row_seconds, _PAGE_ROWS)]


PAST: OpenSources = {
    FUNDING.name: _open_funding,
    OPEN_INTEREST.name: _open_interest_sources,
    MARK.name: partial(_open_candles, MARK),
    INDEX.name: partial(_open_candles, INDEX),
}
