"""Queries each host of an exchange, so that a secondary host cannot hold up the main one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import structlog

from ingestors.exchanges.exchange import Exchange
from ingestors.fetch.statistics import RetryingCaller
from relay.errors import RelayError
from relay.protocol.backoff import backoff_ns
from relay.protocol.codes import ErrorCode

__all__ = ["SegmentFailure", "fetch_from_all_segments"]

_LOG = structlog.get_logger(__name__)
_SEGMENT_NS = 5 * 10**9
_SEGMENT_MAX_NS = 40 * 10**9


class SegmentFailure(NamedTuple):
    """Why a segment gave no answer."""

    code: str
    notice: str


async def fetch_from_all_segments[T](
    exchange: Exchange, ask: RetryingCaller, fetch: Callable[[Exchange, RetryingCaller], Awaitable[T]]
) -> tuple[list[tuple[Exchange, T]], list[SegmentFailure]]:
    """Return each segment's answer, and the failures of the secondary segments, which get one short try.

    Raises:
        RelayError: the main segment failed.
    """
    found = [(exchange, await fetch(exchange, ask))]
    failures = []
    for name, segment in exchange.separate_segments.items():
        if not segment.is_listed:
            continue
        # Double the timeout after each one that expires, or a slow link would never finish.
        seconds = backoff_ns(_SEGMENT_NS, segment.timeouts, max_ns=_SEGMENT_MAX_NS) // 10**9
        try:
            found.append((segment, await asyncio.wait_for(fetch(segment, _call_without_retry), seconds)))
        except TimeoutError:
            segment.timeouts += 1
            failures.append(SegmentFailure(ErrorCode.TIMEOUT, f"the segment {name} was left out: no answer"))
        except RelayError as error:
            failures.append(SegmentFailure(error.code, f"the segment {name} was left out: {error}"))
    for failure in failures:
        _LOG.warning("segment_left_out", exchange=exchange.name, reason=failure.notice)
    return found, failures


def _call_without_retry[T](ask: Callable[[], Awaitable[T]]) -> Awaitable[T]:
    return ask()
