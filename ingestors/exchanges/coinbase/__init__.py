"""Coinbase: builds the adapters of its Exchange or its Advanced Trade API from the settings."""

from __future__ import annotations

from ingestors.exchanges.coinbase.advanced import errors as advanced_errors
from ingestors.exchanges.coinbase.advanced.books import CoinbaseAdvancedBookProtocol
from ingestors.exchanges.coinbase.advanced.fills import CoinbaseAdvancedFiller
from ingestors.exchanges.coinbase.advanced.rest import CoinbaseAdvancedAdapter
from ingestors.exchanges.coinbase.advanced.socket import CoinbaseAdvancedProtocol
from ingestors.exchanges.coinbase.best_prices import open_best_prices
from ingestors.exchanges.coinbase.books import BOOK_LAYOUT, CoinbaseBookProtocol
from ingestors.exchanges.coinbase.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.coinbase.fills import CoinbaseFiller
from ingestors.exchanges.coinbase.rest import CoinbaseAdapter
from ingestors.exchanges.coinbase.settings import CoinbaseSettings
from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.definition import (
    AdapterContext,
    BookSync,
    ConsecutiveIds,
    ExchangeDefinition,
    LiveSide,
    RestSide,
)
from ingestors.exchanges.http import HostClient
from relay.model.books.evidence import BookEvidence
from relay.model.settling import SettlingTimes

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext[CoinbaseSettings]) -> RestSide:
    if context.config.own.api == "advanced":
        host = context.host("advanced_base_url", advanced_errors.DIALECT, advanced_errors.DEFAULT_LIMITS)
        return RestSide(CoinbaseAdvancedAdapter(host), host.gate, host)
    host = context.host("base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(CoinbaseAdapter(host), host.gate, host)


def _open_ticks(context: AdapterContext[CoinbaseSettings], host: HostClient) -> LiveSide:
    clock = context.clock
    if context.config.own.api == "advanced":
        ids = ConsecutiveIds(CoinbaseAdvancedFiller(host, clock=clock))
        return LiveSide("advanced_socket_url", CoinbaseAdvancedProtocol, ids, is_sequenced=True)
    return LiveSide(
        "socket_url", CoinbaseProtocol, ConsecutiveIds(CoinbaseFiller(host, clock=clock)), dialect="coinbase"
    )


def _open_books(context: AdapterContext[CoinbaseSettings], _host: HostClient) -> LiveSide:
    """Return the live side of books. It also serves quotes, because Coinbase's ticker comes only with trades."""
    if context.config.own.api == "advanced":
        return LiveSide(
            "advanced_socket_url",
            CoinbaseAdvancedBookProtocol,
            BookSync(evidence=BookEvidence.SEQUENCE),
            "json level2",
            is_sequenced=True,
        )
    sync = BookSync(evidence=BookEvidence.NONE)
    return LiveSide("socket_url", CoinbaseBookProtocol, sync, "json level2_batch", dialect=BOOK_LAYOUT)


DEFINITION = ExchangeDefinition(
    CoinbaseSettings,
    _open_rest,
    live={"tick": _open_ticks, "book": _open_books, "quote": _open_books},
    settling=SettlingTimes(600, 60),
    historical_slots=2,
    busy_symbol="BTC/USD",
    best_prices=open_best_prices,
)
