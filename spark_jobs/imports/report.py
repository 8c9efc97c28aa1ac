"""What an import found and did, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict, dataclass, field
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.files.bad_rows import BadRows
from relay.protocol.periods import format_period
from relay.protocol.ranges import Range
from relay.protocol.scaled import plain_text
from relay.protocol.times import TIME_NS_MAX, format_ns
from spark_jobs.imports.resolve import ADDED, KEPT

__all__ = ["FileReport", "ImportReport", "SimulatedCounts"]

_FIRST_ROWS = 5
_ABSENT = {
    "id": "trades have no id and get negative numbers derived from their times",
    "taker_buy": "trades without a side are stored with taker_buy null; --columns names a side column",
}


@dataclass(slots=True)
class FileReport:
    """What was detected in one file."""

    path: str
    kind: str
    container: str
    layout: str
    columns: dict[str, str]
    period_seconds: int | None = None
    rows: int = 0
    first_ns: int = TIME_NS_MAX
    last_ns: int = 0
    first_rows: list[dict[str, Any]] = field(default_factory=list)
    skipped: Counter[str] = field(default_factory=Counter)
    notes: list[str] = field(default_factory=list)
    bad_rows: BadRows = field(default_factory=BadRows)

    def add(self, rows: pa.Table) -> None:
        """Take a batch of the reader into account."""
        times = pc.min_max(rows["time"]).as_py()
        self.rows += len(rows)
        self.first_ns, self.last_ns = min(self.first_ns, times["min"]), max(self.last_ns, times["max"])
        self.first_rows += map(_shown, rows.slice(0, _FIRST_ROWS - len(self.first_rows)).to_pylist())
        if self.kind == "trades":
            self.notes += [note for name, note in _ABSENT.items() if rows[name].null_count and note not in self.notes]

    def as_json(self) -> dict[str, Any]:
        """Return it with numbers as exact text."""
        names = ("path", "kind", "container", "layout", "columns", "rows", "first_rows", "skipped", "notes")
        return {name: getattr(self, name) for name in names} | {
            "first": format_ns(self.first_ns),
            "last": format_ns(self.last_ns),
        }

    def lines(self, *, with_rows: bool) -> list[str]:
        """Return it for people."""
        lines = [
            f"{self.path}: {self.rows} {self.kind} from {format_ns(self.first_ns)} to {format_ns(self.last_ns)}",
            f"  layout   {self.layout} ({self.container})",
            "  columns  " + ", ".join(f"{role}={name!r}" for role, name in self.columns.items()),
            *(f"  note     {note}" for note in self.notes),
        ]
        names = [name for name in self.first_rows[0] if any(row[name] is not None for row in self.first_rows)]
        table = [names, *([str(row[name]) for name in names] for row in self.first_rows)] if with_rows else []
        widths = [max(map(len, column)) for column in zip(*table, strict=True)]
        return lines + ["    " + "  ".join(map(str.rjust, row, widths)) for row in table]


@dataclass(frozen=True, slots=True)
class SimulatedCounts:
    """The rows that a ticker had from the simulation. A folder of mixed sources keeps them: they may be real."""

    bars: int = 0
    ticks: int = 0
    is_removed: bool = True

    def line(self, ticker: str) -> str:
        """Return it for people."""
        text = f"the simulation does not serve {ticker} in this folder"
        if not (self.bars or self.ticks):
            return text
        if self.is_removed:
            return f"removed {self.bars} simulated bars and {self.ticks} simulated trades; {text}"
        return f"kept {self.bars} bars and {self.ticks} trades that may be simulated (mixed sources); {text}"


@dataclass(slots=True)
class ImportReport:
    """The whole import; ``gap_count`` counts the ranges inside the files that did not become covered."""

    ticker: str
    period_seconds: int
    files: list[FileReport]
    is_dry_run: bool
    counts: Counter[str] = field(default_factory=Counter)
    skipped: Counter[str] = field(default_factory=Counter)
    covered: list[Range] = field(default_factory=list)
    bad_rows: list[str] = field(default_factory=list)
    gap_count: int = 0
    is_unproved: bool = False
    simulated: SimulatedCounts | None = None

    def as_json(self) -> dict[str, Any]:
        """Return it for programs."""
        stored = {"added": ADDED, "unchanged": "already stored", "replaced": "replaced", "differing": KEPT}
        return {
            "ticker": self.ticker,
            "kind": self.files[0].kind,
            "period_seconds": self.period_seconds or None,
            "dry_run": self.is_dry_run,
            **({"rows": self.counts[ADDED]} if self.is_dry_run else {key: self.counts[n] for key, n in stored.items()}),
            "skipped": self.skipped,
            "bad_rows": self.bad_rows,
            "gaps": self.gap_count,
            **({"simulated": asdict(self.simulated)} if self.simulated else {}),
            "files": [file.as_json() for file in self.files],
        }

    def lines(self) -> list[str]:
        """Return it for people."""
        lines = [line for file in self.files for line in file.lines(with_rows=self.is_dry_run)]
        lines += [f"skipped {count} {reason}" for reason, count in self.skipped.items()]
        lines += [f"  {line}" for line in self.bad_rows]
        what = f"{format_period(self.period_seconds)} bars" if self.period_seconds else "trades"
        if self.is_dry_run:
            lines.append(f"dry run: {self.counts[ADDED]} {what} of {self.ticker} can be imported; nothing was stored")
        else:
            counts = ", ".join(f"{count} {name}" for name, count in ({ADDED: 0} | self.counts).items())
            lines.append(
                f"{what} of {self.ticker}: {counts}" + ("; --replace overwrites them" if self.counts[KEPT] else "")
            )
        if self.is_unproved:
            lines.append(
                "the trades have no ids, so nothing proves that none is missing and their time counts as not covered; "
                "if each file has every trade from its first to its last, pass --complete"
            )
        if self.simulated:
            lines.append(self.simulated.line(self.ticker))
        if self.gap_count:
            effect = "reports them as missing" if self.simulated else "asks the exchange for them"
            lines.append(
                f"{self.gap_count} gaps between the bars are not covered, so history {effect}; "
                "if they had no trades, pass --complete"
            )
        return lines


def _shown(row: dict[str, Any]) -> dict[str, Any]:
    values = {
        name: plain_text(v) if isinstance(v, Decimal) else v
        for name, v in row.items()
        if name not in ("order", "is_unfinished")
    }
    return values | {"time": format_ns(row["time"])}
