"""What a comparison has found."""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from relay.model.times import format_ns


class Difference(NamedTuple):
    ticker: str
    kind: str
    what: str
    time_ns: int
    detail: str

    def __str__(self) -> str:
        return f"{self.ticker} {self.kind} {self.what} at {format_ns(self.time_ns)}: {self.detail}"


@dataclass
class Findings:
    """Rows are counted by their kind, and exemptions by the limit that the manual states."""

    rows: Counter[str] = field(default_factory=Counter)
    exemptions: Counter[str] = field(default_factory=Counter)
    differences: list[Difference] = field(default_factory=list)


@dataclass(frozen=True)
class Series:
    """One kind of one market, and where its findings go."""

    ticker: str
    kind: str
    findings: Findings

    def count(self, rows: int) -> None:
        self.findings.rows[self.kind] += rows

    def differ(self, what: str, time_ns: int, detail: object = "") -> None:
        self.findings.differences.append(Difference(self.ticker, self.kind, what, time_ns, str(detail)))

    def exempt(self, limit: str) -> None:
        self.findings.exemptions[limit] += 1
