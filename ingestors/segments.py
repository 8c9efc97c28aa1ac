"""Asks each host of an exchange, so that none of the others holds up the main one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

import structlog

from ingestors.exchanges.exchange import Exchange
from ingestors.statistics_fetch import Retrying
from relay.errors import RelayError

__all__ = ["ask_segments"]

_LOG = structlog.get_logger(__name__)
_SEGMENT_SECONDS = 5
T = TypeVar("T")


async def ask_segments(
    exchange: Exchange, ask: Retrying, fetch: Callable[[Exchange, Retrying], Awaitable[T]]
) -> tuple[list[tuple[Exchange, T]], list[str]]:
    """Return the answer of each segment, and a notice for each that failed its one short try.

    Raises:
        RelayError: the main segment failed.
    """
    found, notices = [(exchange, await fetch(exchange, ask))], []
    for name, segment in exchange.separate_segments.items():
        try:
            if segment.is_listed:
                found.append((segment, await asyncio.wait_for(fetch(segment, _once), _SEGMENT_SECONDS)))
        except (RelayError, TimeoutError) as error:
            notices.append(f"the segment {name} was left out: {str(error) or 'no answer'}")
            _LOG.warning("segment_left_out", exchange=exchange.name, reason=notices[-1])
    return found, notices


def _once(ask: Callable[[], Awaitable[T]]) -> Awaitable[T]:
    return ask()
