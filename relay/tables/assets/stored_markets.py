"""Gathers what the tables say about some markets: their series, recordings, listed facts and stored mapping."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import combinations

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError
from relay.model.assets import asset_of_market, market_type_of
from relay.model.tickers import parse_ticker
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay.tables.assets.listings import Evidence, Listing, listings_of
from relay.tables.assets.markets import COMPARED_KINDS, STEADY_KINDS, AssetMarket
from relay.tables.assets.presence import RecordingChange
from relay.tables.assets.query import AssetQuery
from relay.tables.port import TICKERS_A_READ, TableReader
from relay.tables.values import StoredSeries

__all__ = ["StoredMarkets", "batches", "group_markets", "inventory_of", "read_all_markets", "read_markets_of"]

_KIND_NAMES = frozenset(kind.name for kind in COMPARED_KINDS)
_Changes = dict[str, dict[str, list[RecordingChange]]]


@dataclass(frozen=True)
class StoredMarkets:
    """Markets by ticker.

    Attributes:
        assets: the asset that each one's name or the user's correction gives.
        aliases: the markets that the exchange lists as another name of one of these.
        listings: the stored mapping of each.
    """

    markets: Mapping[str, AssetMarket]
    assets: Mapping[str, str]
    aliases: Mapping[str, str]
    listings: Mapping[str, Sequence[Listing]]

    def tickers_by_asset(self) -> dict[str, list[str]]:
        """Return the tickers of each asset, both ascending."""
        found = defaultdict[str, list[str]](list)
        for ticker in sorted(self.markets):
            found[self.assets[ticker]].append(ticker)
        return dict(sorted(found.items()))

    def tickers_with_longer_name(self, asset: str) -> list[str]:
        """Return the markets of the other assets whose name contains an asset's."""
        if asset in self._longer_names:
            return self._longer_names[asset]
        return [ticker for ticker, name in self.assets.items() if asset in name]

    @cached_property
    def _longer_names(self) -> dict[str, list[str]]:
        """Answer for all stored assets at once. Comparing each pair of 10,000 names would take seconds."""
        found: dict[str, list[str]] = {name: [] for name in self.assets.values()}
        for ticker, name in self.assets.items():
            parts = {name[start:end] for start, end in combinations(range(len(name) + 1), 2)}
            for part in (parts - {name}) & found.keys():
                found[part].append(ticker)
        return found


def read_markets_of(tables: TableReader, query: AssetQuery) -> StoredMarkets:
    """Return the markets whose name contains an asset's, and those that the user has named."""
    mapping = tables.read_asset_mapping()
    named = {*query.include, *mapping.filter(pc.field("asset") == query.asset)["ticker"].to_pylist()}

    def wanted(rows: pa.Table) -> pa.Table:
        is_named = pc.is_in(rows["ticker"], pa.array(named, pa.string()))
        return rows.filter(pc.or_(pc.match_substring(rows["ticker"], query.asset), is_named))

    found = inventory_of(tables, query.asset, named)
    changes = _changes_of(wanted(tables.read_recording_changes()))
    is_wanted = _is_wanted_by(query, named)
    return _gather(tables, group_markets(found, changes), wanted(mapping), is_wanted)


def read_all_markets(tables: TableReader, template: AssetQuery) -> StoredMarkets:
    """Return all markets that a query allows."""
    markets = group_markets(tables.inventory("*"), _changes_of(tables.read_recording_changes()))
    return _gather(tables, markets, tables.read_asset_mapping(), template.is_allowed)


def inventory_of(tables: TableReader, asset: str, tickers: Iterable[str]) -> list[StoredSeries]:
    """Return the series of the markets whose base contains an asset's name, and of some others."""
    others = sorted(ticker for ticker in tickers if asset not in ticker.partition("/")[0])
    return [one for pattern in (f"*{asset}*/*", *others) for one in tables.inventory(pattern)]


def group_markets(stored: Iterable[StoredSeries], changes: _Changes | None = None) -> dict[str, AssetMarket]:
    """Return the markets that have something to compare, or a running recording of it. Options have neither."""
    changes = changes or {}
    series = defaultdict[str, dict[str, StoredSeries]](dict)
    bars = defaultdict[str, list[StoredSeries]](list)
    for one in stored:
        if one.period_seconds:
            bars[one.ticker].append(one)
        elif one.kind in _KIND_NAMES:
            series[one.ticker][one.kind] = one
    running = (
        ticker for ticker, own in changes.items() if any(own[k][-1].is_recorded for k in STEADY_KINDS & set(own))
    )
    return {
        ticker: AssetMarket(ticker, series[ticker], bars=bars[ticker], changes=changes.get(ticker, {}))
        for ticker in sorted({*series, *bars, *running})
        if market_type_of(parse_ticker(ticker)) != "option"
    }


def batches(tickers: Sequence[str], size: int = TICKERS_A_READ) -> list[Sequence[str]]:
    """Return tickers in parts that one read may name."""
    return [tickers[start : start + size] for start in range(0, len(tickers), size)]


def _is_wanted_by(query: AssetQuery, named: Collection[str]) -> Callable[[str], bool]:
    return lambda ticker: query.is_allowed(ticker) and (ticker in named or query.asset in ticker.partition("/")[0])


def _gather(
    tables: TableReader, found: Mapping[str, AssetMarket], mapping: pa.Table, is_wanted: Callable[[str], bool]
) -> StoredMarkets:
    tickers = list(filter(is_wanted, found))
    states = _read_states(tables, tickers)
    listings = defaultdict[str, list[Listing]](list)
    for listing in listings_of(mapping):
        listings[listing.ticker].append(listing)
    markets = {}
    assets = {}
    aliases = {}
    for ticker in tickers:
        listed = states[ticker][-1] if states[ticker] else Market()
        assets[ticker], multiplier = asset_of_market(ticker, listed.native_symbol)
        markets[ticker] = found[ticker].listed_as(states[ticker], multiplier)
        if listed.alias_of in found and is_wanted(listed.alias_of):
            aliases[ticker] = listed.alias_of
        for stated in (one for one in listings[ticker] if one.evidence is Evidence.USER):
            assets[ticker] = stated.asset
            markets[ticker] = _corrected(markets[ticker], stated)
    return StoredMarkets(markets, assets, aliases, listings)


def _corrected(market: AssetMarket, stated: Listing) -> AssetMarket:
    sizes = market.sizes if stated.contract_size is None else [(0, stated.contract_size)]
    return replace(market, multiplier=stated.multiplier, sizes=sizes, evidence=Evidence.USER)


def _read_states(tables: TableReader, tickers: Sequence[str]) -> defaultdict[str, list[Market]]:
    states = defaultdict[str, list[Market]](list)
    try:
        found = [state for some in batches(tickers) for state in tables.market_changes_of(some)]
    except PeerError as error:
        # A reader process of 0.6.0 serves one market at a time.
        if error.code != ErrorCode.NOT_IMPLEMENTED:
            raise
        found = [state for ticker in tickers for state in tables.market_changes(ticker)]
    for state in found:
        states[state.market_id].append(state)
    return states


def _changes_of(rows: pa.Table) -> _Changes:
    found: _Changes = {}
    columns = (rows[name].to_pylist() for name in ("ticker", "kind", "since_ns", "is_recorded"))
    for ticker, kind, since_ns, is_recorded in zip(*columns, strict=True):
        found.setdefault(ticker, {}).setdefault(kind, []).append(RecordingChange(since_ns, is_recorded))
    return found
