"""The exchange's daily file as a witness of each stored trade."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

import pyarrow as pa
import pyarrow.compute as pc
import structlog

from relay.errors import RelayError, SettingsError
from relay.model.kinds.matching import DISORDER_NS, TIME_STEP_NS
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, common, intersect, union
from relay.plugins import entry_points_of
from relay.protocol.past_rows import covered_ranges
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.check_results import CheckResult, DifferenceCollector
from relay.tables.read.matching import rows_without_equal
from relay.tables.verify.reads import MarketReads
from relay.tables.verify.row_pairs import record_unmatched_rows, rows_in_ranges, trim_edge_milliseconds
from relay.tables.verify.verdicts import ARCHIVE
from spark_jobs.fetch.rows.trades import trade_rows
from spark_jobs.runtime.records import RawRecord

__all__ = ["Archives", "check_against_archive", "open_archives"]

_LOG = structlog.get_logger(__name__)
_ROWS_AT_ONCE = 50_000
_COLUMNS = ("time_ns", "price", "amount", "taker_buy")
_NO_RECORD = RawRecord("", 0, 0, b"", b"")


class Archives(Protocol):
    """Reads trades from the exchanges' daily files; see ``ingestors.fetch.archived_trades.ArchivedTrades``."""

    is_simulated: bool
    raw_folder: Path

    def serves(self, ticker: str) -> bool: ...

    def read(self, ticker: str, within: Range, take: Callable[[PastRows], None]) -> None: ...

    def close(self) -> None: ...


def open_archives(config: Path | None) -> Archives | None:
    """Open the archives that the ingestor's settings enable. Return None without those settings or the adapters."""
    # The adapters are in another application, so they are loaded through an entry point.
    readers = entry_points_of("relay.readers")
    if "archives" not in readers.names:
        _LOG.warning("archives_not_opened", error="the entry point is not registered; install the platform again")
        return None
    try:
        archives: Archives = readers["archives"].load()(config)
    except (ImportError, SettingsError) as error:
        _LOG.warning("archives_not_opened", error=str(error))
        return None
    return archives


def check_against_archive(reads: MarketReads, span: Range, archives: Archives) -> CheckResult:
    """Compare the stored trades with the exchange's daily file, in the time for which both are complete."""
    comparison = _ArchiveComparison(reads, span)
    try:
        archives.read(reads.ticker, span, comparison.take)
    except RelayError as error:
        # A result without checked time makes the next run repeat this check.
        return comparison.result().with_checked((), str(error))
    return comparison.result()


class _ArchiveComparison:
    def __init__(self, reads: MarketReads, span: Range) -> None:
        self._reads = reads
        self._proved = reads.proved(TICK, span)
        self._left = span
        self._rows = TICK.storage.columns.empty_table().select(_COLUMNS)
        self._covered: list[Range] = []
        self._findings = DifferenceCollector()
        self._source = ""
        self._is_independent = False

    def take(self, record: PastRows) -> None:
        self._source = record.source
        self._covered = union([*self._covered, *covered_ranges(record)])
        if record.taker_buys:
            self._rows = pa.concat_tables([self._rows, trade_rows(_NO_RECORD, record).select(_COLUMNS)])
        if len(self._rows) >= _ROWS_AT_ONCE and self._covered:
            self._compare_until((self._covered[-1].end_ns - DISORDER_NS) // TIME_STEP_NS * TIME_STEP_NS)

    def result(self) -> CheckResult:
        self._compare_until(self._left.end_ns)
        skip_reason = "no intact daily file has the time that is stored in full"
        return self._findings.result(ARCHIVE, self._shared(), skip_reason, is_independent=self._is_independent)

    def _shared(self) -> list[Range]:
        return trim_edge_milliseconds(common(self._proved, self._covered))

    def _compare_until(self, end_ns: int) -> None:
        if end_ns <= self._left.start_ns:
            return
        if shared := intersect(Range(self._left.start_ns, end_ns), self._shared()):
            self._compare(shared)
        self._rows = self._rows.filter(pc.field("time_ns") >= end_ns)
        self._left = Range(end_ns, self._left.end_ns)

    def _compare(self, shared: Sequence[Range]) -> None:
        """Compare page by page to bound memory: if the file ends early, one call covers the rest of the day."""
        absent = rows_in_ranges(self._rows, shared)
        for page in self._reads.pages(TICK, Range(shared[0].start_ns, shared[-1].end_ns), (*_COLUMNS, "fetched_from")):
            stored = rows_in_ranges(page, shared)
            # Rows that came from the file itself confirm nothing.
            self._is_independent |= bool(set(pc.unique(stored["fetched_from"]).to_pylist()) - {self._source})
            absent, extra = rows_without_equal(TICK, absent, stored)
            is_passed = pc.field("time_ns") < page["time_ns"][-1].as_py() // TIME_STEP_NS * TIME_STEP_NS
            record_unmatched_rows(self._findings, TICK, stored=extra, witnessed=absent.filter(is_passed))
            absent = absent.filter(~is_passed)
        record_unmatched_rows(self._findings, TICK, stored=absent[:0], witnessed=absent)
