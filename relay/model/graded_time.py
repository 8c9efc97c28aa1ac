"""A range of time, divided by grade."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from relay.model.grades import Grade
from relay.model.range_array import RangeArray
from relay.model.ranges import Range

__all__ = ["GradedTime"]


@dataclass(frozen=True, slots=True, repr=False)
class GradedTime:
    """The parts of ``span`` by grade. They are ascending and disjoint, and together they make up the span."""

    span: Range
    proved: Sequence[Range] = ()
    checked: Sequence[Range] = ()
    received: Sequence[Range] = ()
    missing: Sequence[Range] = ()

    @classmethod
    def of(
        cls, span: Range, *, missing: Sequence[Range], checked: Sequence[Range] = (), proved: Sequence[Range] = ()
    ) -> GradedTime:
        """Divide a range. Missing time outweighs proved time, which outweighs checked time. The rest is received."""
        lacking = RangeArray.of(missing).inside(span)
        best = RangeArray.of(proved).inside(span).without(lacking)
        second = RangeArray.of(checked).inside(span).without(RangeArray.of(lacking, best))
        return cls(span, best, second, RangeArray.of(lacking, best, second).holes(span), lacking)

    def __repr__(self) -> str:
        return f"GradedTime({self})"

    def __str__(self) -> str:
        """Return the shares as text, best grade first, such as ``97.5 % proved, 2.5 % received``."""
        shares = {grade: self.share(grade) for grade in reversed(Grade) if self.ranges(grade)}
        return ", ".join(f"{_percent(share)} % {grade}" for grade, share in shares.items())

    @property
    def lowest(self) -> Grade:
        """The grade of the whole span, which is that of its worst part. An empty span is missing."""
        return next((grade for grade in Grade if self.ranges(grade)), Grade.MISSING)

    def ranges(self, grade: Grade) -> Sequence[Range]:
        """Return the time that has exactly this grade."""
        found: Sequence[Range] = getattr(self, grade)
        return found

    def below(self, grade: Grade) -> Sequence[Range]:
        """Return the time that has a lower grade than this one, ascending."""
        return RangeArray.of(*(self.ranges(one) for one in Grade if one.rank < grade.rank)).united()

    def length_ns(self, grade: Grade) -> int:
        """Return how much time has exactly this grade."""
        return RangeArray.of(self.ranges(grade)).length_ns

    def share(self, grade: Grade) -> float:
        """Return the share of the span that has exactly this grade, from 0 to 1."""
        return self.length_ns(grade) / max(1, self.span.end_ns - self.span.start_ns)

    def parts(self) -> Iterator[tuple[Range, Grade]]:
        """Yield each part with its grade, ascending by time."""
        yield from sorted((part, grade) for grade in Grade for part in self.ranges(grade))


def _percent(share: float) -> str:
    """Round to a tenth of a percent, but never to all or nothing."""
    if 0 < share < 0.001:
        return "<0.1"
    return f"{min(round(100 * share, 1), 100 if share == 1 else 99.9):g}"
