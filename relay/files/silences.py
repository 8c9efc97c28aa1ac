"""Decides which silences of a file are outages, by the file's own rate. Few files mark disconnections."""

from __future__ import annotations

from collections import deque
from typing import Any

import numpy as np

from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = ["UNUSUAL", "RecentSilences", "unusual_silences"]

UNUSUAL = "silences far longer than the file's usual ones, stored as gaps"
_SHORTEST_NS = 2 * SECOND_NS
_AROUND_NS = MINUTE_NS
_ROWS_MIN = 50
_FACTOR = 8
_RANK = 4
"""A silence is compared with the fourth longest around it, because outages come in groups."""


def unusual_silences(times_ns: Any) -> Any:
    """Return for each pair of adjacent ascending times whether the silence between them is unusual."""
    silences = np.diff(times_ns)
    is_unusual = np.zeros(len(silences), bool)
    for index in np.flatnonzero(silences > _SHORTEST_NS).tolist():
        start, end = times_ns.searchsorted([times_ns[index] - _AROUND_NS, times_ns[index + 1] + _AROUND_NS])
        around = np.concatenate([silences[max(0, start - 1) : index], silences[index + 1 : end]])
        is_unusual[index] = _is_unusual(silences[index], around)
    return is_unusual


class RecentSilences:
    """Judges one silence at a time, by those of the minute before it."""

    def __init__(self) -> None:
        self._silences = deque[int]()
        self._total_ns = 0

    def is_unusual(self, silence_ns: int) -> bool:
        """Take the next silence."""
        found = silence_ns > _SHORTEST_NS and _is_unusual(silence_ns, np.array(self._silences, np.int64))
        if silence_ns > 0 and not found:
            self._silences.append(silence_ns)
            self._total_ns += silence_ns
            while self._total_ns - self._silences[0] > _AROUND_NS:
                self._total_ns -= self._silences.popleft()
        return found


def _is_unusual(silence_ns: int, around: Any) -> bool:
    if len(around) < _ROWS_MIN:
        return False
    # Rows that come in bursts have many short silences, which say nothing about the time between the bursts.
    usual = np.partition(around, -_RANK)[-_RANK:]
    return bool(silence_ns > _FACTOR * usual[0] and around.sum() - usual[1:].sum() > silence_ns)
