"""The lines that the nightly verification sends to the notifier."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, length_ns
from relay.model.times import format_ns
from relay.observability.verdict_note import VerdictNote
from relay.tables.verify.headlines import format_verdict_summary, percent_text
from relay.tables.verify.probable_conventions import Convention
from relay.tables.verify.verdicts import RAW, VerifiedDay
from spark_jobs.verify.reasons import FAILURE

__all__ = ["VerificationReport"]

_LINES_MAX = 20


class VerificationReport:
    """Collects the lines of one run, and sends all of them whenever there is a new one."""

    def __init__(self, tell: Callable[[VerdictNote], None]) -> None:
        self._tell = tell
        self._differences: list[str] = []
        self._conventions: list[str] = []
        self._failures: list[str] = []

    def report_verdicts(self, verdicts: Sequence[VerifiedDay], known: Mapping[tuple[str, str], VerifiedDay]) -> None:
        """Report the differences and failures that are not in ``known``.

        Call it before storing the verdicts, because a later run does not report what is already stored.
        """
        notified = self._build_note()
        for one in verdicts:
            earlier = known.get((one.ticker, one.kind))
            if _differing_witnesses(one) - _differing_witnesses(earlier):
                self._differences.append(_difference_line(one, earlier))
            failure = one.result_of(FAILURE)
            if failure and not (earlier and earlier.result_of(FAILURE)):
                self._failures.append(
                    f"{one.ticker} was not verified for {_format_date(one.span)}: {failure.skip_reason}"
                )
        if self._build_note() != notified:
            self._tell(self._build_note())

    def report_convention(self, convention: Convention) -> None:
        """Report a probable convention."""
        self._conventions.append(str(convention))
        self._tell(self._build_note())

    def report_damaged_verdicts(self, location: str) -> None:
        """Report that a file of verdicts was set aside."""
        self._differences.append(f"The verdicts in {location} were damaged or lost, and are made again; check the disk")
        self._tell(self._build_note())

    def finish(self, day: Range, verdicts: Sequence[VerifiedDay]) -> None:
        """Send the daily summary."""
        self._tell(self._build_note(_format_day_summary(day, verdicts)))

    def _build_note(self, summary: str = "") -> VerdictNote:
        differences = _truncate_lines(self._differences, "Further days differ too; `relay data list` shows all")
        failures = _truncate_lines(self._failures, "Further markets were not verified either; see the log of the jobs")
        return VerdictNote(differences, summary, tuple(self._conventions), failures)


def _differing_witnesses(verdict: VerifiedDay | None) -> set[str]:
    return {one.witness for one in verdict.results if one.difference_count} if verdict else set()


def _difference_line(verdict: VerifiedDay, earlier: VerifiedDay | None) -> str:
    notified = _differing_witnesses(earlier)
    new = [one for result in verdict.results if result.witness not in notified for one in result.differences]
    first = min(new, key=lambda one: one.time_ns, default=_format_date(verdict.span))
    more = f" (and {verdict.difference_count - 1:,} more)" if verdict.difference_count > 1 else ""
    return f"{verdict.ticker} {verdict.kind}: {first}{more}"


def _truncate_lines(lines: Sequence[str], more: str) -> tuple[str, ...]:
    distinct = tuple(dict.fromkeys(lines))
    return (*distinct[:_LINES_MAX], more) if len(distinct) > _LINES_MAX else distinct


def _format_day_summary(day: Range, verdicts: Sequence[VerifiedDay]) -> str:
    if not verdicts:
        return f"{_format_date(day)}: no feed has stored anything"
    rows = sum(one.rows or 0 for one in verdicts)
    missing_s = -(-sum(length_ns(one.holes) for one in verdicts) // SECOND_NS)
    holed = sum(bool(one.holes) for one in verdicts)
    line = (
        f"{_format_date(day)}: {rows:,} rows in {len(verdicts):,} series; {missing_s:,} s missing in {holed:,} of them"
    )
    line += f"; {format_verdict_summary(verdicts)}"
    if raw := [result for one in verdicts for result in one.results if result.witness == RAW]:
        stored_ns = sum(one.stored_ns for one in verdicts if one.result_of(RAW))
        line += f", raw messages in {percent_text(sum(result.checked_ns for result in raw), stored_ns)}"
    return line


def _format_date(day: Range) -> str:
    return format_ns(day.start_ns).partition("T")[0]
