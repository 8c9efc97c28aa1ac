"""The work on one chunk, in the driver or on an executor: deduplicate, compare with the table, write files."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RelayError, SettingsError
from relay.files.bad_rows import BAD_ROWS
from relay.files.reader import DUPLICATES
from relay.files.rows import clash_error, clash_lines, made_up_ids, unique_bars, unique_trades
from relay.protocol.periods import NANOSECONDS, origin_seconds
from relay.protocol.ranges import Range
from relay.protocol.times import format_ns
from relay.tables.bulk import DataFile, SeriesView
from relay.tables.schema import OHLC_COLUMNS, TICKS_COLUMNS
from spark_jobs.imports.resolve import Resolution, as_bars, as_ticks, bar_spans, resolve_bars, resolve_ticks
from spark_jobs.imports.staging import Chunk

__all__ = ["EDGE_IDS", "OFF_GRID", "ChunkResult", "ImportParameters", "InputFile", "import_step"]

EDGE_IDS = 200
"""How far trade ids may be out of order between neighboring chunks."""
OFF_GRID = "bars off the grid"
_CLOCK_SLACK_NS = 300 * NANOSECONDS


@dataclass(frozen=True, slots=True)
class InputFile:
    """A file's name, and the time up to which the exchange had settled its bars when the file was last written."""

    name: str
    settled_ns: int


@dataclass(frozen=True, slots=True)
class ImportParameters:
    """What all chunks share. ``period_seconds`` is 0 for trades; ``view`` is None in a dry run."""

    ticker: str
    period_seconds: int
    inputs: tuple[InputFile, ...]
    now_ns: int
    replace: bool
    skip_off_grid: bool
    view: SeriesView | None = None
    skip_bad_rows: bool = False


@dataclass(slots=True)
class ChunkResult:
    """The outcome of one chunk.

    Attributes:
        present, unsettled: ranges with a finished bar, and ranges that must not become covered.
        edge_ids: the lowest and highest trade ids, ascending.
        error: returned, not raised, so that Spark does not retry the task and bury the message.
    """

    span: Range
    files: list[DataFile] = field(default_factory=list)
    is_rewrite: bool = False
    counts: Counter[str] = field(default_factory=Counter)
    skipped: Counter[str] = field(default_factory=Counter)
    present: list[Range] = field(default_factory=list)
    unsettled: list[Range] = field(default_factory=list)
    edge_ids: list[int] = field(default_factory=list)
    bad_rows: list[str] = field(default_factory=list)
    error: RelayError | None = None


def import_step(parameters: ImportParameters, chunk: Chunk) -> ChunkResult:
    """Write the data files of a chunk."""
    result = ChunkResult(chunk.span)
    try:
        parts = [_labelled(parameters, source, rows) for source, rows in chunk.read().items()]
        resolution = (_bars if parameters.period_seconds else _ticks)(parameters, pa.concat_tables(parts), result)
        result.is_rewrite, result.counts = resolution.is_rewrite, resolution.counts
        result.unsettled += resolution.unsettled
        result.files = parameters.view.write(resolution.rows) if parameters.view else []
    except RelayError as error:
        result.error = error
    return result


def _labelled(parameters: ImportParameters, source: int, rows: pa.Table) -> pa.Table:
    file = parameters.inputs[source]
    if (last_ns := pc.max(rows["time"]).as_py() or 0) > parameters.now_ns + _CLOCK_SLACK_NS:
        raise SettingsError(f"{file.name}: expected times in the past, found {format_ns(last_ns)}; check --timezone")
    if parameters.period_seconds:
        is_young = pc.greater(rows["time"], file.settled_ns - parameters.period_seconds * NANOSECONDS)
        at = rows.schema.get_field_index("is_unfinished")
        rows = rows.set_column(at, "is_unfinished", pc.or_(rows["is_unfinished"], is_young))
    elif rows["id"].null_count:
        rows = made_up_ids(rows)
    return rows.append_column("imported_from", pa.repeat(file.name, len(rows)))


def _leave_out(
    parameters: ImportParameters, rows: pa.Table, unique: pa.Table, clashes: pa.Table, result: ChunkResult
) -> None:
    if len(clashes) and not parameters.skip_bad_rows:
        raise clash_error(clashes, len(unique))
    result.skipped[DUPLICATES], result.skipped[BAD_ROWS] = len(rows) - len(unique) - len(clashes), len(clashes)
    result.bad_rows = clash_lines(clashes)


def _bars(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> Resolution:
    period = parameters.period_seconds
    unique, clashes = unique_bars(rows)
    _leave_out(parameters, rows, unique, clashes, result)
    is_off_grid = (unique["time"].to_numpy() - origin_seconds(period) * NANOSECONDS) % (period * NANOSECONDS) != 0
    is_off_grid = pa.array(is_off_grid & parameters.skip_off_grid)
    is_left_out = pc.or_(unique["is_unfinished"], is_off_grid)
    finished = unique.filter(pc.invert(is_left_out))
    result.skipped[OFF_GRID] = is_off_grid.true_count
    result.skipped["bars that were unfinished or unsettled"] = len(unique) - len(finished) - is_off_grid.true_count
    result.present = bar_spans(finished["time"], period)
    result.unsettled = bar_spans(unique["time"].filter(is_left_out), period) + bar_spans(
        pc.unique(clashes["time"]), period
    )
    new = as_bars(finished, ticker=parameters.ticker, period_seconds=period, now_ns=parameters.now_ns)
    stored = parameters.view.read(result.span) if parameters.view else OHLC_COLUMNS.empty_table()
    return resolve_bars(new, stored, period_seconds=period, replace=parameters.replace)


def _ticks(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> Resolution:
    unique, clashes = unique_trades(rows)
    _leave_out(parameters, rows, unique, clashes, result)
    if not len(unique):
        return Resolution(TICKS_COLUMNS.empty_table(), False, Counter())
    ids = result.edge_ids = sorted({*unique["id"][:EDGE_IDS].to_pylist(), *unique["id"][-EDGE_IDS:].to_pylist()})
    if ids[0] < 0 <= ids[-1]:
        raise SettingsError("expected ids in all files of one time or in none; import them one by one")
    stored = (
        parameters.view.read(result.span, or_numbers=(ids[0], ids[-1]))
        if parameters.view
        else TICKS_COLUMNS.empty_table()
    )
    return resolve_ticks(as_ticks(unique, ticker=parameters.ticker), stored, result.span, replace=parameters.replace)
