"""The best levels of a book at some of its own updates, and the quotes with the same sequence numbers."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.stored import BookCursor, Stretch
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import QUOTE
from relay.model.kinds.storage import stored_numbers
from relay.model.ranges import Range
from relay.tables.read.matching import range_indices
from relay.tables.verify.best_levels import first_time_per_interval

__all__ = ["SEQUENCED_COLUMNS", "quotes_at_sequences", "top_of_book_tables"]

SEQUENCED_COLUMNS = ("number", "time_ns", "sequence", *QUOTE_NUMBERS)
_SAMPLES_AT_ONCE = 20_000
_CELLS = 9
_UPDATES = pa.array(["SNAPSHOT", "DELTA"])


def top_of_book_tables(stretches: Iterable[Stretch], span: Range) -> Iterator[pa.Table]:
    """Yield the columns of a quote, ``time_ns``, ``sequence`` and ``is_complete``.

    An incomplete book may lack better levels than those that it has. An unknown sequence number is 0.
    """
    cursor = BookCursor()
    cells = array("q")
    for stretch in stretches:
        played = stretch.start
        for time_ns, end, sequence in _sample_points(stretch, span):
            cursor.play(stretch.page, played, end)
            played = end
            cells.extend((*cursor.levels.best(), *cursor.levels.decimals, time_ns, sequence, cursor.is_complete))
        cursor.play(stretch.page, played, stretch.end)
        if len(cells) >= _CELLS * _SAMPLES_AT_ONCE:
            yield _cells_to_quote_table(cells)
            cells = array("q")
    if cells:
        yield _cells_to_quote_table(cells)


def quotes_at_sequences(sequences: np.ndarray, pages: Iterable[pa.Table], proved: Sequence[Range]) -> pa.Table:
    """Return the quote that was current at each sequence number.

    A row is null unless the next stored quote proves that no quote is missing in between.
    """
    found = [QUOTE.storage.columns.empty_table().select(QUOTE_NUMBERS)]
    places = np.full(len(sequences), -1)
    for page in pages:
        own = page["sequence"].fill_null(0).to_numpy()
        ranges = range_indices(proved, page["time_ns"])
        is_followed = (np.diff(page["number"].to_numpy()) == 1) & (np.diff(ranges) == 0) & (ranges[1:] >= 0)
        is_followed = np.append(is_followed, False) & (own > 0)
        at = np.maximum.accumulate(own).searchsorted(sequences, "right") - 1
        wanted = np.flatnonzero((at >= 0) & is_followed[at])
        places[wanted] = sum(map(len, found)) + np.arange(len(wanted))
        found.append(page.select(QUOTE_NUMBERS).take(at[wanted]))
    return pa.concat_tables(found).take(pa.array(places, mask=places < 0))


def _sample_points(stretch: Stretch, span: Range) -> Iterator[tuple[int, int, int]]:
    """Yield a time, the index after its last row, and that row's sequence number."""
    rows = stretch.page.rows[stretch.start : stretch.end]
    times = stretch.page.times[stretch.start : stretch.end]
    is_wanted = (times >= span.start_ns) & (times < min(span.end_ns, stretch.until_ns + 1))
    if is_wanted.any():
        chosen = first_time_per_interval(times[is_wanted & pc.is_in(rows["kind"], _UPDATES).to_numpy()])
        ends = times.searchsorted(chosen, "right")
        sequences = rows["sequence"].fill_null(0).to_numpy()[ends - 1]
        yield from zip(chosen.tolist(), (ends + stretch.start).tolist(), sequences.tolist(), strict=True)


def _cells_to_quote_table(cells: Sequence[int]) -> pa.Table:
    rows = np.array(cells, np.int64).reshape(-1, _CELLS)
    columns = {"time_ns": rows[:, 6], "sequence": rows[:, 7], "is_complete": rows[:, 8] == 1}
    for at, name in enumerate(QUOTE_NUMBERS):
        side, is_amount = divmod(at, 2)
        columns[name] = stored_numbers(rows[:, at], rows[:, 4 + is_amount], rows[:, 2 * side + 1] == 0)
    return pa.table(columns)
