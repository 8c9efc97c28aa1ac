"""The REST answers of the mixed exchange about the trades that it has sent.

Without them, the fill of each market's first seconds would fail, and be tried again throughout a measurement.
"""

from __future__ import annotations

import time
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from benchmarks.feeds.real_mix import FIRST_NUMBER, Message

__all__ = ["SentTrades"]


class _Schedule(NamedTuple):
    position: int
    origin_s: float
    speed: float


class SentTrades:
    """Calculates past trades from the cycle and its schedules. Each market also had one trade an hour before.

    A position counts the trades of all markets through all cycles. A rank counts those of one, from that earlier trade.

    Attributes:
        filled: for each market of which a range was fetched, when that first happened by the monotonic clock. Markets
            that never trade are left out: their silence is fetched after a quarter of an hour, which is no first fill.
    """

    def __init__(self, messages: Sequence[Message], cycle_s: float) -> None:
        self._messages = messages
        self.filled: dict[str, float] = {}
        self._cycle_s = cycle_s
        self._earlier_us = int(time.time() - 3_600) * 10**6
        self._schedules: list[_Schedule] = []
        self._indexes: dict[int, list[int]] = {}
        for index, message in enumerate(messages):
            self._indexes.setdefault(message.market, []).append(index)

    def on_schedule(self, position: int, origin_s: float, speed: float) -> None:
        """Record how the trades from a position on are timed."""
        self._schedules.append(_Schedule(position, origin_s, speed))

    def answer(self, query: Mapping[str, str], position: int) -> list[dict[str, Any]]:
        """Return the trades before a position that a query asks for. A row serves as a trade and as an aggregate."""
        own = self._indexes.get(int(query["symbol"][1:5]), [])
        cycles, index = divmod(position, len(self._messages))
        ranks = range(1 + cycles * len(own) + bisect_left(own, index))
        limit = int(query["limit"])
        if own and ("fromId" in query or "startTime" in query):
            self.filled.setdefault(query["symbol"], time.monotonic())
        if "fromId" in query:
            first = int(query["fromId"]) - FIRST_NUMBER
        elif "startTime" in query:
            first = bisect_left(ranks, int(query["startTime"]) * 1_000, key=lambda rank: self._trade(own, rank)[0])
        else:
            first = len(ranks) - limit
        return [self._row(own, rank) for rank in ranks[max(0, first) :][:limit]]

    def _row(self, own: Sequence[int], rank: int) -> dict[str, Any]:
        time_us, fields = self._trade(own, rank)
        trade = {"time": time_us, "price": fields["p"], "qty": fields["q"], "isBuyerMaker": fields["m"]}
        return dict.fromkeys(("id", "a", "f", "l"), FIRST_NUMBER + rank) | trade | fields | {"T": time_us}

    def _trade(self, own: Sequence[int], rank: int) -> tuple[int, dict[str, Any]]:
        if not rank:
            return self._earlier_us, self._messages[0].fields
        cycle, at = divmod(rank - 1, len(own))
        message = self._messages[own[at]]
        position = cycle * len(self._messages) + own[at]
        _, origin_s, speed = self._schedules[bisect_right(self._schedules, position, key=lambda one: one.position) - 1]
        return int((origin_s + cycle * self._cycle_s / speed + message.at_s / speed) * 1e6), message.fields
