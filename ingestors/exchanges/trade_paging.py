"""Shared code for gap fillers: converts REST rows to live trades, and pages upwards through a range of ids."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, runtime_checkable

from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.trade_parsing import BAD, Scale
from ingestors.feeds.engine.values import LiveTrade, TradeMark
from relay.model.periods import SECOND_NS

__all__ = [
    "PAGES_MAX",
    "STEPS_BACK_NS",
    "IdPage",
    "LiveFiller",
    "PastTradeSource",
    "ReadRow",
    "first_by_id",
    "not_shown",
    "page_by_id",
    "read_recent",
    "read_rows",
]

PAGES_MAX = 2_000
STEPS_BACK_NS: tuple[int, ...] = tuple(60 * 4**n * SECOND_NS for n in range(12))
"""The steps of a search back in time for a trade id: 1, 4, 16, … minutes before the newest trade, up to 8 years."""

_FIRST_STEP = 256

ReadRow = Callable[[Any, Scale, int], LiveTrade]
"""Reads a row, given the scale and the wall time of the answer."""


class LiveFiller(Protocol):
    """An exchange's trades by REST. Every method raises ``ExchangeError`` with a classified outcome."""

    def fill(
        self, listing: Listing, *, first: int, last: int | None, after_time_ns: int
    ) -> AsyncIterator[Sequence[LiveTrade]]:
        """Yield ascending pages of the ids ``first`` to ``last`` (None: up to now), without those that are lost.

        ``after_time_ns`` is the time of a trade before ``first``, 0 when none is known.
        """

    async def newest(self, listing: Listing) -> int | None:
        """Return the id of the newest trade, None when there is none."""


@runtime_checkable
class PastTradeSource(LiveFiller, Protocol):
    """A filler that can also find a trade by its time, so that clients can ask for past trades."""

    async def first_at(self, listing: Listing, time_ns: int) -> TradeMark | None:
        """Return the first trade at or after a whole second, None when there is none yet."""


@dataclass(frozen=True, slots=True)
class IdPage:
    """One page of trades, in ascending order of id.

    Attributes:
        trades: as returned by the exchange, possibly beyond the requested range.
        is_end: nothing newer existed.
    """

    trades: Sequence[LiveTrade]
    is_end: bool


async def page_by_id(
    fetch: Callable[[int], Awaitable[IdPage]], *, first: int, last: int | None
) -> AsyncIterator[Sequence[LiveTrade]]:
    """Page upwards through ids.

    Args:
        fetch: returns trades from an id on.
        first, last: ids, inclusive; None for everything up to now.

    Raises:
        ExchangeError: the exchange does not (yet) serve the trade ``last``, or the pages do not end.
    """
    wanted = first
    for _ in range(PAGES_MAX):
        page = await fetch(wanted)
        rows = [t for t in page.trades if t.number >= wanted and (last is None or t.number <= last)]
        if rows:
            yield rows
        newest = page.trades[-1].number if page.trades else wanted - 1
        if last is not None and newest >= last:
            return
        if page.is_end:
            if last is not None:
                raise not_shown(newest, last)
            return
        if newest < wanted:
            raise ExchangeError(
                CallOutcome(OutcomeKind.TRANSIENT, f"expected trades from {wanted} on, got up to {newest}")
            )
        wanted = newest + 1
    raise ExchangeError(
        CallOutcome(OutcomeKind.UNKNOWN, f"expected the end within {PAGES_MAX} pages, reached {wanted}")
    )


async def first_by_id(
    at_or_before: Callable[[int], Awaitable[LiveTrade | None]], newest: LiveTrade | None, time_ns: int
) -> TradeMark | None:
    """Search for the first trade at or after a time, where trades are served by id alone.

    The steps grow from the newest trade backwards, so a recent time takes few requests.
    """
    if newest is None or newest.time_ns < time_ns:
        return None
    found = newest
    low = -1
    high = newest.number
    step = _FIRST_STEP
    while high - low > 1:
        middle = max(high - step, (low + high) // 2)
        trade = await at_or_before(middle)
        if trade is None or trade.time_ns < time_ns:
            low = middle
        else:
            found = trade
            high = min(middle, trade.number)
            step = step * 8
    return found.number, found.time_ns


def read_rows(
    rows: Iterable[Any], read: ReadRow, *, listing: Listing, received_ns: int
) -> tuple[Sequence[LiveTrade], int]:
    """Return an answer's trades, ascending and unique, and the number of invalid rows."""
    scale = Scale.of(listing)
    found = dict[int, LiveTrade]()
    bad = 0
    for row in rows:
        try:
            trade = read(row, scale, received_ns)
        except (*BAD, LookupError, TypeError):
            bad += 1
            continue
        found[trade.number] = trade
    return [found[number] for number in sorted(found)], bad


def read_recent(rows: Sequence[Any], read: ReadRow, *, listing: Listing, received_ns: int) -> Sequence[LiveTrade]:
    """Return newest-first rows as trades, oldest first. An invalid row is a hole, so older rows are left out."""
    scale = Scale.of(listing)
    found = list[LiveTrade]()
    for row in rows:
        try:
            found.append(read(row, scale, received_ns))
        except (*BAD, LookupError, TypeError):
            break
    # Trades of one time keep the exchange's order.
    found.reverse()
    return sorted(found, key=lambda trade: trade.time_ns)


def not_shown(newest: int, last: int) -> ExchangeError:
    """Return the error that makes the caller retry the range, since REST lags behind the sockets by up to a second."""
    return ExchangeError(
        CallOutcome(OutcomeKind.TRANSIENT, f"the exchange shows trades up to {newest} yet, not {last}")
    )
