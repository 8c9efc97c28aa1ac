"""Bybit's history of funding, open interest, and mark and index candles. Its bounds are inclusive."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from ingestors.engine.values import EXACT, Listing
from ingestors.exchanges.ccxt.funding import CcxtFunding
from ingestors.exchanges.definition import AdapterContext, OpenSources, RestSide
from ingestors.exchanges.numbers import as_list, as_object, number
from ingestors.exchanges.past.contract_rows import open_interest, price_candle, read_page
from ingestors.exchanges.past.grid import GridPages
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING, INDEX, MARK, OPEN_INTEREST
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range

__all__ = ["PAST"]

_PAGE_ROWS = 200
_CANDLE_ROWS = 1_000


async def _fetch_rows(rest: RestSide, path: str, listing: Listing, query: dict[str, str | int]) -> list[Any]:
    assert rest.host is not None  # noqa: S101 - rest_through_ccxt opens one
    market = {"category": listing.segment, "symbol": listing.listed_as}
    answer = as_object((await rest.host.get(f"/v5/market/{path}", query | market)).json, path)
    return as_list(as_object(answer.get("result"), path).get("list"), path)


async def _fetch_open_interest(rest: RestSide, listing: Listing, within: Range) -> Sequence[Any]:
    query: dict[str, str | int] = {"intervalTime": "5min", "limit": _PAGE_ROWS}
    query["startTime"] = within.start_ns // MILLISECOND_NS
    query["endTime"] = within.end_ns // MILLISECOND_NS - 1
    return read_page(await _fetch_rows(rest, "open-interest", listing, query), _parse_open_interest)


# "Get Open Interest": {"openInterest": "161", "singleOpenInterest": "80.5", "timestamp": "1700006400000"}
def _parse_open_interest(row: Any) -> Any:
    """Read a sample of open interest. ``openInterest`` is the sum of both sides."""
    time_ms = row["timestamp"]
    return open_interest(time_ms, row.get("singleOpenInterest") or str(EXACT.divide(number(row["openInterest"]), 2)))


# "Get Mark Price Kline", and the same of the index: {"result": {"list": [["1700006400000", "5", "7", "4", "6"]]}}
async def _fetch_price_candles(kind: Kind, rest: RestSide, listing: Listing, within: Range) -> Sequence[Any]:
    query: dict[str, str | int] = {"interval": "1", "limit": _CANDLE_ROWS}
    query["start"] = within.start_ns // MILLISECOND_NS
    query["end"] = within.end_ns // MILLISECOND_NS - 1
    return read_page(await _fetch_rows(rest, f"{kind.name}-price-kline", listing, query), partial(price_candle, kind))


def _open_interest_sources(_context: AdapterContext[Any], rest: RestSide) -> list[GridPages]:
    return [GridPages(partial(_fetch_open_interest, rest), OPEN_INTEREST.row_seconds, _PAGE_ROWS)]


def _open_candles(kind: Kind, _context: AdapterContext[Any], rest: RestSide) -> list[GridPages]:
    return [GridPages(partial(_fetch_price_candles, kind, rest), kind.row_seconds, _CANDLE_ROWS)]


PAST: OpenSources = {
    FUNDING.name: CcxtFunding(_PAGE_ROWS),
    OPEN_INTEREST.name: _open_interest_sources,
    MARK.name: partial(_open_candles, MARK),
    INDEX.name: partial(_open_candles, INDEX),
}
