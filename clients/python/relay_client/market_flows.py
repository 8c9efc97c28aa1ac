"""Flows about markets: lookups, their change history, and 24 h statistics."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from relay.errors import PeerError, RetryableError, SettingsError
from relay.model.kinds.feeds import unserved_text
from relay.model.tickers import check_exchange
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import market_pb2, request_pb2
from relay_client.common.arguments import checked_ticker, flag, seconds, upper_case, whole
from relay_client.common.arguments import text as checked_text
from relay_client.common.flow import Flow, result_of, wait
from relay_client.connection.context import ClientContext, Deadline, unexpected_reply_error, wait_for_reply
from relay_client.engine.control.answers import STARTUP_ADVICE, error_for
from relay_client.values.relay_info import RelayInfo
from relay_client.values.statistics import ExchangeStatistics, statistics_of
from relay_client.values.symbols import Symbol, SymbolList, SymbolState, states_of

_SYMBOLS_REPEAT_S = 10.0
_SYMBOLS_MAX = 100_000

__all__ = [
    "check_readable",
    "check_tickers",
    "checked_symbol_query",
    "collect_unknown_ticker",
    "find_symbols",
    "has_simulated_rows",
    "is_stored",
    "read_statistics",
    "read_symbol_history",
    "unknown_symbol_error",
    "warn_unknown",
]

_UNKNOWN_CODES = (ErrorCode.UNKNOWN_SYMBOL, ErrorCode.UNKNOWN_EXCHANGE)
_LOG = logging.getLogger(__name__)

_RESTARTS_MAX = 5
"""How often the read of statistics starts over because newer ones were published between its parts."""


def read_statistics(
    context: ClientContext, exchange: str, *, timeout_s: float | None, contracts: bool = False
) -> Flow[ExchangeStatistics]:
    """Ask for an exchange's statistics, part by part: of its spot markets, and with ``contracts`` of its contracts too.

    Raises:
        SettingsError: the exchange's name is malformed.
        PeerError: UNKNOWN_EXCHANGE.
        RetryableError: a service or the exchange is unavailable.
    """
    context.session.check_usable()
    name = _checked_exchange(exchange)
    wait_s = seconds("timeout", timeout_s, context.settings.request_timeout_seconds)
    deadline_s = time.monotonic() + wait_s
    parts: list[market_pb2.Ticker24h] = []
    for _ in range(_RESTARTS_MAX):
        parts = []
        while not parts or len(parts) < parts[0].part_count:
            query = request_pb2.StatsQuery(exchange=name, part_index=len(parts))
            pending = context.session.ask(query, timeout_s=max(0.0, deadline_s - time.monotonic()))
            try:
                answer = yield from result_of(pending.future)
            finally:
                context.session.forget(pending)
            if not isinstance(answer, market_pb2.Ticker24h):
                raise PeerError(f"expected 24 h statistics, got a {type(answer).__name__}; is the relay older?")
            if parts and answer.generated_at != parts[0].generated_at:
                break
            parts.append(answer)
        else:
            return statistics_of(parts, contracts=flag("contracts", contracts))
    raise RetryableError(
        f"the statistics of {name} changed {_RESTARTS_MAX} times while they were read; ask again",
        code=ErrorCode.UNAVAILABLE,
    )


def _checked_exchange(exchange: object) -> str:
    """Return the name of an exchange, upper-case.

    Raises:
        SettingsError: INVALID_REQUEST.
    """
    try:
        return check_exchange(checked_text("exchange", exchange, code=ErrorCode.INVALID_REQUEST).upper())
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def read_symbol_history(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[list[SymbolState]]:
    """Read the history of a market's listing, oldest first.

    Raises:
        SettingsError: the ticker is malformed.
        PeerError: UNKNOWN_SYMBOL.
        RetryableError: the gateway or the tables are unavailable.
    """
    context.session.check_usable()
    parsed = checked_ticker(ticker)
    states = yield from context.read(lambda tables: states_of(tables.market_changes(parsed)), timeout_s=timeout_s)
    if not states:
        yield from check_readable(context, parsed, timeout_s=timeout_s)
    return states


def checked_symbol_query(
    *, ticker: str, exchange: str, text: str, refresh: bool, limit: int, contracts: bool
) -> request_pb2.SymbolQuery:
    """Return the arguments of ``symbols`` as a query."""
    return request_pb2.SymbolQuery(
        ticker=upper_case(checked_text("ticker", ticker)),
        exchange=upper_case(checked_text("exchange", exchange)),
        text=checked_text("text", text),
        refresh=flag("refresh", refresh),
        with_contracts=flag("contracts", contracts),
        limit=whole("limit", limit, low=1, high=_SYMBOLS_MAX, code=ErrorCode.INVALID_LIMIT),
    )


def find_symbols(
    context: ClientContext,
    *,
    ticker: str,
    exchange: str,
    text: str,
    refresh: bool,
    limit: int,
    timeout_s: float | None,
    contracts: bool = False,
) -> Flow[SymbolList]:
    """Ask for markets; while they are being fetched, wait for the update and ask again."""
    deadline = Deadline(seconds("timeout", timeout_s, context.settings.request_timeout_seconds))
    query = checked_symbol_query(
        ticker=ticker, exchange=exchange, text=text, refresh=refresh, limit=limit, contracts=contracts
    )
    while True:
        # Register for the update before querying, so that one right after the answer is not missed.
        update = context.session.next_metadata_update(timeout_s=deadline.remaining_s())
        try:
            answer = yield from wait_for_reply(
                context.session.ask(query, timeout_s=deadline.remaining_s()), context.session
            )
            if not isinstance(answer, request_pb2.SymbolReply):
                raise unexpected_reply_error(answer)
            if answer.status != request_pb2.SymbolReply.PENDING:
                return _reply_to_symbol_list(answer)
            yield from wait(update.future, timeout_s=min(_SYMBOLS_REPEAT_S, deadline.remaining_s()))
        finally:
            context.session.forget(update)
        if not deadline.remaining_s():
            text = f"the deadline passed before the market list arrived ({answer.error_message}); {STARTUP_ADVICE}"
            raise RetryableError(text, code=ErrorCode.TIMEOUT)
        query.refresh = False


def check_tickers(
    context: ClientContext,
    tickers: Sequence[str],
    *,
    exchanges: Sequence[str] = (),
    kinds: Mapping[str, Collection[str]] | None = None,
    timeout_s: float | None,
) -> Flow[dict[str, PeerError]]:
    """Return an error for each ticker that no exchange lists or serves, whose subscription would get no data.

    Args:
        kinds: by ticker, what is wanted from the exchange.

    Raises:
        PeerError: an exchange is unknown, or all the tickers are; or only some kinds of a ticker are served.
    """
    lookup = partial(find_symbols, context, text="", refresh=False, limit=1, timeout_s=timeout_s)
    for exchange in exchanges:
        yield from lookup(ticker="", exchange=exchange)
    unknown: dict[str, PeerError] = {}
    for ticker in tickers:
        with collect_unknown_ticker(ticker, unknown):
            if not (found := (yield from lookup(ticker=ticker, exchange=""))):
                raise unknown_symbol_error(ticker, *found.notices)
            if refusal := _unserved_error(found[0], kinds.get(ticker, ()) if kinds else ()):
                unknown[ticker] = refusal
    if unknown and len(unknown) == len(tickers) and not exchanges:
        raise unknown[tickers[0]]
    return unknown


def _unserved_error(market: Symbol, wanted: Collection[str]) -> PeerError | None:
    """Return an error if the exchange serves none of the wanted kinds; raise it if it serves only some."""
    refused = [(kind, reason) for kind, reason in market.unserved if kind in wanted]
    if not refused:
        return None
    error = PeerError(unserved_text(market.ticker, *refused[0]), code=ErrorCode.NOT_IMPLEMENTED)
    if len(refused) < len(set(wanted)):
        raise error
    return error


def has_simulated_rows(context: ClientContext, ticker: str, timeout_s: float | None) -> Flow[bool]:
    """Return whether a ticker's stored rows come from a simulated exchange. An import removes those."""
    if not RelayInfo.of((yield from context.fetch_probe_reply(timeout_s=timeout_s))).simulates(ticker):
        return False
    return not (yield from context.read(lambda tables: tables.is_imported(ticker), timeout_s=timeout_s))


def check_readable(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[None]:
    """Raise for a ticker that is neither stored nor listed, so that a typo does not pass for an empty result.

    Raises:
        PeerError: UNKNOWN_SYMBOL or UNKNOWN_EXCHANGE.
    """
    if not (yield from is_stored(context, ticker, timeout_s=timeout_s)):
        yield from check_tickers(context, [ticker], timeout_s=timeout_s)


def is_stored(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[bool]:
    """Return whether the tables hold a market, a bar or a tick of a ticker."""
    return context.read(lambda tables: tables.is_stored(ticker), timeout_s=timeout_s)


def unknown_symbol_error(ticker: str, *notices: str) -> PeerError:
    """Return the error for a ticker that its exchange does not list."""
    return PeerError(
        f"expected a known ticker, got {ticker}; look it up with symbols() or `relay symbols`"
        + "".join(f"; {notice}" for notice in notices if notice),
        code=ErrorCode.UNKNOWN_SYMBOL,
    )


@contextmanager
def collect_unknown_ticker(ticker: str, unknown: dict[str, PeerError], *, is_optional: bool = False) -> Iterator[None]:
    """Collect an unknown ticker's error instead of raising it, so that the rest of a list is still served.

    Args:
        is_optional: also collect the answer that its exchange does not serve what was asked.
    """
    try:
        yield
    except PeerError as error:
        is_unserved = is_optional and error.code == ErrorCode.NOT_IMPLEMENTED
        if error.code not in _UNKNOWN_CODES and not is_unserved:
            raise
        unknown[ticker] = error


def warn_unknown(unknown: Mapping[str, PeerError]) -> None:
    """Log the tickers that were left out of a list."""
    for ticker, error in unknown.items():
        _LOG.warning("%s was left out: %s", ticker, error)


def _reply_to_symbol_list(answer: request_pb2.SymbolReply) -> SymbolList:
    reply = request_pb2.SymbolReply
    if answer.status == reply.ERROR or answer.error_code == ErrorCode.UNKNOWN_EXCHANGE:
        raise error_for(answer.error_code, answer.error_message)
    found = SymbolList(Symbol.of(market) for market in answer.markets)
    found.notices = tuple(answer.notices)
    if answer.status == reply.OK and answer.error_code:
        found.error = error_for(answer.error_code, answer.error_message)
    return found
