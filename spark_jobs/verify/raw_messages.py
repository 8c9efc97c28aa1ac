"""The raw messages as a witness of everything between the adapter and the files.

They go through the same parser, so they reveal a parser's bug only after it has been fixed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.raw.blocks import FILE_NS_MAX, raw_files
from relay.model.evidence import Run, find_consecutive_runs, joined
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, common, intersect, subtract, union
from relay.tables import TableSettings
from relay.tables.check_results import CheckResult, DifferenceCollector
from relay.tables.read.matching import range_indices, rows_without_equal
from relay.tables.reader import open_tables
from relay.tables.rows.correction_marks import PARSED_AGAIN
from relay.tables.verify.reads import MarketReads
from relay.tables.verify.row_pairs import record_unmatched_rows, trim_edge_milliseconds
from relay.tables.verify.verdicts import RAW, VerifiedDay
from spark_jobs.imports.intake import StagedSeries
from spark_jobs.imports.raw import RawRequest, distinct_trades, parsed_again

__all__ = ["NOT_KEPT", "check_against_raw_messages", "raw_message_ranges", "with_raw_messages"]

NOT_KEPT = "no raw messages of the stored time are kept"
_WINDOW_NS = 60 * MINUTE_NS
"""The length of the time window of one feed's raw messages that is unpacked into temporary files at once."""
_SCALED = {
    "price_decimals": ("bid_prices", "ask_prices", "complete_from", "complete_to"),
    "amount_decimals": ("bid_amounts", "ask_amounts"),
}


def with_raw_messages(verdicts: Sequence[VerifiedDay], folder: Path, settings: TableSettings) -> list[VerifiedDay]:
    """Add the comparison with raw messages to each verdict on a feed's rows."""
    return [
        one.with_result(check_against_raw_messages(one, folder, settings))
        if one.rows and not KINDS[one.kind].no_feed
        else one
        for one in verdicts
    ]


def raw_message_ranges(folder: Path) -> list[Range]:
    """Return the time ranges for which a folder may hold raw messages."""
    return union(Range(one.start_ns - FILE_NS_MAX, one.start_ns + 2 * FILE_NS_MAX) for one in raw_files(folder))


def check_against_raw_messages(day: VerifiedDay, folder: Path, settings: TableSettings) -> CheckResult:
    """Compare a verdict's span hour by hour."""
    kind = KINDS[day.kind]
    skip_reason = NOT_KEPT
    if not (kept := intersect(day.span, raw_message_ranges(folder))):
        return CheckResult.skipped(RAW, skip_reason, is_independent=False)
    findings = DifferenceCollector()
    checked: list[Range] = []
    with closing(open_tables(settings)) as tables:
        reads = MarketReads(tables, day.ticker)
        proved = common(kept, reads.proved(kind, day.span))
        # Such rows were made with corrections that the raw messages do not name, so they would differ.
        corrected = [mark.within for mark in reads.marks[kind.name] if mark.writer == PARSED_AGAIN]
        windows = (part for hour in _comparison_windows(day.span, proved) for part in subtract(hour, union(corrected)))
        for window in windows:
            try:
                with parsed_again(RawRequest(folder, day.ticker, window, kind.name), settings) as intake:
                    for series in intake.series:
                        whole = series.files[0].proved or intake.proved.get((day.ticker, kind.name), [])
                        checked += _compare(MarketReads(tables, day.ticker), series, window, whole, findings)
            except (SettingsError, OSError) as error:
                skip_reason = str(error)
    return findings.result(RAW, checked, skip_reason, is_independent=False)


def _comparison_windows(span: Range, wanted: Sequence[Range]) -> Iterator[Range]:
    for start_ns in range(span.start_ns, span.end_ns, _WINDOW_NS):
        window = Range(start_ns, min(span.end_ns, start_ns + _WINDOW_NS))
        if intersect(window, wanted):
            yield window


def _compare(
    reads: MarketReads, series: StagedSeries, span: Range, whole: Sequence[Range], findings: DifferenceCollector
) -> list[Range]:
    """Return the compared time. ``whole`` is the time of which the raw messages have every row."""
    kind = TICK if series.kind == "trades" else KINDS[series.kind]
    parsed = Range(series.files[0].first_ns, series.files[0].last_ns + 1)
    proved = intersect(parsed, trim_edge_milliseconds(reads.proved(kind, span)))
    runs: list[Run] = []
    for chunk in series.staging.chunks():
        for part in intersect(chunk.span, [parsed]):
            rows = pa.concat_tables(chunk.read().values())
            if kind is TICK:
                rows = distinct_trades(rows)
                runs = joined([*runs, *find_consecutive_runs(rows.filter(rows["id"].is_valid()), "id")])
            # Only for trades can the raw messages be proved complete.
            complete = trim_edge_milliseconds(intersect(part, common(proved, whole))) if kind is TICK else []
            wider = Range(max(0, part.start_ns - RECEIPT_LAG_NS), part.end_ns + RECEIPT_LAG_NS)
            absent, extra = _unequaled(kind, rows, reads.pages(kind, wider), complete)
            is_proved = range_indices(proved, absent["time_ns"]) >= 0
            is_altered = _is_same_message(absent, extra)
            # For kinds that hold a state, report only altered rows, not absent ones: another connection starts with its
            # own initial state, and may bundle the changes differently.
            absent = absent.filter(is_proved & is_altered if kind.has_state else is_proved | is_altered)
            is_reported = _is_same_message(extra, absent) | (range_indices(complete, extra["time_ns"]) >= 0)
            record_unmatched_rows(findings, kind, stored=extra.filter(is_reported), witnessed=absent)
    numbered = (Range(run.first_ns, run.last_ns + 1) for run in runs if run.first_ns <= run.last_ns)
    return common(proved, [*whole, *numbered])


def _unequaled(
    kind: Kind, rows: pa.Table, pages: Iterable[pa.Table], complete: Sequence[Range]
) -> tuple[pa.Table, pa.Table]:
    """Return the rows that are not stored, and the stored ones that may differ.

    Stored rows are read page by page, because they far outnumber the parsed ones where raw messages are lost.
    """
    absent = rows
    extras = [kind.storage.columns.empty_table()]
    for page in pages:
        sides = _to_common_decimals(list(map(_without_sequence, (absent, page)))) if kind is BOOK else [absent, page]
        absent, extra = rows_without_equal(kind, *sides)
        extras.append(extra.filter(_is_same_message(extra, absent) | (range_indices(complete, extra["time_ns"]) >= 0)))
    return absent, pa.concat_tables(extras)


def _without_sequence(books: pa.Table) -> pa.Table:
    """An exchange may count updates for each connection, and a handover stores those of one connection out of two."""
    field = books.schema.field("sequence")
    return books.set_column(books.schema.get_field_index("sequence"), field, pa.nulls(len(books), field.type))


def _to_common_decimals(sides: list[pa.Table]) -> list[pa.Table]:
    """Bring both sides to the same decimals. Levels are scaled integers, and sources may scale them differently."""
    for scale in _SCALED:
        found = {one for books in sides for one in pc.unique(books[scale]).to_pylist()}
        if len(found) > 1:
            sides = [_rescaled(books, scale, max(found)) for books in sides]
    return sides


def _rescaled(books: pa.Table, scale: str, decimals: int) -> pa.Table:
    factors = 10 ** (decimals - books[scale].to_numpy().astype(np.int64))
    columns = {name: books[name] for name in books.column_names} | {scale: pa.repeat(decimals, len(books))}
    for name in _SCALED[scale]:
        values = books[name].combine_chunks()
        if pa.types.is_list(values.type):
            sizes = values.value_lengths().to_numpy()
            levels = values.flatten().to_numpy() * factors.repeat(sizes)
            columns[name] = pa.ListArray.from_arrays(np.append(0, sizes.cumsum()), levels, values.type)
        else:
            columns[name] = pc.multiply(values, factors)
    return pa.table(columns).cast(books.schema)


def _is_same_message(rows: pa.Table, others: pa.Table) -> np.ndarray:
    found = np.zeros(len(rows), bool)
    for name in {"time_ns", "received_ns", "sequence"}.intersection(rows.column_names, others.column_names):
        found |= pc.is_in(rows[name], others[name].combine_chunks(), skip_nulls=True).to_numpy().astype(bool)
    return found
