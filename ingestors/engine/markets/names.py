"""Gives an exchange's markets their tickers, so that a ticker never changes its market.

::

    a name that is stored, or was given before ──► stays with its market, also while that is not listed
    the name that a market asks for            ──► is given if it is free; the first in the list wins
    a market that is left without a name       ──► BASE-ID/QUOTE, with the exchange's id of it
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ingestors.engine.values import Listing
from relay.errors import PeerError
from relay.model.market_names import identifies_market, is_respelling
from relay.model.tickers import Ticker, parse_ticker

__all__ = ["MarketNames", "NamedMarkets", "StoredName"]

_Key = tuple[str, bool]
"""A market's id on the exchange, and whether it is a contract, since a spot market may have the same id."""


class StoredName(NamedTuple):
    """Which market a ticker means."""

    ticker: str
    exchange_id: str
    is_alias: bool = False


@dataclass
class NamedMarkets:
    """The outcome of naming a list.

    Attributes:
        listings: one for each name; a market's aliases come before it.
        notes: a sentence for each market that did not get the name it asked for.
        nameless: markets for which no name could be made.
    """

    listings: list[Listing] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    nameless: list[Listing] = field(default_factory=list)


class MarketNames:
    """The names of one exchange's markets."""

    def __init__(self) -> None:
        self._by_ticker: dict[str, StoredName] = {}
        self._stored: set[str] = set()

    def add_stored_names(self, names: Iterable[StoredName]) -> bool:
        """Add stored names, which override those assigned here. Return whether anything has changed."""
        is_new = False
        for name in names:
            is_new = is_new or self._by_ticker.get(name.ticker) != name
            self._stored.add(name.ticker)
            self._by_ticker[name.ticker] = name
        return is_new

    def assign(self, markets: Sequence[Listing], *, with_aliases: bool) -> NamedMarkets:
        """Name markets, and remember the names.

        Args:
            markets: each with the ticker that it asks for; several may ask for the same.
            with_aliases: a market may have several names, because its feeds can run side by side.
        """
        by_key = {_market_key(market): market for market in markets}
        self._forget_outdated(by_key)
        names: dict[_Key, list[StoredName]] = {key: [] for key in by_key}
        for name in self._by_ticker.values():
            names.get(_key_of_name(name), []).append(name)
        for key, market in by_key.items():
            if with_aliases or not names[key]:
                self._assign_if_free(market.ticker, market, names[key])
        named = NamedMarkets()
        for key, market in by_key.items():
            if market.released_as is not None and with_aliases:
                self._assign_if_free(market.released_as, market, names[key])
            if not names[key] and (ticker := _ticker_with_id_suffix(market)) is not None:
                self._assign_if_free(ticker, market, names[key])
            self._add_named_market(market, names[key], named, with_aliases=with_aliases)
        return named

    def _forget_outdated(self, markets: dict[_Key, Listing]) -> None:
        """Release outdated ticker assignments, so that the listed markets can take those tickers.

        An assignment is outdated if its stored exchange id identifies no market, or is an old spelling of the listed
        market's id.
        """
        for market in markets.values():
            name = self._by_ticker.get(str(market.ticker))
            if name is None or _key_of_name(name) in markets:
                continue
            old = name.exchange_id
            if not identifies_market(old, name.ticker) or is_respelling(old, market.exchange_id, name.ticker):
                del self._by_ticker[name.ticker]

    def _assign_if_free(self, ticker: Ticker, market: Listing, names: list[StoredName]) -> None:
        if str(ticker) not in self._by_ticker:
            name = StoredName(str(ticker), market.exchange_id, is_alias=bool(names))
            self._by_ticker[name.ticker] = name
            names.append(name)

    def _add_named_market(
        self, market: Listing, names: list[StoredName], named: NamedMarkets, *, with_aliases: bool
    ) -> None:
        if not names:
            named.nameless.append(market)
            return
        main = min(names, key=lambda name: (name.is_alias, name.ticker not in self._stored))
        for name in names:
            if name is not main and (with_aliases or name.ticker in self._stored):
                named.listings.append(replace(market, ticker=parse_ticker(name.ticker), alias_of=main.ticker))
        asked = str(market.ticker)
        if main.ticker == asked:
            named.listings.append(market)
            return
        named.listings.append(replace(market, ticker=parse_ticker(main.ticker)))
        owner = self._by_ticker.get(asked)
        if owner is not None and owner.exchange_id != market.exchange_id:
            note = f"is named {main.ticker}, because {asked} means {owner.exchange_id}"
        else:
            note = f"keeps its name {main.ticker}; a new installation calls it {asked}"
        named.notes.append(f"{market.exchange_id} {note}")


def _market_key(market: Listing) -> _Key:
    return market.exchange_id, market.ticker.settle is not None


def _key_of_name(name: StoredName) -> _Key:
    return name.exchange_id, ":" in name.ticker


def _ticker_with_id_suffix(market: Listing) -> Ticker | None:
    suffix = re.sub(r"[\W_]", "", market.exchange_id.upper())
    try:
        return parse_ticker(str(replace(market.ticker, base=f"{market.ticker.base}-{suffix}")))
    except PeerError:
        return None
