"""The work on one chunk, in the driver or on an executor: deduplicate, compare with the table, write files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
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
    distinct_identified_trades,
    grid_offsets,
    unique_bars,
    unique_trades,
    with_synthetic_ids,
)
from relay.files.staging import Chunk
from relay.model.kinds.matching import matching_of
from relay.model.kinds.registry import KINDS, TICK
from relay.model.kinds.tick.matching import is_second_of_id
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.read.matching import differing
from relay.tables.schema import TICKS_COLUMNS
from relay.tables.store.batches import FileBatch, FileRunBatch
from relay.tables.store.bulk import SeriesView
from relay.tables.store.extents import Extent
from relay.tables.store.pending import PendingWrite
from relay.tables.store.spans import bar_spans
from relay.tables.store.write import Policy, store
from spark_jobs.imports.table_rows import as_bars, as_ticks

__all__ = ["EDGE_IDS", "ChunkResult", "ImportParameters", "InputFile", "import_step"]

EDGE_IDS = 200
"""How far trade ids may be out of order between neighboring chunks."""
_CLOCK_SLACK_NS = 300 * SECOND_NS


@dataclass(frozen=True, slots=True)
class InputFile:
    """A file's name and first time. Its bars after ``settled_ns`` could still change when the file was written."""

    name: str
    first_ns: int
    settled_ns: int


@dataclass(frozen=True, slots=True)
class ImportParameters:
    """What all chunks share. ``period_seconds`` is 0 unless ``kind`` is ``bars``; ``view`` is None in a dry run.

    Attributes:
        proved: the stored complete ranges around the files' time; empty for kinds in which a new row in already
            complete time is not an error.
        shared_ids: by the index of a file, the id of its first trade, if that is also the id of another file's last.
        is_own: the files are this installation's raw messages.
    """

    ticker: str
    kind: str
    period_seconds: int
    inputs: tuple[InputFile, ...]
    now_ns: int
    policy: Policy
    skip_off_grid: bool
    view: SeriesView | None = None
    skip_bad_rows: bool = False
    extents: tuple[Extent, ...] = ()
    proved: tuple[Range, ...] = ()
    shared_ids: Mapping[int, int] = field(default_factory=dict)
    is_own: bool = False


@dataclass(slots=True)
class ChunkResult:
    """The outcome of one chunk.

    Attributes:
        present: the ranges in which the files have finished bars.
        edge_ids: the lowest and highest trade ids, ascending.
        id_gaps: the number of gaps between the chunk's trade ids.
        error: the chunk's failure. It is returned, not raised, so that Spark does not retry the task or wrap the
            message.
    """

    span: Range
    pending: PendingWrite = field(default_factory=PendingWrite)
    skipped: Counter[str] = field(default_factory=Counter)
    present: list[Range] = field(default_factory=list)
    edge_ids: list[int] = field(default_factory=list)
    id_gaps: int = 0
    bad_rows: list[str] = field(default_factory=list)
    error: RelayError | None = None


def import_step(parameters: ImportParameters, chunk: Chunk) -> ChunkResult:
    """Write the data files of a chunk."""
    result = ChunkResult(chunk.span)
    try:
        parts = {source: _with_file_name(parameters, source, rows, chunk.key) for source, rows in chunk.read().items()}
        batch = _build_file_batch(parameters, parts, result)
        result.pending.add(store(batch, parameters.policy))
    except RelayError as error:
        result.error = error
    return result


def _build_file_batch(
    parameters: ImportParameters, parts: dict[int, pa.Table], result: ChunkResult
) -> FileBatch | FileRunBatch:
    """Return the chunk's rows in the table's columns, without duplicates. Skipped rows are counted in ``result``."""
    if parameters.extents:
        kind = KINDS[parameters.kind]
        parts = {source: rows.cast(kind.storage.columns) for source, rows in parts.items()}
        return FileRunBatch(
            parameters.view,
            parts,
            kind,
            result.span,
            parameters.proved,
            parameters.extents,
            distrusts_stored=parameters.is_own,
        )
    if parameters.kind == "trades":
        return _ticks(parameters, _numbered_trades(parameters, parts, result), result)
    rows = pa.concat_tables(parts.values())
    if parameters.kind == "bars":
        return _bars(parameters, rows, result)
    return _build_time_keyed_batch(parameters, rows, result)


def _numbered_trades(parameters: ImportParameters, parts: dict[int, pa.Table], result: ChunkResult) -> pa.Table:
    """Join the trades of a chunk's files, and generate numbers for those that have none."""
    sources = sorted(parts, key=lambda source: (parameters.inputs[source].first_ns, source))
    files = [parts[source] for source in sources]
    if all(one["id"].null_count == len(one) and not one["exchange_trade_id"].null_count for one in files):
        rows = distinct_identified_trades(files)
        result.skipped[DUPLICATES] += sum(map(len, files)) - len(rows)
        return rows
    files = [with_synthetic_ids(one) if one["id"].null_count else one for one in parts.values()]
    has_ids = {pc.min(one["id"]).as_py() >= 0 for one in files if len(one)}
    if len(has_ids) > 1:
        raise SettingsError("expected ids in all files of one time or in none; import them one by one")
    for at, source in enumerate(parts):
        if source in parameters.shared_ids:
            files[at] = _with_negated_id(files[at], parameters.shared_ids[source])
    return pa.concat_tables(files)


def _with_negated_id(trades: pa.Table, trade_id: int) -> pa.Table:
    is_shared = pc.equal(trades["id"], trade_id)
    for name, value in (("id", -trade_id), ("exchange_trade_id", str(trade_id))):
        trades = trades.set_column(
            trades.schema.get_field_index(name), name, pc.if_else(is_shared, value, trades[name])
        )
    return trades


def _with_file_name(parameters: ImportParameters, source: int, rows: pa.Table, key: str) -> pa.Table:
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
    return rows.append_column("imported_from", names)


def _count_skipped(
    parameters: ImportParameters, rows: pa.Table, unique: pa.Table, clashes: pa.Table, result: ChunkResult
) -> None:
    if len(clashes) and not parameters.skip_bad_rows:
        raise clash_error(clashes, len(unique))
    result.skipped[DUPLICATES] += len(rows) - len(unique) - len(clashes)
    result.skipped[BAD_ROWS] = len(clashes)
    result.bad_rows = clash_lines(clashes)


def _bars(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> FileBatch:
    period = parameters.period_seconds
    unique, clashes = unique_bars(rows)
    _count_skipped(parameters, rows, unique, clashes, result)
    is_off_grid = grid_offsets(unique["time"], period) != 0
    is_off_grid = pa.array(is_off_grid & parameters.skip_off_grid)
    is_left_out = pc.or_(unique["is_unfinished"], is_off_grid)
    finished = unique.filter(pc.invert(is_left_out))
    result.skipped[OFF_GRID] = is_off_grid.true_count
    result.skipped[UNFINISHED] = len(unique) - len(finished) - is_off_grid.true_count
    result.present = bar_spans(finished["time"], period)
    result.pending.unsettled = bar_spans(unique["time"].filter(is_left_out), period) + bar_spans(
        pc.unique(clashes["time"]), period
    )
    new = as_bars(finished, ticker=parameters.ticker, period_seconds=period, now_ns=parameters.now_ns)
    return FileBatch(parameters.view, new, None, result.span, parameters.proved, period_seconds=period)


def _ticks(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> FileBatch:
    unique, clashes = unique_trades(rows)
    _count_skipped(parameters, rows, unique, clashes, result)
    if not len(unique):
        return FileBatch(parameters.view, TICKS_COLUMNS.empty_table(), TICK, result.span)
    ids = unique["id"].to_numpy()
    ids = ids[~is_second_of_id(ids)]
    result.edge_ids = sorted({*ids[:EDGE_IDS].tolist(), *ids[-EDGE_IDS:].tolist()})
    result.id_gaps = int((np.diff(ids) > 1).sum())
    new = as_ticks(unique, ticker=parameters.ticker)
    starts_ns = [file.first_ns for file in parameters.inputs]
    return FileBatch(parameters.view, new, TICK, result.span, parameters.proved, starts_ns=starts_ns)


def _build_time_keyed_batch(parameters: ImportParameters, rows: pa.Table, result: ChunkResult) -> FileBatch:
    """Deduplicate the rows of a kind without a feed. Such rows are identified by their time."""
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
    # The time between the neighbors of a skipped row must not count as complete.
    edges = np.array([result.span.start_ns - 1, *np.sort(unique["time_ns"].to_numpy()), result.span.end_ns])
    for at in np.unique(np.searchsorted(edges, clashes["time_ns"].to_numpy())).tolist():
        result.pending.unsettled.append(Range(int(edges[at - 1]) + 1, int(edges[at])))
    return FileBatch(parameters.view, unique.sort_by("number"), kind, result.span, parameters.proved)
