"""How complete a ticker's stored ticks are: what is proved, what is missing, and why."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from relay.model.gaps import GapIds
from relay.model.grades import Grade, parse_grade
from relay.model.ranges import Range, common, describe, length_ns, subtract_all, union
from relay.model.times import format_ns

if TYPE_CHECKING:
    from relay.model.graded_time import GradedTime

__all__ = ["Completeness", "KnownGap", "MissingIds"]


@dataclass(frozen=True, slots=True)
class KnownGap:
    """A recorded gap and its current state: OPEN (being fetched, or still interrupted) or UNFILLABLE.

    Ids are None where unknown; ``to_ns`` is 0 where the end is not known.
    """

    state: str
    cause: str
    first: int | None
    last: int | None
    from_ns: int
    to_ns: int

    @property
    def ids(self) -> GapIds:
        """The gap's range of trade ids."""
        return GapIds.of(self.first, self.last)

    @property
    def is_before_all(self) -> bool:
        """Whether the gap is only the time before the ticker was first recorded."""
        return self.first is None and self.cause == "DISCONNECT"


@dataclass(frozen=True, slots=True)
class MissingIds:
    """Trade ids that are not stored, inclusive; ``cause`` is the gap's, or UNEXPLAINED."""

    first: int
    last: int
    cause: str

    @property
    def count(self) -> int:
        """The number of missing ids."""
        return self.last - self.first + 1


@dataclass(frozen=True, slots=True)
class Completeness:
    """How complete the stored ticks of one ticker and range are.

    Attributes:
        span: the range in exchange time, cut off at the present.
        first, last: lowest and highest id stored in it; None if there is none.
        expected, stored: ids from first to last, and how many of them are stored. Both include trades without ids.
        missing: the rest of those ids.
        gaps: the feed's gaps that explain missing time.
        covered_ns: how much of the range is stored in full, with at least ``least_grade``.
        missing_ranges: the rest of the range. Trades may have happened there that the table lacks.
        lost_ranges: ``missing_ranges`` without the time before the first recording, and without the last seconds of a
            range that ends now, which are still on their way to the table.
        evidence: how completeness is known. "ids": by the exchange's consecutive trade ids. "connection": by an
            unbroken connection, or by the exchange's recent trades after a reconnect. With "connection", missing time
            is reported, but not the number of missing trades.
        incomplete_ranges: the parts of ``missing_ranges`` in which a book has all its rows, but no known best level.
        book_evidence: for books, what reveals a lost update on the exchange's live channel: "sequence", "checksum",
            "whole books" or "none". It is "none" if a correction has removed the check in any of the range.
        corrections: the corrections of the adapter with which some of the range was read.
        proved_ranges, checked_ranges: the parts of the range that have these grades; see :attr:`grades`.
        least_grade: the grade that was asked for.
        below_grade_ranges: the parts of ``missing_ranges`` that are stored, but with a lower grade. They are not lost.
    """

    ticker: str
    span: Range
    first: int | None
    last: int | None
    expected: int
    stored: int
    missing: tuple[MissingIds, ...]
    gaps: tuple[KnownGap, ...]
    covered_ns: int
    missing_ranges: tuple[Range, ...] = ()
    lost_ranges: tuple[Range, ...] = ()
    evidence: str = "ids"
    incomplete_ranges: tuple[Range, ...] = ()
    book_evidence: str = ""
    corrections: tuple[str, ...] = ()
    proved_ranges: tuple[Range, ...] = ()
    checked_ranges: tuple[Range, ...] = ()
    least_grade: Grade = Grade.RECEIVED
    below_grade_ranges: tuple[Range, ...] = ()

    def __repr__(self) -> str:
        # Rounded down, so that a range with a hole never shows 100 %.
        percent = self.covered_parts_per_million // 100 / 100
        facts = ["complete" if self.is_complete else f"{percent:g} % complete", f"{self.stored:,} stored"]
        if self.proved_ranges or self.checked_ranges:
            facts.append(f"grades: {self.grades}")
        if self.least_grade is not Grade.RECEIVED:
            facts.append(f"least_grade: {self.least_grade}")
        if self.missing_count:
            facts.append(f"{self.missing_count:,} missing")
        if self.missing_ranges:
            facts.append(f"missing_ranges: {len(self.missing_ranges):,}")
        if self.book_evidence:
            facts.append(f"book_evidence: {self.book_evidence}")
        if self.corrections:
            facts.append(f"corrections: {len(self.corrections)}")
        span = f"{format_ns(self.span.start_ns)} to {format_ns(self.span.end_ns)}"
        return f"Completeness({self.ticker}, {span}: {', '.join(facts)})"

    def at_least(self, grade: str) -> Completeness:
        """Return this report with all time below a grade, such as "checked", counted as missing."""
        least = parse_grade(grade)
        if least is self.least_grade:
            return self
        grades = self.grades
        below = subtract_all(grades.below(least), grades.missing)
        missing = tuple(union([*grades.missing, *below]))
        covered_ns = self.span.end_ns - self.span.start_ns - length_ns(missing)
        return replace(
            self, covered_ns=covered_ns, missing_ranges=missing, least_grade=least, below_grade_ranges=tuple(below)
        )

    @property
    def grade_warning(self) -> str:
        """Names the time that is missing only because of ``least_grade``; empty if there is none."""
        below = self.below_grade_ranges
        if not below:
            return ""
        grades = self.grades
        found = " or ".join(one for one in (Grade.RECEIVED, Grade.CHECKED) if common(grades.ranges(one), below))
        text = f"{self.ticker} is stored, but only {found} and not {self.least_grade}, in {describe(below)}"
        return f"{text}; docs/verify.md says when a recording reaches each grade"

    @property
    def grades(self) -> GradedTime:
        """The range by grade: proved, checked, received and missing. It does not depend on ``least_grade``."""
        from relay.model.graded_time import GradedTime

        missing = subtract_all(self.missing_ranges, self.below_grade_ranges)
        return GradedTime.of(self.span, missing=missing, checked=self.checked_ranges, proved=self.proved_ranges)

    @property
    def grade(self) -> Grade:
        """The grade of the whole range, which is that of its worst part."""
        return Grade.MISSING if self.missing else self.grades.lowest

    @property
    def missing_count(self) -> int:
        """Ids between first and last that are not stored."""
        return self.expected - self.stored

    @property
    def is_complete(self) -> bool:
        """Whether all of the range has ``least_grade`` or better. A range without trades can be complete."""
        return 0 < self.covered_ns == self.span.end_ns - self.span.start_ns and not self.missing

    @property
    def is_lossless(self) -> bool:
        """Whether the ticker was recorded in the range, and nothing of the range was lost after that began."""
        is_explained = not self.lost_ranges and all(gap.is_before_all for gap in self.gaps)
        is_recorded = self.stored > 0 or self.covered_ns > 0 or bool(self.below_grade_ranges)
        return is_recorded and not self.missing and is_explained

    @property
    def covered_parts_per_million(self) -> int:
        """Share of the range that is not missing."""
        length = self.span.end_ns - self.span.start_ns
        return self.covered_ns * 1_000_000 // length if length else 0
