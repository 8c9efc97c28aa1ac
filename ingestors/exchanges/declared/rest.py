"""Makes the declared REST calls: recent and past trades, a book's snapshot, and best prices."""

from __future__ import annotations

import re
import string
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import cast
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from ingestors.clock import Clock
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.declared.declaration import PastTradesCall, RestCall
from ingestors.exchanges.declared.events import position_of, quote_of, trade_of
from ingestors.exchanges.declared.fields import MessageRow
from ingestors.exchanges.declared.templates import FIELD_ERRORS, MessageTemplate, MismatchError, TextPattern
from ingestors.exchanges.definition import BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.past.trade_pages import PageCursor
from ingestors.exchanges.trade_paging import read_recent
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.values import BookChange, LiveTrade
from relay.model.periods import DAY_NS, MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["RestCaller", "snapshot_of", "symbol_in_url"]


def symbol_in_url(declared_url: str, variables: Mapping[str, str], url: str) -> str | None:
    """Return the ``$symbol`` or ``$symbols`` that a URL asks for, which may be empty; None if it is another call's."""
    declared = urlsplit(declared_url)
    asked = urlsplit(url)
    path = re.search(f"{TextPattern(declared.path.rstrip('/'), variables).expression}$", asked.path.rstrip("/"))
    if path is None:
        return None
    found = {name: unquote(value) for name, value in path.groupdict().items()}
    query = dict(parse_qsl(asked.query))
    for key, value in parse_qsl(declared.query):
        if "$" in value:
            if (values := TextPattern(value, variables).read(query.get(key))) is None:
                return None
            found |= values
    return next(iter(found.values()), "")


def snapshot_of(row: MessageRow, ticker: str, received_ns: int, *, limit: int) -> BookChange:
    """Return the book in a REST answer."""
    change = BookChange(ticker, row.bids, row.asks, row.time_ns, received_ns, is_snapshot=True, limit=limit)
    change.sequence = position_of(row)
    return change


class RestCaller:
    """Makes one declared call. Its methods raise ``ExchangeError``."""

    def __init__(self, call: RestCall, variables: Mapping[str, str], host: HostClient, clock: Clock) -> None:
        self._call = call
        self._variables = variables
        self._answer = MessageTemplate(call.answer, variables)
        self._has_amounts = not self._answer.names.isdisjoint({"bids", "bid_amount"})
        self._host = host
        self._clock = clock

    async def recent_trades(self, listing: Listing) -> Sequence[LiveTrade]:
        """Return the newest trades, oldest first."""
        return self._trades(await self._rows(self._call.url, listing.socket_symbol), listing)

    async def past_trades(self, listing: Listing, window: Range, cursor: PageCursor | None) -> Sequence[LiveTrade]:
        """Return the newest trades of a range, oldest first. The call must be a ``PastTradesCall``."""
        values: dict[str, object] = {
            "since_s": window.start_ns // SECOND_NS,
            "since_ms": window.start_ns // MILLISECOND_NS,
            "until_s": window.end_ns // SECOND_NS,
            "until_ms": window.end_ns // MILLISECOND_NS,
            "until_iso": format_ns(window.end_ns),
        }
        return await self._past_trades(listing, values, cursor)

    async def trades_of_day(
        self, listing: Listing, days_ago: int, until_ns: int, cursor: PageCursor | None
    ) -> Sequence[LiveTrade]:
        """Return a day's newest trades before a time of day, oldest first. The call must be a daily one."""
        time_of_day = "" if until_ns >= DAY_NS or cursor else format_ns(until_ns)[11:19]
        return await self._past_trades(listing, {"days_ago": days_ago or "", "until_hms": time_of_day}, cursor)

    async def _past_trades(
        self, listing: Listing, values: dict[str, object], cursor: PageCursor | None
    ) -> Sequence[LiveTrade]:
        call = cast("PastTradesCall", self._call)
        if cursor is not None and not call.cursor:
            return ()
        url = call.url
        if cursor is not None:
            url += f"&{call.cursor}"
            values |= {"before_id": quote(cursor.before_id), "offset": cursor.offset}
        filled = string.Template(url).safe_substitute(values)
        return self._trades(await self._rows(filled, listing.socket_symbol), listing)

    def _trades(self, rows: list[MessageRow | None], listing: Listing) -> Sequence[LiveTrade]:
        times_ns = [row.time_ns for row in rows if row is not None]
        if times_ns and times_ns[0] < times_ns[-1]:
            rows.reverse()
        # An empty row is an invalid trade, at which reading stops.
        wanted = [row or MessageRow() for row in rows if row is None or row.is_wanted]
        return read_recent(wanted, trade_of, listing=listing, received_ns=self._clock.wall_ns())

    async def snapshot(self, listing: Listing) -> BookChange:
        """Return a market's book."""
        rows = await self._rows(self._call.url, listing.socket_symbol)
        if not rows or rows[0] is None:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, f"expected a book of {listing.ticker}, got none"))
        received_ns = self._clock.wall_ns()
        return snapshot_of(rows[0], str(listing.ticker), received_ns, limit=self._call.rows_max)

    def best_prices(self) -> BestPrices:
        """Return the call as a source of best prices."""
        names = string.Template(self._call.url).get_identifiers()
        is_single = "symbol" in names and self._call.shared_as is None
        markets_max = 1 if is_single else self._call.rows_max or None
        return BestPrices(self._quotes, markets_max, is_price_only=not self._has_amounts)

    async def _quotes(self, listings: Sequence[Listing]) -> list[Quote]:
        call = self._call
        by_symbol = {listing.socket_symbol: listing for listing in listings}
        url = call.url_for_one if call.url_for_one and len(listings) == 1 else call.url
        names = [",".join(by_symbol)] if call.shared_as is None else sorted(set(map(call.shared_as, listings)))
        quotes = []
        for name in names:
            for row in await self._rows(url, name):
                if row is None or (listing := by_symbol.get(row.symbol or name)) is None:
                    continue
                if not self._has_amounts:
                    row.bid_amount = row.ask_amount = "1"
                with suppress(*FIELD_ERRORS):
                    quotes.append(quote_of(row, Scale.of(listing), self._clock.wall_ns()))
        return quotes

    async def _rows(self, url: str, symbol: str) -> list[MessageRow | None]:
        escaped = quote(symbol, safe=",")
        filled = urlsplit(string.Template(url).substitute(self._variables, symbol=escaped, symbols=escaped))
        query: dict[str, str | int] = dict(parse_qsl(filled.query))
        answer = await self._host.get(filled.path, query, weight=self._call.weight, endpoint=urlsplit(url).path)
        try:
            rows = self._answer.read_leniently(answer.json)
            if rows and not any(rows):
                # No row is readable, so the form has changed. Reading strictly names the difference.
                self._answer.read(answer.json)
        except MismatchError as error:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, f"the answer of {filled.path}: {error}")) from error
        return rows
