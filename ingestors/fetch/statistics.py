"""Fetches an exchange's 24 h statistics: its calls a few at a time, each repeated by itself when it fails."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol, TypeVar

from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.port import StatisticsCall
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode

__all__ = ["RetryingCaller", "fetch_statistics"]

_CALLS_MAX = 4
"""Calls in progress at once; the host's budget decides how fast they go."""
T = TypeVar("T")


class RetryingCaller(Protocol):
    """Retries a call until it succeeds, or raises the error that ends the job."""

    def __call__(self, ask: Callable[[], Awaitable[T]], /) -> Awaitable[T]: ...


async def fetch_statistics(
    exchange: Exchange, ask: RetryingCaller, *, now_ns: Callable[[], int]
) -> tuple[list[DayStatistics], int]:
    """Return the rows of all markets, and how many could not be read or were unavailable.

    One market of many that the exchange refuses is left out and counted; when it refuses all, the
    first refusal is raised.

    Raises:
        PeerError: the exchange does not answer, or nothing of what it answered makes sense.
        BannedError: the exchange has banned this address.
    """
    listings = await ask(exchange.markets.recent)
    calls = exchange.adapter.statistics_calls(listings, now_ns=now_ns)
    answers = await _run_all(calls, ask)
    rows: list[DayStatistics] = []
    refused: list[PeerError] = []
    bad_count = 0
    for answer in answers:
        if isinstance(answer, PeerError):
            refused.append(answer)
        else:
            rows += answer.rows
            bad_count += answer.bad_count
    if answers and not rows:
        raise (
            refused[0]
            if refused
            else PeerError(
                f"expected 24 h statistics of {exchange.name}, got {bad_count} invalid rows",
                code=ErrorCode.BAD_ANSWER,
            )
        )
    return rows, bad_count + len(refused)


async def _run_all(calls: Sequence[StatisticsCall], ask: RetryingCaller) -> list[StatisticsPage | PeerError]:
    turn = asyncio.Semaphore(_CALLS_MAX)

    async def one(call: StatisticsCall) -> list[StatisticsPage | PeerError]:
        async with turn:
            try:
                answer = await ask(call)
            except PeerError as error:
                if len(calls) > 1 and error.code == ErrorCode.UNKNOWN_SYMBOL:
                    return [error]
                raise
        return [answer] if isinstance(answer, StatisticsPage) else await _run_all(answer, ask)

    tasks = [asyncio.create_task(one(call)) for call in calls]
    try:
        return [answer for answers in await asyncio.gather(*tasks) for answer in answers]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
