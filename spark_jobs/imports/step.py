"""The work on one chunk, in the driver or on an executor: deduplicate, compare with the table, write files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RelayError, SettingsError
from relay.files.bad_rows import BAD_ROWS, LISTED_MAX, BadRowsError, listing
from relay.files.reader import DUPLICATES
from relay.files.rows import (
    OFF_GRID,
    UNFINISHED,
    clash_error,
    clash_lines,
    grid_offsets,
    made_up_ids,
    unique_bars,
    unique_trades,
)
from relay.files.staging import Chunk
from relay.model.kinds.matching import matching_of
from relay.model.kinds.registry import KINDS
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.read.matching import differing
from relay.tables.schema import OHLC_COLUMNS, TICKS_COLUMNS
from relay.tables.store.bulk import DataFile, SeriesView
from spark_jobs.imports.feed_runs import Extent, resolve_runs
from spark_jobs.imports.resolve import (
    Resolution,
    as_bars,
    as_ticks,
    bar_spans,
    resolve_bars,
    resolve_rows,
    resolve_ticks,
)

__all__ = ["EDGE_IDS", "ChunkResult", "ImportParameters", "InputFile", "import_step"]

EDGE_IDS = 200
"""How far trade ids may be out of order between neighboring chunks."""
_PAGE_ROWS = 16_384
_CLOCK_SLACK_NS = 300 * SECOND_NS


@dataclass(frozen=True, slots=True)
class InputFile:
    """A file's name, its first time, and up to when the exchange had settled its bars when it was last written."""

    name: str
    first_ns: int
    settled_ns: int


@dataclass(frozen=True, slots=True)
class ImportParameters:
    """What all chunks share. ``period_seconds`` is 0 unless ``kind`` is ``bars``; ``view`` is None in a dry run.

    Attributes:
        proved: by the tables, in the files' time; empty if the rows cannot contradict it.
    """

    ticker: str
    kind: str
    period_seconds: int
    inputs: tuple[InputFile, ...]
    now_ns: int
    replace: bool
    skip_off_grid: bool
    view: SeriesView | None = None
    skip_bad_rows: bool = False
    extents: tuple[Extent, ...] = ()
    proved: tuple[Range, ...] = ()


@dataclass(slots=True)
class ChunkResult:
    """The outcome of one chunk.

    Attributes:
        present, unsettled: ranges with a finished bar, and ranges that must not become covered.
        edge_ids: the lowest and highest trade ids, ascending.
        id_gaps: how often they are not consecutive.
        outcomes: for a feed's rows, whether each extent is new, equal or replaced.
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
    id_gaps: int = 0
    bad_rows: list[str] = field(default_factory=list)
    outcomes: dict[Extent, str] = field(default_factory=dict)
    error: RelayError | None = None


def import_step(parameters: ImportParameters, chunk: Chunk) -> ChunkResult:
    """Write the data files of a chunk."""
    result = ChunkResult(chunk.span)
    try:
        parts = {source: _labelled(parameters, source, rows, chunk.key) for source, rows in chunk.read().items()}
        resolution = _resolution(parameters, parts, result)
        result.is_rewrite = resolution.is_rewrite
        result.counts = resolution.counts
        result.unsettled += resolution.unsettled
        result.files = parameters.view.write(resolution.rows) if parameters.view else []
    except RelayError as error:
        result.error = error
    return result


def _resolution(parameters: ImportParameters, parts: dict[int, pa.Table], result: ChunkResult) -> Resolution:
    if parameters.extents:
        return _feed_rows(parameters, parts, result)
    rows = pa.concat_tables(parts.values())
    if parameters.kind == "bars":
        return _bars(parameters, rows, result)
    if parameters.kind != "trades":
        return _timed_rows(parameters, rows, result)
    has_ids = {pc.min(one["id"]).as_py() >= 0 for one in parts.values() if len(one)}
    if len(has_ids) > 1:
        raise SettingsError("expected ids in all files of one time or in none; import them one by one")
    return _ticks(parameters, rows, result)


def _labelled(parameters: ImportParameters, source: int, rows: pa.Table, key: str) -> pa.Table:
    file = parameters.inputs[source]
    if (last_ns := pc.max(rows[key]).as_py() or 0) > parameters.now_ns + _CLOCK_SLACK_NS:
        raise SettingsError(f"{file.name}: expected times in the past, found {format_ns(last_ns)}; check --timezone")
    names = pa.repeat(file.name, len(rows))
    if parameters.kind in KINDS:
        return rows.set_column(rows.schema.get_field_index("imported_from"), "imported_from", names)
    if parameters.period_seconds:
        is_young = pc.greater(rows["time"], file.settled_ns - parameters.period_seconds * SECOND_NS)
        at = rows.schema.get_field_index("is_unfinished")
        rows = rows.set_column(at, "is_unfinished", pc.or_(rows["is_unfinished"], is_young))
    elif rows["id"].null_count:
        rows = made_up_ids(rows)
    return rows.append_column("imported_from", names)


def _leave_out(
    parameters: ImportParameters, rows: pa.Table, unique: pa.Table, clashes: pa.Table, result: ChunkResult
) -> None:
    if len(clashes) and not parameters.skip_bad_rows:
        raise clash_error(clashes, len(unique))
    result.skipped[DUPLICATES] = len(rows) - len(unique) - len(clashes)
    result.skipped[BAD_ROWS] = len(clashes)
    result.bad_rows = clash_lines(clashes)


def _bars(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> Resolution:
    period = parameters.period_seconds
    unique, clashes = unique_bars(rows)
    _leave_out(parameters, rows, unique, clashes, result)
    is_off_grid = grid_offsets(unique["time"], period) != 0
    is_off_grid = pa.array(is_off_grid & parameters.skip_off_grid)
    is_left_out = pc.or_(unique["is_unfinished"], is_off_grid)
    finished = unique.filter(pc.invert(is_left_out))
    result.skipped[OFF_GRID] = is_off_grid.true_count
    result.skipped[UNFINISHED] = len(unique) - len(finished) - is_off_grid.true_count
    result.present = bar_spans(finished["time"], period)
    result.unsettled = bar_spans(unique["time"].filter(is_left_out), period) + bar_spans(
        pc.unique(clashes["time"]), period
    )
    new = as_bars(finished, ticker=parameters.ticker, period_seconds=period, now_ns=parameters.now_ns)
    stored = parameters.view.read(result.span) if parameters.view else OHLC_COLUMNS.empty_table()
    return resolve_bars(new, stored, parameters.proved, period_seconds=period, replace=parameters.replace)


def _ticks(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> Resolution:
    unique, clashes = unique_trades(rows)
    _leave_out(parameters, rows, unique, clashes, result)
    if not len(unique):
        return Resolution(TICKS_COLUMNS.empty_table(), False, Counter())
    ids = result.edge_ids = sorted({*unique["id"][:EDGE_IDS].to_pylist(), *unique["id"][-EDGE_IDS:].to_pylist()})
    result.id_gaps = int((np.diff(unique["id"].to_numpy()) > 1).sum())
    stored = (
        parameters.view.read(result.span, or_numbers=(ids[0], ids[-1]))
        if parameters.view
        else TICKS_COLUMNS.empty_table()
    )
    new = as_ticks(unique, ticker=parameters.ticker)
    starts_ns = [file.first_ns for file in parameters.inputs]
    return resolve_ticks(new, stored, result.span, parameters.proved, starts_ns=starts_ns, replace=parameters.replace)


def _feed_rows(parameters: ImportParameters, parts: dict[int, pa.Table], result: ChunkResult) -> Resolution:
    def stored() -> Iterator[tuple[Range, pa.Table]]:
        if parameters.view is None:
            yield result.span, kind.storage.columns.empty_table()
            return
        snapshot = parameters.view.snapshot()
        left = result.span
        while left:
            rows, end_ns = snapshot.page(parameters.ticker, left, _PAGE_ROWS)
            yield Range(left.start_ns, end_ns), rows
            left = Range(end_ns, left.end_ns)

    kind = KINDS[parameters.kind]
    parts = {source: rows.cast(kind.storage.columns) for source, rows in parts.items()}
    start_ns = result.span.start_ns
    end_ns = result.span.end_ns
    extents = [one for one in parameters.extents if one.span.start_ns < end_ns and start_ns < one.span.end_ns]
    resolution, result.outcomes = resolve_runs(
        kind, parts, extents, stored, parameters.proved, replace=parameters.replace
    )
    return resolution


def _timed_rows(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> Resolution:
    """Resolve rows of a kind without a feed. Such rows are identified by their time."""
    kind = KINDS[parameters.kind]
    matching = matching_of(kind)
    rows = rows.cast(kind.storage.columns)
    _, firsts, places = np.unique(matching.keys[0].of(rows).to_numpy(), return_index=True, return_inverse=True)
    is_clash = np.isin(places, places[differing(kind, rows, rows.take(firsts[places]))])
    is_first = firsts[places] == np.arange(len(rows))
    unique = rows.filter(is_first & ~is_clash)
    clashes = rows.filter(is_clash).sort_by("time_ns")
    result.bad_rows = [
        f"{row['imported_from']}: expected one row at {format_ns(row['time_ns'])}, found it twice with other values"
        for row in clashes[:LISTED_MAX].to_pylist()
    ]
    if len(clashes) and not parameters.skip_bad_rows:
        raise BadRowsError(listing(result.bad_rows, len(clashes), len(unique)))
    result.skipped += Counter({DUPLICATES: len(rows) - len(unique) - len(clashes), BAD_ROWS: len(clashes)})
    # Nothing is known between the neighbors of a row that is left out.
    edges = np.array([result.span.start_ns - 1, *np.sort(unique["time_ns"].to_numpy()), result.span.end_ns])
    for at in np.unique(np.searchsorted(edges, clashes["time_ns"].to_numpy())).tolist():
        result.unsettled.append(Range(int(edges[at - 1]) + 1, int(edges[at])))
    near = Range(result.span.start_ns - matching.near_ns, result.span.end_ns + matching.near_ns)
    stored = parameters.view.read(near) if parameters.view else kind.storage.columns.empty_table()
    return resolve_rows(
        kind, unique.sort_by("number"), stored, result.span, parameters.proved, replace=parameters.replace
    )
