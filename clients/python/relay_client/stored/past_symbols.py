"""The markets of a past time, from the stored changes of their listings."""

from __future__ import annotations

import time
from collections.abc import Sequence

from relay.errors import PeerError, SettingsError
from relay.model.contracts import is_contract
from relay.model.market_names import matches_search
from relay.model.times import TimeUnit, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay_client.common.arguments import checked_ticker
from relay_client.common.flow import Flow
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.connection.context import ClientContext
from relay_client.market_flows import checked_symbol_query
from relay_client.values.symbols import Symbol, SymbolList

__all__ = ["read_symbols_at"]


def read_symbols_at(
    context: ClientContext,
    *,
    at: TimeLike,
    unit: TimeUnit | None,
    ticker: str,
    exchange: str,
    text: str,
    refresh: bool,
    limit: int,
    contracts: bool,
    timeout_s: float | None,
) -> Flow[SymbolList]:
    """Read each market as it was last listed up to a time.

    Raises:
        PeerError: NO_DATA; the time is before every stored market list.
    """
    query = checked_symbol_query(
        ticker=ticker, exchange=exchange, text=text, refresh=refresh, limit=limit, contracts=contracts
    )
    at_ns = parse_time_ns(at, unit=unit, what="at")
    if query.refresh:
        raise SettingsError("expected at or refresh, got both; exchanges serve no past lists, so leave refresh out")
    if at_ns > time.time_ns():
        raise SettingsError(f"at: expected a past time, got {format_ns(at_ns)}", code=ErrorCode.INVALID_TIME)
    name = checked_ticker(query.ticker) if query.ticker else ""
    venue = query.exchange or name.rpartition(".")[2]
    context.session.check_usable()
    states = yield from context.read(lambda tables: tables.markets_at(at_ns, exchange=venue), timeout_s=timeout_s)
    if name:
        states = [one for one in states if is_contract(one.market_id) == is_contract(name)]
    elif not (query.with_contracts or is_contract(query.text)):
        states = [one for one in states if not is_contract(one.market_id)]
    first_lists = _first_market_list_times(states)
    notices = [
        f"the markets of {' '.join(key).strip()} are known only from {format_ns(since_ns)}"
        for key, since_ns in sorted(first_lists.items())
        if since_ns > at_ns
    ]
    if len(notices) == len(first_lists):
        why = "; ".join(notices) or f"no list of {venue or 'any exchange'} is stored; `relay symbols` fetches today's"
        raise PeerError(f"expected a market list of {format_ns(at_ns)}, but {why}", code=ErrorCode.NO_DATA)
    latest = {one.market_id: one for one in states if one.valid_from <= at_ns and name in ("", one.market_id)}
    matching = [
        one for _, one in sorted(latest.items()) if matches_search(query.text, one.market_id, one.native_symbol)
    ]
    found = SymbolList(map(Symbol.of, matching[: query.limit]))
    found.notices = tuple(notices)
    found.known_from_ns = {key[0]: since_ns for key, since_ns in sorted(first_lists.items(), key=lambda pair: pair[1])}
    return found


def _first_market_list_times(states: Sequence[Market]) -> dict[tuple[str, str], int]:
    """Return the time of the first stored market list for each exchange and segment."""
    found: dict[tuple[str, str], int] = {}
    for market in states:
        key = market.exchange_id, market.segment
        found[key] = min(market.valid_from, found.get(key, market.valid_from))
    return found
