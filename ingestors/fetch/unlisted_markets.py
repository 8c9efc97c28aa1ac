"""Finds a delisted or expired market in its exchange's archives, under the name that its ticker implies."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, time

from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.past.port import OUT_OF_REACH, ArchiveSource, PastSource, PastTask
from relay.errors import PeerError
from relay.model.contracts import BASE_UNIT, AmountUnit
from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.tickers import Ticker, parse_ticker
from relay.model.venues import expiry_of, native_symbols, usual_unit
from relay.protocol.codes import ErrorCode

__all__ = ["enabled_archive_sources", "find_unlisted"]

_EXPIRY_TIME = time(8, tzinfo=UTC)


def enabled_archive_sources(exchange: Exchange, kind: str) -> list[ArchiveSource]:
    """Return the sources of a kind that are switched on and may keep a market that is no longer listed."""
    candidates = (*exchange.sources.get(kind, ()), *exchange.unlisted_sources.get(kind, ()))
    return [one for one in candidates if isinstance(one, ArchiveSource) and one.is_archive]


async def find_unlisted(
    exchange: Exchange,
    ticker: str,
    kind: str,
    ranges: Sequence[Range],
    task_of: Callable[[Listing], PastTask],
    unknown: PeerError,
) -> tuple[PastTask, list[PastSource]]:
    """Return the fetch task for an unlisted market, and the archives that have it.

    Args:
        unknown: the market list's refusal.

    Raises:
        PeerError: UNKNOWN_SYMBOL if no archive has it, as for a typo; or an archive has failed.
    """
    refusal = str(unknown) if str(unknown).endswith("?") else f"{unknown}."
    market = parse_ticker(ticker)
    archives = enabled_archive_sources(exchange, kind)
    listed = list((await exchange.markets.recent()).values()) if archives else []
    unit = _infer_amount_unit(market, listed)
    for listing in _candidate_listings(market, listed):
        task = task_of(replace(listing, unit=unit or BASE_UNIT))
        try:
            sources = [found for archive in archives if (found := await archive.for_unlisted(task, ranges))]
        except PeerError as error:
            # Some hosts refuse an unknown name as they refuse any other wrong parameter.
            if error.code in (ErrorCode.UNKNOWN_SYMBOL, *OUT_OF_REACH):
                continue
            raise PeerError(f"{refusal} Its archive could not be asked: {error}", code=error.code) from error
        if sources and unit is None and kind == TICK.name:
            raise PeerError(
                f"{ticker} is no longer listed, so the size of its contract is unknown; load the archive's files with "
                "`relay import --volume-unit SIZE`",
                code=ErrorCode.NOT_IMPLEMENTED,
            )
        if sources:
            return task, sources
    advice = (
        "No archive that is switched on has it in that time; if it was delisted, ask for a time when it was traded, "
        "or load its files with `relay import`"
    )
    raise PeerError(f"{refusal} {advice}", code=ErrorCode.UNKNOWN_SYMBOL)


def _candidate_listings(ticker: Ticker, listed: Collection[Listing]) -> Iterator[Listing]:
    """Yield the market under each name that it may have had, unless a listed market has that name."""
    taken = {one.exchange_id for one in listed if bool(one.ticker.settle) == bool(ticker.settle)}
    expiry = expiry_of(ticker)
    expires_ns = int(datetime.combine(expiry, _EXPIRY_TIME).timestamp()) * SECOND_NS if expiry else None
    segment = ""
    if ticker.settle:
        segment = "inverse" if ticker.settle_asset == ticker.base else "linear"
    for symbol in native_symbols(ticker):
        if symbol not in taken:
            yield Listing(
                ticker, symbol, ListingStatus.DELISTED, socket_symbol=symbol, expires_ns=expires_ns, segment=segment
            )


def _infer_amount_unit(ticker: Ticker, listed: Collection[Listing]) -> AmountUnit | None:
    """Return the unit of a market's amounts. An unusual contract size is copied from contracts on the same assets."""
    if not ticker.settle:
        return BASE_UNIT
    assets = ticker.base, ticker.quote, ticker.settle_asset
    units = {one.unit for one in listed if (one.ticker.base, one.ticker.quote, one.ticker.settle_asset) == assets}
    return usual_unit(ticker) or (units.pop() if len(units) == 1 else None)
