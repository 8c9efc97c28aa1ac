"""The time that the platform calls complete."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence

from relay.model.ranges import Range


class Claim:
    """All of a span is complete, except for the missing ranges."""

    def __init__(self, span: Range, missing: Iterable[Sequence[int]]) -> None:
        self.span = span
        self._starts: list[int] = []
        self._ends: list[int] = []
        for start_ns, end_ns in sorted(map(tuple, missing)):
            if self._ends and start_ns <= self._ends[-1]:
                self._ends[-1] = max(self._ends[-1], end_ns)
            else:
                self._starts.append(start_ns)
                self._ends.append(end_ns)

    def holds(self, time_ns: int, length_ns: int = 1) -> bool:
        """Return whether all of a range is complete."""
        end_ns = time_ns + length_ns
        if time_ns < self.span.start_ns or end_ns > self.span.end_ns:
            return False
        following = bisect_right(self._ends, time_ns)
        return following == len(self._starts) or self._starts[following] >= end_ns

    @property
    def share(self) -> float:
        """The complete share of the span."""
        return 1 - self.missing_ns(self.span) / (self.span.end_ns - self.span.start_ns)

    def missing_ns(self, within: Range) -> int:
        holes = zip(self._starts, self._ends, strict=True)
        return sum(max(0, min(end, within.end_ns) - max(start, within.start_ns)) for start, end in holes)
