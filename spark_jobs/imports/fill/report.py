"""What a fill has done, as text and as JSON."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from relay.model.ranges import Range, describe
from relay.model.times import format_ns
from relay.tables.rows.deleted import series_name

__all__ = ["FillOutcome", "FillReport", "lost_quotes_warning"]

_EXAMPLES_MAX = 5


@dataclass(slots=True)
class FillReport:
    """The result of filling one series from one source.

    Attributes:
        filled: the time that was missing and is complete now.
        left: time that stays missing between the source's first and last row.
        disagreements: the number of rows, or sampled books, that differ where source and tables are both complete.
        refusal: the reason why no row of the series was stored; empty if it was not refused.
    """

    source: str
    ticker: str
    kind: str
    period_seconds: int = 0
    added: int = 0
    filled: list[Range] = field(default_factory=list)
    left: list[Range] = field(default_factory=list)
    disagreements: int = 0
    examples: list[str] = field(default_factory=list)
    refusal: str = ""

    def disagree(self, count: int, time_ns: int, what: str) -> None:
        """Count disagreements of one type. ``time_ns`` is the time of the first."""
        self.disagreements += count
        if len(self.examples) < _EXAMPLES_MAX:
            self.examples.append(f"{count:,} {what}, first at {format_ns(time_ns)}")

    def as_json(self) -> dict[str, Any]:
        """Return the report as a JSON object."""
        names = ("source", "ticker", "kind", "added", "disagreements", "examples")
        return {name: getattr(self, name) for name in names} | {
            "period_seconds": self.period_seconds or None,
            "filled": _format_ranges(self.filled),
            "missing": _format_ranges(self.left),
            "refusal": self.refusal or None,
        }

    def lines(self) -> list[str]:
        """Return the report as lines of text."""
        head = f"{self.ticker} {series_name(self.kind, self.period_seconds)} from {self.source}"
        lines = [f"{head}: nothing taken: {self.refusal}" if self.refusal else f"{head}: {self.added:,} rows added"]
        if self.filled:
            lines.append(f"  filled         {describe(self.filled)}")
        if self.left:
            lines.append(f"  still missing  {describe(self.left)}")
        if self.disagreements:
            lines.append(f"  {self.disagreements:,} disagreements; the stored rows were kept:")
            lines += [f"    {one}" for one in self.examples]
        return lines


@dataclass(slots=True)
class FillOutcome:
    """The result of a fill: a report for each series, and warnings."""

    reports: list[FillReport]
    warnings: list[str]
    is_dry_run: bool

    def as_json(self) -> dict[str, Any]:
        """Return the outcome as a JSON object."""
        series = [one.as_json() for one in self.reports]
        return {"dry_run": self.is_dry_run, "series": series, "warnings": self.warnings}

    def lines(self) -> list[str]:
        """Return the outcome as lines of text."""
        lines = [line for one in self.reports for line in one.lines()]
        return [*lines, "Dry run: nothing was stored."] if self.is_dry_run else lines


def lost_quotes_warning(ticker: str, lost: list[Range]) -> str:
    """Return the warning for time that the check of quotes against their book has found."""
    return f"{ticker} quote is missing in {describe(lost)}, where its book shows lost or late quotes"


def _format_ranges(ranges: list[Range]) -> list[dict[str, str]]:
    return [{"start": format_ns(one.start_ns), "end": format_ns(one.end_ns)} for one in ranges]
