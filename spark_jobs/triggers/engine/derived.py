"""Derived conditions of one trigger: N of M, and repeats. Both hold at the event that completes their count."""

from __future__ import annotations

import msgspec

from relay.patterns.values import NOfM, RepeatCondition
from spark_jobs.triggers.engine.values import MatchItem

__all__ = ["NOfMState", "RepeatState"]


class NOfMState(msgspec.Struct, omit_defaults=True, tag="n_of_m"):
    """The state of an N-of-M condition: the time at which each member condition last matched."""

    last_ns: list[int | None]

    def apply(self, condition: NOfM, item: MatchItem, mask: int) -> bool:
        """Apply an event; return whether it brings the members in the window up to the required number."""
        open_ns = item.time_ns - condition.window_ns
        before = self._count_matches_after(open_ns)
        is_hit = False
        for place, member in enumerate(condition.members):
            if mask >> member & 1:
                self.last_ns[place] = item.time_ns
                is_hit = True
        return is_hit and before < condition.n <= self._count_matches_after(open_ns)

    def _count_matches_after(self, open_ns: int) -> int:
        return sum(1 for last_ns in self.last_ns if last_ns is not None and last_ns > open_ns)


class RepeatState(msgspec.Struct, omit_defaults=True, tag="repeat"):
    """The state of a repeat condition: the time and event ordinal of its last n matches."""

    matches: list[tuple[int, int]] = msgspec.field(default_factory=list)

    def apply(self, condition: RepeatCondition, item: MatchItem, mask: int) -> bool:
        """Apply an event; return whether it brings the matches in the window up to the required number."""
        if not mask >> condition.member & 1:
            return False
        needed = condition.n - 1
        is_full = not needed or self._has_matches_in_window(needed, condition, item.time_ns, item.ordinal)
        was_full = self._has_matches_in_window(condition.n, condition, item.time_ns, item.ordinal - 1)
        self.matches.append((item.time_ns, item.ordinal))
        del self.matches[: -condition.n]
        return is_full and not was_full

    def _has_matches_in_window(self, count: int, condition: RepeatCondition, now_ns: int, newest: int) -> bool:
        """Return whether ``count`` matches lie in the window that ends at ``now_ns`` and at the event ``newest``."""
        if len(self.matches) < count:
            return False
        time_ns, ordinal = self.matches[-count]
        is_near = not condition.of_events or ordinal > newest - condition.of_events
        return is_near and (not condition.window_ns or time_ns > now_ns - condition.window_ns)
