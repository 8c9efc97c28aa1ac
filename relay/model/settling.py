"""Settling times: how long after its end an exchange may still change data or publish it late.

No exchange documents an upper bound. ``docs/decisions/0026-settling-time.md`` gives the source of each value.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from relay.model.exchanges import facts_of

__all__ = ["NO_SETTLING", "SLOWEST_SETTLING", "SettlingTimes", "default_settling"]


@dataclass(frozen=True, slots=True)
class SettlingTimes:
    """The settling time of an exchange's candle endpoint and of its trade endpoint."""

    bars_seconds: int
    trades_seconds: int


NO_SETTLING: Final = SettlingTimes(0, 0)
SLOWEST_SETTLING: Final = SettlingTimes(600, 60)
"""The default for an exchange about which nothing is known."""


def default_settling(exchange: str) -> SettlingTimes:
    """Return an exchange's default settling times, for bars to which no adapter has applied one.

    These are imported bars and bars stored in table format 1.
    """
    seconds = facts_of(exchange).bars_settling_seconds
    return SLOWEST_SETTLING if seconds is None else replace(SLOWEST_SETTLING, bars_seconds=seconds)
