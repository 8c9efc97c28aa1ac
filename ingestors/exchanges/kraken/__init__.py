"""Kraken: builds its adapters from the settings."""

from __future__ import annotations

from functools import partial

from ingestors.exchanges.definition import (
    AdapterContext,
    BookSync,
    ConsecutiveIds,
    ExchangeDefinition,
    LiveSide,
    RestSide,
)
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.kraken.best_prices import open_best_prices
from ingestors.exchanges.kraken.books import KrakenBookProtocol, KrakenQuoteProtocol, book_layout, quote_layout
from ingestors.exchanges.kraken.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.kraken.fills import KrakenFiller
from ingestors.exchanges.kraken.rest import KrakenAdapter
from ingestors.exchanges.kraken.settings import KrakenSettings
from ingestors.exchanges.kraken.socket import KrakenProtocol, socket_symbol
from ingestors.feeds.engine.positions import Positioned
from relay.model.books.evidence import BookEvidence
from relay.model.settling import SettlingTimes

__all__ = ["DEFINITION"]


def _open_rest(context: AdapterContext[KrakenSettings]) -> RestSide:
    host = context.host("base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(KrakenAdapter(host), host.gate, host)


def _open_ticks(context: AdapterContext[KrakenSettings], host: HostClient) -> LiveSide:
    filler = KrakenFiller(host, clock=context.clock)
    return LiveSide("socket_url", KrakenProtocol, ConsecutiveIds(filler), dialect="kraken", symbol_of=socket_symbol)


def _open_books(context: AdapterContext[KrakenSettings], _host: HostClient) -> LiveSide:
    return LiveSide(
        "socket_url",
        partial(KrakenBookProtocol, context.config.own.book_depth),
        BookSync(evidence=BookEvidence.CHECKSUM),
        "json book",
        dialect=book_layout(context.config.own.book_depth),
        symbol_of=socket_symbol,
    )


def _open_quotes(_context: AdapterContext[KrakenSettings], _host: HostClient) -> LiveSide:
    return LiveSide(
        "socket_url", KrakenQuoteProtocol, Positioned, "json ticker", dialect=quote_layout(), symbol_of=socket_symbol
    )


DEFINITION = ExchangeDefinition(
    KrakenSettings,
    _open_rest,
    live={"tick": _open_ticks, "book": _open_books, "quote": _open_quotes},
    settling=SettlingTimes(300, 60),
    historical_slots=2,
    busy_symbol="BTC/USD",
    best_prices=open_best_prices,
)
