"""What every container gives the reader, and the limits that all of them observe."""

from __future__ import annotations

import csv
import zipfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa

from relay.errors import SettingsError
from relay.model.ranges import Range

__all__ = [
    "BATCH_ROWS",
    "COLUMNS_MAX",
    "DAMAGE",
    "LINE_BYTES_MAX",
    "BadCellError",
    "NoRowsError",
    "OtherMarketError",
    "RawTable",
    "check_width",
]

LINE_BYTES_MAX: Final = 64 * 1024
COLUMNS_MAX: Final = 1_000
BATCH_ROWS: Final = 65_536
DAMAGE: Final = (
    pa.ArrowException,
    OSError,
    ValueError,
    TypeError,
    EOFError,
    RecursionError,
    csv.Error,
    zlib.error,
    zipfile.BadZipFile,
)
"""What reading a damaged file raises."""


class NoRowsError(SettingsError):
    """A file has a header and nothing else, as that of a day without data."""


class OtherMarketError(SettingsError):
    """A file has only rows of other markets than the wanted one."""


class BadCellError(ValueError):
    """Cells that cannot be read; the reader adds file, row and column.

    Attributes:
        indexes: of all such cells in the batch.
        describe: says what is wrong with the cell at an index.
        is_question: an option is missing, so skipping the rows would be wrong.
    """

    def __init__(self, indexes: Sequence[int], describe: Callable[[int], str], *, is_question: bool = False) -> None:
        super().__init__(describe(indexes[0]))
        self.indexes = indexes
        self.describe = describe
        self.is_question = is_question


@dataclass(frozen=True, slots=True)
class RawTable:
    """The cells of a file, not interpreted yet.

    Attributes:
        container: its format, for people.
        header: the column names; None if the file has none.
        batches: reads the columns at the given positions, from the start. Cells of text formats are strings.
        fraction_read: how far the latest such read has come, from 0 to 1.
        facts: what the file states outside its rows: ``symbol``, ``closed_until`` (the last closed bar's start),
            NautilusTrader's ``instrument``, or the value of the option ``kind``, ``period`` or ``bar_time``.
        has_faults: the position ``width`` can be read too. It says why a row has no cells, and is null for other rows.
        missing: the time of which the file states that it lacks rows, united and ascending.
    """

    container: str
    header: tuple[str, ...] | None
    width: int
    batches: Callable[[Sequence[int]], Iterator[list[pa.Array]]]
    fraction_read: Callable[[], float]
    facts: dict[str, str] = field(default_factory=dict)
    has_faults: bool = False
    missing: Sequence[Range] = ()


def check_width(width: int) -> int:
    """Return a number of columns, or refuse it."""
    if not width:
        raise SettingsError("expected a file of trades or candles, found no columns")
    if width > COLUMNS_MAX:
        raise SettingsError(f"expected at most {COLUMNS_MAX} columns, found {width}; remove those that are not needed")
    return width
