"""Kraken spot: the newest 720 candles, and trades for everything older. Cursors stay text."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import partial
from typing import Any

from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import EXACT, BarsPage, Capabilities, FetchedBar, Listing, ListingStatus, Trade, TradesPage
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.market_list import Listings, make_ticker, read_listings
from ingestors.exchanges.numbers import (
    as_list,
    as_object,
    increment,
    number,
    optional_number,
    read_bars,
    read_trades,
    seconds_ns,
    whole,
)
from ingestors.exchanges.port import StatisticsCall
from ingestors.exchanges.statistics_rows import by_native_symbol, read_statistics, trade_count
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from relay.model.periods import SECOND_NS
from relay.model.tickers import ASSET_ALIASES

__all__ = ["KrakenAdapter", "cursor_before", "pair_parameters", "parse_kraken_statistics"]

_PERIODS = (60, 300, 900, 1_800, 3_600, 14_400, 86_400, 1_296_000)
"""Native periods in seconds. Weeks are built from days, because Kraken's begin on Thursday and ours on Monday."""
_HISTORY_ROWS = 720
_TRADES_MAX = 1_000
_ROUNDING_NS = 100_000
"""The largest rounding error of a trade's time: Kraken gives old trades only four decimals of a second."""
_LAST_24_H = 1
"""The index of the 24-hour value in Kraken's ticker fields, which are ``[today, last 24 hours]``."""
_TOKENIZED = "tokenized_asset"
_NOT_OFFERED = (OutcomeKind.BAD_INTERVAL, OutcomeKind.BAD_SYMBOL, OutcomeKind.BLOCKED, OutcomeKind.UNKNOWN)
_STATUSES = {
    "online": ListingStatus.ACTIVE,
    "limit_only": ListingStatus.ACTIVE,
    "reduce_only": ListingStatus.ACTIVE,
    "post_only": ListingStatus.PRE,
    "delisted": ListingStatus.DELISTED,
}


class KrakenAdapter:
    """Implements :class:`~ingestors.exchanges.port.ExchangeAdapter`."""

    def __init__(self, host: HostClient, *, exchange: str = "KRAKEN") -> None:
        self._host = host
        self._listed_ns: dict[str, int | None] = {}
        self._altnames: dict[str, str] = {}
        self._capabilities = Capabilities(
            exchange=exchange,
            native_periods=_PERIODS,
            page_rows_max=_HISTORY_ROWS,
            bounds_end=False,
            sends_rows_before_start=True,
            start_inclusive=False,
            history_rows=_HISTORY_ROWS,
            trades_by_time=True,
            # Depending on the market, intervals without trades are sent as flat candles or omitted.
            sends_empty_buckets=False,
        )

    @property
    def capabilities(self) -> Capabilities:
        return self._capabilities

    async def server_time_ns(self) -> int:
        result = as_object(await self._fetch_result("Time", {}), "the server time")
        return seconds_ns(result.get("unixtime"))

    async def markets(self) -> Listings:
        pairs = as_object(await self._fetch_result("AssetPairs", {}), "AssetPairs")
        shares = await self._tokenized_pairs()
        entries = {
            name: {"altname": name, **entry, **({} if name in pairs else {"aclass_base": _TOKENIZED})}
            for name, entry in (*pairs.items(), *shares.items())
            if isinstance(entry, dict)
        }
        self._altnames = {name: str(entry["altname"]) for name, entry in entries.items()}
        return read_listings(list(entries.values()), self._listing, name_key="altname")

    async def _tokenized_pairs(self) -> dict[str, Any]:
        """Return the tokenized shares, which are listed only on request and not in every country."""
        try:
            result = await self._fetch_result("AssetPairs", {"aclass_base": _TOKENIZED}, name=_TOKENIZED)
            return as_object(result or {}, "AssetPairs")
        except ExchangeError as error:
            # Raise a temporary failure, because an empty result would make the tokenized shares look delisted.
            if error.outcome.kind not in _NOT_OFFERED:
                raise
            return {}

    async def fetch_bars_page(self, listing: Listing, wanted: BarsWanted) -> BarsPage:
        """Fetch candles. The endpoint's ``since`` is exclusive, and it takes no end."""
        since = wanted.window.start_ns // SECOND_NS - wanted.period_seconds
        result = await self._fetch_result(
            "OHLC", {**pair_parameters(listing), "interval": wanted.period_seconds // 60, "since": since}
        )
        rows = as_list(_pair_result(result), "OHLC rows")
        return read_bars(rows, _parse_bar, start_ns=lambda row: whole(row[0]) * SECOND_NS)

    async def fetch_trades_page(self, listing: Listing, wanted: TradesWanted) -> TradesPage:
        """Fetch a page of trades. The cursor is passed back to the exchange unchanged."""
        since = wanted.cursor if wanted.cursor is not None else cursor_before(wanted.start_ns)
        return await self._fetch_trades(listing, since=since, count=_TRADES_MAX)

    async def history_start_ns(self, listing: Listing, *, before_ns: int, period_seconds: int = 60) -> int | None:
        """Return the time of the market's first trade."""
        del before_ns, period_seconds
        symbol = listing.native_symbol
        if symbol not in self._listed_ns:
            # Ask twice with different counts, so that one faulty answer is not cached.
            found = [await self._first_trade_ns(listing, count=count) for count in (1, 2)]
            if found[0] is None or found[0] != found[1]:
                return None
            self._listed_ns[symbol] = found[0]
        return self._listed_ns[symbol]

    async def _first_trade_ns(self, listing: Listing, *, count: int) -> int | None:
        page = await self._fetch_trades(listing, since="0", count=count)
        return min((trade.time_ns for trade in page.trades), default=None)

    def statistics_calls(
        self, listings: Mapping[str, Listing], *, now_ns: Callable[[], int]
    ) -> Sequence[StatisticsCall]:
        """Return one call for each asset class. An answer's keys are the pairs' canonical names."""

        async def fetch(params: Mapping[str, str]) -> StatisticsPage:
            entries = as_object(await self._fetch_result("Ticker", params), "Ticker")
            read = partial(parse_kraken_statistics, time_ns=now_ns())
            known = by_native_symbol(listings)
            named = ((self._altnames.get(name, name), entry) for name, entry in entries.items())
            return read_statistics(named, known, read)

        classes = sorted({"", *(listing.asset_class for listing in listings.values())})
        return [partial(fetch, {"asset_class": name} if name else {}) for name in classes]

    async def tickers(self, listings: Sequence[Listing]) -> dict[str, Any]:
        """Return the entries of ``Ticker`` by native symbol. The result may include other markets too."""
        if len(listings) == 1:
            return {
                listings[0].native_symbol: _pair_result(
                    await self._fetch_result("Ticker", pair_parameters(listings[0]))
                )
            }
        found = {}
        for name in sorted({listing.asset_class for listing in listings}):
            entries = as_object(await self._fetch_result("Ticker", {"asset_class": name} if name else {}), "Ticker")
            found.update({self._altnames.get(pair, pair): entry for pair, entry in entries.items()})
        return found

    async def close(self) -> None:
        await self._host.close()

    async def _fetch_trades(self, listing: Listing, *, since: str, count: int) -> TradesPage:
        result = as_object(
            await self._fetch_result("Trades", {**pair_parameters(listing), "since": since, "count": count}), "Trades"
        )
        rows = as_list(_pair_result(result), "trades")
        trades, bad = read_trades(rows, _TradeRowParser().read, time_ns=lambda row: seconds_ns(row[2]))
        # Short pages occur in the middle of history, so only an empty one is an end.
        return TradesPage(trades, str(result.get("last", since)), is_end=not rows, bad=bad)

    async def _fetch_result(self, endpoint: str, params: Mapping[str, str | int], *, name: str = "") -> object:
        answer = await self._host.get(f"/0/public/{endpoint}", params, endpoint=name)
        return as_object(answer.json, "an envelope").get("result")

    def _listing(self, entry: Mapping[str, Any]) -> Listing | None:
        base, _, quote = (ASSET_ALIASES.get(part, part) for part in str(entry["wsname"]).partition("/"))
        ticker = make_ticker(base, quote, self._capabilities.exchange)
        if ticker is None:
            return None
        decimals = whole(entry.get("pair_decimals", 0))
        lots = whole(entry.get("lot_decimals", 0))
        return Listing(
            ticker=ticker,
            native_symbol=str(entry["altname"]),
            status=_STATUSES.get(str(entry.get("status", "online")), ListingStatus.HALTED),
            price_increment=increment(entry.get("tick_size")) or number(f"1e-{decimals}"),
            amount_increment=number(f"1e-{lots}"),
            socket_symbol=f"{base}/{quote}",
            asset_class=_TOKENIZED if entry.get("aclass_base") == _TOKENIZED else "",
            min_amount=increment(entry.get("ordermin")),
            min_notional=increment(entry.get("costmin")),
            history_start_ns=self._listed_ns.get(str(entry["altname"])),
        )


def cursor_before(time_ns: int) -> str:
    """Return a cursor that includes the trades of a time. Kraken compares nanoseconds, but shows rounded times."""
    return str(max(0, time_ns - _ROUNDING_NS))


def pair_parameters(listing: Listing) -> dict[str, str]:
    """Return the query parameters that name a market."""
    return {"pair": listing.native_symbol} | ({"asset_class": listing.asset_class} if listing.asset_class else {})


def _pair_result(result: object) -> object:
    """Return the value under the pair's canonical name, which differs from the asked one."""
    entries = as_object(result, "a result")
    for key, value in entries.items():
        if key != "last":
            return value
    raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "expected a result with the pair's name, got none"))


def _parse_bar(row: list[Any]) -> FetchedBar:
    return FetchedBar(
        start_ns=whole(row[0]) * SECOND_NS,
        open=number(row[1]),
        high=number(row[2]),
        low=number(row[3]),
        close=number(row[4]),
        volume=number(row[6]),
        trades=None if row[7] is None else whole(row[7]),
    )


class _TradeRowParser:
    """Reads the trades of one page. A trade without an id gets one made of its values and an ordinal."""

    def __init__(self) -> None:
        self._repeat_counts: dict[str, int] = {}

    def read(self, row: list[Any]) -> Trade:
        return Trade(
            trade_id=str(whole(row[6])) if len(row) > 6 else self._synthetic_id(row),
            time_ns=seconds_ns(row[2]),
            price=number(row[0]),
            amount=number(row[1]),
            taker_buy=row[3] == "b",
        )

    def _synthetic_id(self, row: list[Any]) -> str:
        alike = f"{row[2]}:{row[0]}:{row[1]}:{row[3]}"
        ordinal = self._repeat_counts[alike] = self._repeat_counts.get(alike, 0) + 1
        return f"{alike}:{ordinal}"


def parse_kraken_statistics(entry: Mapping[str, Any], listing: Listing, *, time_ns: int) -> DayStatistics:
    """Read an entry of ``/0/public/Ticker``.

    Its opening price is that of the UTC day, not of the 24 hours, so there is neither an open nor a change. The quote
    volume is volume x vwap, which is how vwap is defined; it is as exact as the exchange's rounded vwap.
    """
    volume = _last_24h_value(entry, "v")
    vwap = _last_24h_value(entry, "p")
    trades = entry.get("t")
    return DayStatistics(
        ticker=listing.ticker,
        time_ns=time_ns,
        last=_first_value(entry, "c"),
        quote_volume=None if volume is None or vwap is None else EXACT.multiply(volume, vwap),
        bid=_first_value(entry, "b"),
        ask=_first_value(entry, "a"),
        high=_last_24h_value(entry, "h"),
        low=_last_24h_value(entry, "l"),
        volume=volume,
        trades=trade_count(trades[_LAST_24_H]) if trades else None,
    )


def _first_value(entry: Mapping[str, Any], name: str) -> Decimal | None:
    values = entry.get(name)
    return optional_number(values[0]) if values else None


def _last_24h_value(entry: Mapping[str, Any], name: str) -> Decimal | None:
    values = entry.get(name)
    return optional_number(values[_LAST_24_H]) if values else None
