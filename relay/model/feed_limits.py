"""What clients must know of the exchanges' feeds: how many one address gets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from relay.model.exchanges import EXCHANGES
from relay.model.kinds.registry import KINDS

__all__ = ["FEEDS_MAX", "RecordedFeeds", "limit_warnings"]

FEEDS_MAX = {exchange: facts.feeds_max for exchange, facts in EXCHANGES.items() if facts.feeds_max}
_FEEDS_PER_CONNECTION = 200
"""The default number of feeds on one connection. They are subscribed twice while the connection is replaced."""


class RecordedFeeds(NamedTuple):
    """What one recording asks for."""

    tickers: Iterable[str]
    kinds: Iterable[str]
    standby: bool


def limit_warnings(recordings: Iterable[RecordedFeeds]) -> dict[str, str]:
    """Return a warning for each exchange whose subscription limit per IP address the recordings would exceed."""
    copies: dict[tuple[str, str], int] = {}
    for one in recordings:
        kinds = [kind for kind in one.kinds if kind not in KINDS or not KINDS[kind].no_feed]
        for feed in ((ticker, kind) for ticker in one.tickers for kind in kinds):
            copies[feed] = max(copies.get(feed, 1), 1 + one.standby)
    warnings = {}
    for exchange, most in FEEDS_MAX.items():
        own = {feed: count for feed, count in copies.items() if feed[0].endswith(f".{exchange}")}
        if warning := _format_limit_warning(exchange, most, own):
            warnings[exchange] = warning
    return warnings


def _format_limit_warning(exchange: str, most: int, copies: dict[tuple[str, str], int]) -> str:
    needed = sum(copies.values())
    replaced = min(_FEEDS_PER_CONNECTION, max(Counter(kind for _, kind in copies).values(), default=0))
    if needed + replaced <= most:
        return ""
    markets = len({ticker for ticker, _ in copies})
    fitting = max((most - _FEEDS_PER_CONNECTION) * markets // needed, most * markets // (needed + markets))
    effect = "the rest is refused" if needed > most else "no room is left to replace a connection without a gap"
    return (
        f"{exchange} allows one address {most:,} subscriptions, and its recordings need {needed:,}, so {effect}. "
        f"{fitting:,} of these {markets:,} markets would fit: record fewer markets or kinds, leave out --standby, "
        "or run another ingestor from another address"
    )
