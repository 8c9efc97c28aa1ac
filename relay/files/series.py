"""A file of a kind other than bars and trades as rows of the kind's table, in bounded memory."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow.fs import LocalFileSystem

from relay.errors import SettingsError
from relay.files.books import BookReader
from relay.files.contracts import writes_rows_twice
from relay.files.forms import KindForm
from relay.files.raw.extract import StoredBook
from relay.files.reader import DUPLICATES, MarketFile
from relay.files.rows import OFF_GRID, UNFINISHED, grid_offsets, off_grid_error, union_of_masks
from relay.files.silences import UNUSUAL, unusual_silences
from relay.files.staging import Staging
from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.kinds.storage import STORED_TIME
from relay.model.periods import SECOND_NS, check_period
from relay.model.ranges import Range, union
from relay.model.tickers import Ticker
from relay.model.times import TIME_NS_MAX

__all__ = ["SeriesOptions", "SeriesReader"]


@dataclass(frozen=True, slots=True)
class SeriesOptions:
    """What the user states about a file. Candles that end after ``settled_ns`` may still have changed."""

    is_complete: bool = False
    skip_off_grid: bool = False
    settled_ns: int = TIME_NS_MAX


class SeriesReader:
    """Converts one file to numbered table rows. A feed's rows get consecutive numbers, except across possible gaps.

    Args:
        previous_book: the ``last_book`` of the previous file.

    Attributes:
        counts: the numbers of gaps, snapshots and skipped updates, by their description in the report.
        proved: for a kind without a feed, the time ranges that the rows prove complete. Final once all are read.
        lost_until_ns, last_book: see :class:`~relay.files.books.BookReader`.
    """

    def __init__(
        self, file: MarketFile, ticker: Ticker, options: SeriesOptions, previous_book: StoredBook | None = None
    ) -> None:
        if file.plan.form is None:
            raise ValueError("bars and trades have no form")
        self._file = file
        self._form: KindForm = file.plan.form
        self._ticker = ticker
        self._options = options
        self._last: pa.Table | None = None
        self._number = 0
        self.counts: Counter[str] = Counter()
        self.proved: list[Range] = []
        self.lost_until_ns = 0
        self.last_book = previous_book

    def tables(self, watch: Callable[[pa.Table], None] = lambda _: None) -> Iterator[pa.Table]:
        """Yield the rows in the order of their numbers. ``watch`` is given each of the file's own batches.

        Raises:
            SettingsError: the file cannot be read.
        """
        batches = _with_callback(self._file.batches(), watch)
        if self._form.form.is_levels:
            book = BookReader(self._file, self._ticker, self.counts, self.last_book)
            yield from book.tables(batches)
            self.lost_until_ns = book.lost_until_ns
            self.last_book = book.last_book
            return
        kind = self._form.kind
        for rows in self._sort_batches(batches):
            table = self._number_by_time(rows) if kind.no_feed else self._number_consecutively(rows)
            if len(table):
                yield table

    def _sort_batches(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Sort the rows, because some archives interleave distant parts of a day. A feed's rows sort by receipt."""
        is_by_receipt = not self._form.kind.no_feed and not self._file.plan.is_export
        with closing(Staging(LocalFileSystem(), tempfile.mkdtemp(prefix="relay-import-"), key="key")) as staging:
            for rows in batches:
                has_receipts = is_by_receipt and "received" in rows.column_names
                keys = pc.coalesce(rows["received"], rows["time"]) if has_receipts else rows["time"]
                staging.append(rows.append_column("key", keys))
            staging.end_file()
            for chunk in staging.chunks():
                for rows in chunk.read().values():
                    names = [name for name in ("key", "number", "sequence", "order") if name in rows.column_names]
                    if len(rows):
                        yield rows.sort_by([(name, "ascending") for name in names]).combine_chunks()

    def _number_by_time(self, rows: pa.Table) -> pa.Table:
        form = self._form.form
        if form.is_candles:
            rows = self._prepare_candles(rows)
        table = _build_storage_table(self._form.kind, self._ticker, rows, np.zeros(len(rows), np.int64))
        table = table.set_column(1, table.schema.field(1), pa.array(form.number(table), pa.int64()))
        joined = table if self._last is None else pa.concat_tables([self._last, table])
        self._last = joined[-1:] if len(joined) else None
        if form.proved is not None:
            self.proved = union([*self.proved, *_merge_into_ranges(*form.proved(joined, self._options.is_complete))])
        elif self._options.is_complete and len(joined):
            times = joined["time_ns"]
            self.proved = union([*self.proved, Range(times[0].as_py(), times[-1].as_py() + 1)])
        return table

    def _prepare_candles(self, rows: pa.Table) -> pa.Table:
        file = self._file
        if file.period_seconds is None:
            raise SettingsError(f"{file.path}: expected --period, because a single candle does not show it")
        periods = rows["period_seconds"].fill_null(file.period_seconds)
        rows = rows.drop_columns("period_seconds")
        stated = pc.unique(periods).to_pylist()
        parts = [
            self._finished_candles(rows.filter(pc.equal(periods, period)), check_period(period)) for period in stated
        ]
        return pa.concat_tables(parts).sort_by([("time", "ascending"), ("period_seconds", "ascending")])

    def _finished_candles(self, rows: pa.Table, period: int) -> pa.Table:
        file = self._file
        is_off_grid = grid_offsets(rows["time"], period) != 0
        if is_off_grid.any() and (not self._options.skip_off_grid or 2 * is_off_grid.sum() >= len(rows)):
            raise off_grid_error(rows.append_column("imported_from", pa.repeat(file.path.name, len(rows))), period)
        is_young = pc.greater(rows["time"], self._options.settled_ns - period * SECOND_NS)
        is_unfinished = pc.or_(rows["is_unfinished"], is_young).to_numpy() & ~is_off_grid
        file.skipped += Counter({OFF_GRID: int(is_off_grid.sum()), UNFINISHED: int(is_unfinished.sum())})
        kept = rows.filter(~(is_off_grid | is_unfinished))
        return kept.append_column("period_seconds", pa.repeat(period, len(kept)))

    def _number_consecutively(self, rows: pa.Table) -> pa.Table:
        is_first = self._last is None
        joined = pa.concat_tables([rows[:1] if self._last is None else self._last, rows])
        self._last = rows[-1:]
        is_repeat = self._repeated_row_mask(joined)
        is_repeat[0] &= not is_first
        self._file.skipped += Counter({DUPLICATES: int(is_repeat.sum())})
        if self._file.plan.is_export:
            numbers = rows["number"].to_numpy()
        else:
            is_after_gap = self._gaps(joined)
            is_after_gap[0] &= not is_first
            # Start the row numbers at the first row's time in microseconds, as a feed does, so that the numbers of two
            # files are never consecutive.
            self._number = self._number or rows["time"][0].as_py() // 1_000
            numbers = self._number + np.cumsum(is_after_gap.astype(np.int64) + ~is_repeat)
            self._number = int(numbers[-1])
        return _build_storage_table(self._form.kind, self._ticker, rows.filter(~is_repeat), numbers[~is_repeat])

    def _repeated_row_mask(self, joined: pa.Table) -> Any:
        """Return a mask of the rows that repeat the previous one.

        Equal rows of a state, such as quotes, are duplicates. Equal events, such as liquidations, may both be real.
        """
        early = joined[:-1]
        late = joined[1:]
        if self._file.plan.is_export:
            return np.array(pc.equal(early["number"], late["number"]))
        if not (self._form.kind.has_state or writes_rows_twice(self._file.plan)):
            return np.zeros(len(late), bool)
        names = ["time", "key", *(column.name for column in own_columns(self._form.kind))]
        masks = [pc.not_equal(early[name], late[name]) for name in names]
        masks += [pc.xor(early[name].is_null(), late[name].is_null()) for name in names]
        return ~np.array(union_of_masks(masks))

    def _gaps(self, joined: pa.Table) -> Any:
        """Return which rows follow a bad row, a stated hole or a long silence. Few files mark disconnections."""
        flags = joined["is_after_bad"].to_numpy()
        is_after_gap = (flags[:-1] if self._file.is_descending else flags[1:]).copy()
        bad_times = np.sort(np.array(self._file.bad_rows.times_ns, np.int64))
        is_after_gap |= np.diff(np.searchsorted(bad_times, joined["time"].to_numpy(), "right")) > 0
        if missing := self._file.source.missing:
            is_after_gap |= _follows_missing(joined["time"].to_numpy(), missing)
        silence_ns = self._form.form.silence_ns
        if silence_ns and not self._options.is_complete:
            is_silent = np.diff(joined["key"].to_numpy()) > silence_ns
            name = f"silences of over {silence_ns // SECOND_NS} s, stored as gaps"
            self.counts += Counter({name: int(is_silent.sum())})
            is_unusual = unusual_silences(joined["key"].to_numpy()) & ~is_silent
            self.counts += Counter({UNUSUAL: int(is_unusual.sum())})
            is_after_gap |= is_silent | is_unusual
        return is_after_gap


def _follows_missing(times: Any, missing: Sequence[Range]) -> Any:
    """Return, for each pair of adjacent rows, whether a missing range lies between them or covers their shared time."""
    firsts = np.minimum(times[:-1] + 1, times[1:])
    lasts = np.maximum(times[1:] - 1, firsts)
    begun = np.searchsorted([one.start_ns for one in missing], lasts, "right")
    ended = np.searchsorted([one.end_ns for one in missing], firsts, "right")
    return begun > ended


def _with_callback(batches: Iterable[pa.Table], watch: Callable[[pa.Table], None]) -> Iterator[pa.Table]:
    for rows in batches:
        watch(rows)
        yield rows


def _build_storage_table(kind: Kind, ticker: Ticker, rows: pa.Table, numbers: Any) -> pa.Table:
    count = len(rows)
    columns = {column.name: rows[column.name] for column in own_columns(kind)}
    columns |= {
        "ticker": pa.repeat(str(ticker), count),
        "number": pa.array(numbers),
        "time": pc.divide(rows["time"], 1_000).cast(STORED_TIME),
        "time_ns": rows["time"],
        "received_ns": rows["received"].fill_null(0) if "received" in rows.column_names else pa.repeat(0, count),
        # These rows were never in the event log.
        "log_partition": pa.repeat(-1, count),
        "log_offset": pa.repeat(-1, count),
    }
    schema = kind.storage.columns
    return pa.table([columns.get(one.name, pa.nulls(count)).cast(one.type) for one in schema], schema=schema)


def _merge_into_ranges(starts: Any, ends: Any) -> list[Range]:
    """Return ranges from ascending starts and ends, merging those that touch."""
    if not len(starts):
        return []
    cuts = np.flatnonzero(starts[1:] > ends[:-1])
    return list(map(Range, starts[np.append(0, cuts + 1)].tolist(), ends[np.append(cuts, -1)].tolist(), strict=True))
