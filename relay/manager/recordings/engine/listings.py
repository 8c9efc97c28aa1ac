"""A recording requires nothing of a market before the exchange has listed it. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from relay.manager.recordings.engine.required_ranges import RecordedSeries, RequiredRange
from relay.model.periods import align_down_ns
from relay.model.ranges import Range
from relay.protocol.v1.market_pb2 import Market

__all__ = ["first_listings", "since_listing"]


def first_listings(states: Iterable[Market]) -> dict[str, int]:
    """Return the earliest listing time that each market's states give; 0 if one of them gives none."""
    found: dict[str, int] = {}
    for state in states:
        found[state.market_id] = min(state.listed_at, found.get(state.market_id, state.listed_at))
    return found


def since_listing(
    requirements: Mapping[RecordedSeries, RequiredRange], listed_ns: Mapping[str, int]
) -> dict[RecordedSeries, RequiredRange]:
    """Return the requirements, of which those of markets that were listed during their recording begin then.

    A back-fill still asks for earlier time, because a list does not show a symbol's lives before the recording.
    """
    found = {}
    for series, required in requirements.items():
        start_ns = listed_ns.get(series.ticker, 0)
        added_ns = required.added_ns
        if series.period_seconds:
            start_ns = align_down_ns(start_ns, series.period_seconds)
            added_ns = align_down_ns(added_ns, series.period_seconds)
        if not added_ns <= required.within.start_ns < start_ns:
            found[series] = required
        elif start_ns < required.within.end_ns:
            found[series] = required._replace(within=Range(start_ns, required.within.end_ns))
    return found
