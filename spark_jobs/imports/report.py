"""What an import found and did, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict, dataclass, field
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.files.bad_rows import BadRows
from relay.files.columns import listed
from relay.model.kinds.form import forms_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import format_period
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.recordings import BARS
from relay.tables.store.extents import EQUAL, NEW, REPLACING, Extent, extent_of
from relay.tables.store.pending import ADDED, KEPT
from spark_jobs.imports.request import file_name
from spark_jobs.imports.samples import FileSample

__all__ = ["CAPTURE", "FileReport", "ImportOutcome", "ImportReport", "SimulatedCounts"]

CAPTURE = "capture"
_FIRST_ROWS = 5
_COLUMNS_SHOWN = 20
_NOT_SHOWN = {"order", "is_unfinished", "ticker", "number", "time_ns", "log_partition", "log_offset"}
_SHOWN_IF_SET = {
    "exchange_trade_id",
    "is_block",
    "received_ns",
    "backfill",
    "sequence",
    "imported_from",
    "fetched_from",
}
_OUTCOME_TEXTS = {NEW: "added", EQUAL: "already stored", REPLACING: "stored in place of other rows"}
_ABSENT_COLUMN_NOTES = {
    "id": "trades have no consecutive ids and get negative numbers derived from their times",
    "taker_buy": "trades without a side are stored with taker_buy null; --columns names a side column",
}


class EdgeTrade(NamedTuple):
    """A file's first or last trade."""

    id: int
    time: int
    price: Decimal
    amount: Decimal


@dataclass(slots=True)
class FileReport:
    """What was detected in one file, or in the part of a capture that has one ticker and kind.

    Attributes:
        kind: ``bars``, ``trades`` or the name of another kind.
        settled_ns: bars that end by this time were final when the file was last written.
        extent: the range of the rows' times and numbers; None for bars and trades.
        proved: the time ranges for which the file has every row. Used for kinds without a feed and trades without ids.
        gap_count: for kinds with a feed, the number of breaks in the rows' consecutive numbers.
        lost_until_ns: the time at which the file ends, if its book is unknown there; else 0.
        edge_trades: the trades with the lowest and the highest id, if the file has ids.
        warnings, sample: the inputs of the plausibility check. Captures and exports name their market, and have none.
        own_name: the name that tells it apart from another imported file of its name; empty if there is none.
        namesake_rows: the stored rows of its name, if all of them lie in its time. If the file has them too, it is that
            file again, and keeps the plain name. None once it is known to be another file.
        is_name_new: no stored row has ``own_name`` yet.
    """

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
    settled_ns: int = 0
    extent: Extent | None = None
    proved: list[Range] = field(default_factory=list)
    unread_columns: list[str] = field(default_factory=list)
    gap_count: int = 0
    lost_until_ns: int = 0
    warnings: list[str] = field(default_factory=list)
    sample: FileSample = field(default_factory=FileSample)
    edge_trades: tuple[EdgeTrade, ...] = ()
    own_name: str = ""
    namesake_rows: int | None = None
    is_name_new: bool = False
    _last_number: int | None = None

    @property
    def stored_name(self) -> str:
        """The name that is stored with the file's rows and spans."""
        return self.own_name if self.has_own_name else file_name(Path(self.path))

    @property
    def has_own_name(self) -> bool:
        """Whether the file counts as another one than that which was first imported under its name."""
        return bool(self.own_name) and self.namesake_rows is None

    @property
    def noun(self) -> str:
        """The plural noun for the file's rows, for messages."""
        return forms_of(KINDS[self.kind])[-1].noun if self.kind in KINDS else self.kind

    @property
    def whole(self) -> Range:
        """The time range for which the file has every row, apart from gaps in its numbers.

        A capture is cut by time of receipt, not exchange time, so its first and last timestamps may lack rows.
        """
        if self.layout == CAPTURE:
            return Range(self.first_ns + 1, max(self.first_ns + 1, self.last_ns))
        return Range(self.first_ns, self.last_ns + 1)

    def add(self, rows: pa.Table) -> None:
        """Update the report with a batch of rows from the reader."""
        if self.kind in KINDS:
            self.extent = extent_of(rows) if self.extent is None else self.extent.widened(extent_of(rows))
        if self.kind in KINDS and not KINDS[self.kind].no_feed:
            numbers = rows["number"].to_numpy()
            self.gap_count += int((np.diff(numbers, prepend=self._last_number or numbers[0]) > 1).sum())
            self._last_number = int(numbers[-1])
        times = pc.min_max(rows["time_ns" if self.kind in KINDS else "time"]).as_py()
        self.rows += len(rows)
        self.first_ns = min(self.first_ns, times["min"])
        self.last_ns = max(self.last_ns, times["max"])
        if self.kind not in KINDS and rows["order"][0].as_py() < 0:
            # The file has its newest rows first, and the report shows the oldest.
            oldest = map(_preview_row, reversed(rows[-_FIRST_ROWS:].to_pylist()))
            self.first_rows = [*oldest, *self.first_rows][:_FIRST_ROWS]
        else:
            self.first_rows += map(_preview_row, rows.slice(0, _FIRST_ROWS - len(self.first_rows)).to_pylist())
        if self.kind == "trades" and not rows["id"].null_count:
            ids = rows["id"].to_numpy()
            ends = rows.select(EdgeTrade._fields).take([ids.argmin(), ids.argmax()]).to_pylist()
            known = sorted([*self.edge_trades, *(EdgeTrade(**one) for one in ends)])
            self.edge_trades = known[0], known[-1]
        if self.kind == "trades":
            self.notes += [
                note for name, note in _ABSENT_COLUMN_NOTES.items() if rows[name].null_count and note not in self.notes
            ]

    def as_json(self) -> dict[str, Any]:
        """Return the report as a JSON object, with numbers as exact text."""
        names = ("path", "kind", "container", "layout", "columns", "rows", "first_rows", "skipped", "notes")
        return {name: getattr(self, name) for name in names} | {
            "unread_columns": self.unread_columns,
            "first": format_ns(self.first_ns),
            "last": format_ns(self.last_ns),
        }

    def lines(self, *, with_rows: bool) -> list[str]:
        """Return the report as lines of text."""
        lines = [
            f"{self.path}: {self.rows} {self.noun} from {format_ns(self.first_ns)} to {format_ns(self.last_ns)}",
            f"  layout   {self.layout} ({self.container})",
            "  columns  " + ", ".join(f"{role}={name!r}" for role, name in list(self.columns.items())[:_COLUMNS_SHOWN]),
            *(f"  note     {note}" for note in self.notes),
        ]
        if self.unread_columns:
            lines.append(f"  not read {listed(self.unread_columns)}")
        names = [name for name in self.first_rows[0] if any(row.get(name) is not None for row in self.first_rows)]
        table = [names, *([str(row.get(name)) for name in names] for row in self.first_rows)] if with_rows else []
        widths = [max(map(len, column)) for column in zip(*table, strict=True)]
        return lines + ["    " + "  ".join(map(str.rjust, row, widths, strict=False)) for row in table]


@dataclass(frozen=True, slots=True)
class SimulatedCounts:
    """The numbers of a ticker's simulated rows. A data folder of mixed sources keeps the rows, as they may be real."""

    bars: int = 0
    ticks: int = 0
    is_removed: bool = True
    other_rows: int = 0
    """The number of rows of all other data kinds."""

    def line(self, ticker: str) -> str:
        """Return the counts as a line of text."""
        text = f"the simulation does not serve {ticker} in this folder"
        if not (self.bars or self.ticks or self.other_rows):
            return text
        others = f", and {self.other_rows} rows of other kinds" if self.other_rows else ""
        if self.is_removed:
            return f"removed {self.bars} simulated bars and {self.ticks} simulated trades{others}; {text}"
        return f"kept {self.bars} bars and {self.ticks} trades that may be simulated (mixed sources){others}; {text}"


@dataclass(slots=True)
class ImportReport:
    """The result of importing one ticker and kind.

    Attributes:
        gap_count: the number of ranges inside the files that are not proved complete.
        outcomes: for kinds with a feed, "new", "equal" or "replaced" for each file or group of overlapping files.
        is_compared: a dry run has compared the rows with the stored ones.
        differences: if a dry run has compared a feed's rows, the numbers of new and of stored rows without a match.
    """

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
    is_compared: bool = False
    differences: tuple[int, int] | None = None
    simulated: SimulatedCounts | None = None
    outcomes: dict[Extent, str] = field(default_factory=dict)

    def series(self) -> list[dict[str, Any]]:
        """Return summary rows: one for each file of a kind with a feed, or one for all files of any other kind."""
        counts = ", ".join(f"{count:,} {name}" for name, count in self.counts.items() if count)
        groups = [([self.files[at] for at in extent.sources], outcome) for extent, outcome in self.outcomes.items()]
        kind = self.files[0].kind
        if self.is_compared:
            groups = [(self.files, f"would be: {counts}{self._differences_text()}")]
        is_checked = self.is_dry_run and self.outcomes and not self.is_compared
        return [
            {
                "ticker": self.ticker,
                "kind": {"bars": BARS, "trades": TICK.name}.get(kind, kind),
                "rows": sum(file.rows for file in files),
                "first": format_ns(min(file.first_ns for file in files)),
                "last": format_ns(max(file.last_ns for file in files)),
                "outcome": "checked" if is_checked else outcome,
            }
            for files, outcome in groups or [(self.files, counts)]
        ]

    def as_json(self) -> dict[str, Any]:
        """Return the report as a JSON object."""
        stored = {"added": ADDED, "unchanged": "already stored", "replaced": "replaced", "differing": KEPT}
        is_checked = self.is_dry_run and not self.is_compared
        return {
            "ticker": self.ticker,
            "kind": self.files[0].kind,
            "period_seconds": self.period_seconds or None,
            "dry_run": self.is_dry_run,
            **({"rows": self.counts[ADDED]} if is_checked else {key: self.counts[n] for key, n in stored.items()}),
            "skipped": self.skipped,
            "bad_rows": self.bad_rows,
            "gaps": self.gap_count,
            **(
                {"differences": dict(zip(("new", "stored"), self.differences, strict=True))} if self.differences else {}
            ),
            **({"simulated": asdict(self.simulated)} if self.simulated else {}),
            "files": [file.as_json() for file in self.files],
        }

    def lines(self) -> list[str]:
        """Return the report as lines of text."""
        summaries = [
            "{ticker} {kind}: {rows:,} rows from {first} to {last}, ".format_map(one)
            + _OUTCOME_TEXTS.get(one["outcome"], one["outcome"])
            for one in self.series()
        ]
        if self.files[0].layout == CAPTURE:
            return summaries + self._capture_lines()
        lines = [line for file in self.files for line in file.lines(with_rows=self.is_dry_run)]
        lines += [f"skipped {count} {reason}" for reason, count in self.skipped.items()]
        lines += [f"  {line}" for line in self.bad_rows]
        if self.outcomes:
            lines += summaries
        what = f"{format_period(self.period_seconds)} bars" if self.period_seconds else self.files[0].noun
        if self.is_dry_run:
            lines.append(f"dry run: {self.counts[ADDED]} {what} of {self.ticker} can be imported; nothing was stored")
        else:
            counts = ", ".join(f"{count} {name}" for name, count in ({ADDED: 0} | self.counts).items())
            lines.append(
                f"{what} of {self.ticker}: {counts}" + ("; --replace overwrites them" if self.counts[KEPT] else "")
            )
        if self.is_unproved and self.files[0].kind != "trades":
            lines.append(
                f"nothing in the files proves that no {what} are missing, so not all of their time counts as covered; "
                "if each file has all from its first to its last, pass --complete"
            )
        elif self.is_unproved:
            lines.append(
                "the trades have no ids that count up, so nothing proves that none is missing and their time counts as "
                "not covered; if each file has every trade from its first to its last, pass --complete"
            )
        if self.simulated:
            lines.append(self.simulated.line(self.ticker))
        if self.gap_count and not self.period_seconds:
            lines.append(self._gaps_line())
        elif self.gap_count:
            effect = "reports them as missing" if self.simulated else "asks the exchange for them"
            lines.append(
                f"{self.gap_count} gaps between the bars are not covered, so history {effect}; "
                "if they had no trades, pass --complete"
            )
        return lines

    def _capture_lines(self) -> list[str]:
        lines = [f"  skipped {count:,} {reason}" for reason, count in self.skipped.items()]
        if self.counts[KEPT]:
            lines.append("  --replace overwrites the stored rows that differ")
        if self.gap_count:
            lines.append(f"  {self._gaps_line()}")
        if self.is_unproved:
            lines.append("  the trades have no consecutive ids, so their time counts as not covered")
        return lines + ([self.simulated.line(self.ticker)] if self.simulated else [])

    def _gaps_line(self) -> str:
        if self.gap_count == 1:
            return "1 gap between the rows is not covered"
        return f"{self.gap_count:,} gaps between the rows are not covered"

    def _differences_text(self) -> str:
        if self.differences is None:
            return ""
        new, stored = self.differences
        noun = "deltas" if self.files[0].kind == BOOK.name else "rows"
        return f"; {new:,} new and {stored:,} stored {noun} differ" if new or stored else f"; no {noun} differ"


@dataclass(slots=True)
class ImportOutcome:
    """The result of an import: a report for each ticker and kind, with counts and warnings.

    Attributes:
        counts: by ticker, the numbers of snapshots, gaps, skipped updates and similar events. Messages that no adapter
            reads are counted under the empty ticker.
    """

    reports: list[ImportReport]
    counts: dict[str, Counter[str]]
    warnings: list[str]

    def as_json(self) -> dict[str, Any]:
        """Return the outcome as a JSON object. If there is only one report, its fields are at the top level."""
        reports = [one.as_json() for one in self.reports]
        series = sorted(
            (row for one in self.reports for row in one.series()), key=lambda row: (row["ticker"], row["kind"])
        )
        head = reports[0] if len(reports) == 1 else {"dry_run": self.reports[0].is_dry_run, "reports": reports}
        return head | {"series": series, "counts": self.counts, "warnings": self.warnings}

    def lines(self) -> list[str]:
        """Return the outcome as lines of text."""
        lines = [line for one in self.reports for line in one.lines()]
        for ticker, counts in self.counts.items():
            lines.append(f"{ticker or 'not read'}: " + "; ".join(f"{name}: {n:,}" for name, n in counts.items()))
        if self._is_capture_import and self.reports[0].is_dry_run:
            lines.append("Dry run: nothing was stored.")
        return lines

    @property
    def _is_capture_import(self) -> bool:
        return self.reports[0].files[0].layout == CAPTURE


def _preview_row(row: dict[str, Any]) -> dict[str, Any]:
    values = {
        name: _format_cell(value)
        for name, value in row.items()
        if name not in _NOT_SHOWN and (value or name not in _SHOWN_IF_SET)
    }
    return values | {"time": format_ns(row.get("time_ns", row["time"]))}


def _format_cell(value: object) -> object:
    if isinstance(value, list):
        return f"({len(value)})"
    return plain_text(value) if isinstance(value, Decimal) else value
