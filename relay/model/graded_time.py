"""A range of time, divided by grade. The SDK exports this, so NumPy is imported only when it is needed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from relay.model.grades import Grade
from relay.model.ranges import Range

__all__ = ["GradeTotals", "GradedTime"]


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
        from relay.model.range_array import RangeArray

        lacking = RangeArray.of(missing).inside(span)
        best = RangeArray.of(proved).inside(span).without(lacking)
        second = RangeArray.of(checked).inside(span).without(RangeArray.of(lacking, best))
        return cls(span, best, second, RangeArray.of(lacking, best, second).holes(span), lacking)

    def __repr__(self) -> str:
        return f"GradedTime({self})"

    def __str__(self) -> str:
        """Return the shares as text, best grade first, such as ``97.5 % proved, 2.5 % received``."""
        return str(GradeTotals.of([self]))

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
        from relay.model.range_array import RangeArray

        return RangeArray.of(*(self.ranges(one) for one in Grade if one < grade)).united()

    def length_ns(self, grade: Grade) -> int:
        """Return how much time has exactly this grade."""
        from relay.model.range_array import RangeArray

        return RangeArray.of(self.ranges(grade)).length_ns

    def share(self, grade: Grade) -> float:
        """Return the share of the span that has exactly this grade, from 0 to 1."""
        return self.length_ns(grade) / max(1, self.span.end_ns - self.span.start_ns)

    def shares(self) -> dict[str, float]:
        """Return the share of each grade by its name, best grade first."""
        return GradeTotals.of([self]).shares()

    def inside(self, within: Range) -> GradedTime:
        """Return the part of this time that lies in a range. It may be empty."""
        start_ns = max(self.span.start_ns, within.start_ns)
        span = Range(start_ns, max(start_ns, min(self.span.end_ns, within.end_ns)))
        return GradedTime.of(span, missing=self.missing, checked=self.checked, proved=self.proved)

    def parts(self) -> Iterator[tuple[Range, Grade]]:
        """Yield each part with its grade, ascending by time."""
        yield from sorted((part, grade) for grade in Grade for part in self.ranges(grade))


@dataclass(frozen=True, slots=True)
class GradeTotals:
    """How much time has each grade, in one series or several."""

    lengths_ns: Mapping[Grade, int]

    @classmethod
    def of(cls, times: Iterable[GradedTime]) -> GradeTotals:
        """Add up graded times."""
        lengths_ns = dict.fromkeys(Grade, 0)
        for graded in times:
            for grade in Grade:
                lengths_ns[grade] += graded.length_ns(grade)
        return cls(lengths_ns)

    def __str__(self) -> str:
        return ", ".join(f"{_percent(share)} % {grade}" for grade, share in self.shares().items() if share)

    def shares(self) -> dict[str, float]:
        """Return the share of each grade by its name, best grade first."""
        whole_ns = max(1, self._at_least_ns(Grade.MISSING))
        return {str(grade): self.lengths_ns[grade] / whole_ns for grade in reversed(Grade)}

    @property
    def usual(self) -> Grade:
        """The best grade that at least half of the stored time reaches; missing if nothing is stored."""
        stored_ns = self._at_least_ns(Grade.RECEIVED)
        if not stored_ns:
            return Grade.MISSING
        return next(grade for grade in reversed(Grade) if 2 * self._at_least_ns(grade) >= stored_ns)

    @property
    def headline(self) -> str:
        """The usual grade, and the share of the stored time that reaches it, rounded down: ``97 % proved``."""
        if self.usual is Grade.MISSING:
            return ""
        percent = 100 * self._at_least_ns(self.usual) // self._at_least_ns(Grade.RECEIVED)
        return f"{percent} % {self.usual}"

    def _at_least_ns(self, least: Grade) -> int:
        return sum(length_ns for grade, length_ns in self.lengths_ns.items() if grade >= least)


def _percent(share: float) -> str:
    """Round to a tenth of a percent, but never to all or nothing."""
    if 0 < share < 0.001:
        return "<0.1"
    return f"{min(round(100 * share, 1), 100 if share == 1 else 99.9):g}"
