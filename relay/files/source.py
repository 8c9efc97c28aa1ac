"""The table type that the reader of every file format returns, and the size limits that all formats share."""

from __future__ import annotations

import csv
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Final

import pyarrow as pa

from relay.errors import SettingsError
from relay.model.ranges import Range

__all__ = [
    "BATCH_ROWS",
    "COLUMNS_MAX",
    "DAMAGE",
    "LINE_BYTES_MAX",
    "MARKED_LIQUIDATIONS",
    "BadCellError",
    "NoRowsError",
    "OtherMarketError",
    "PriceRange",
    "RawTable",
    "check_width",
]

LINE_BYTES_MAX: Final = 64 * 1024
COLUMNS_MAX: Final = 1_000
MARKED_LIQUIDATIONS: Final = "liquidations, which repeat trades"
"""The fault of a row that is skipped, and is no bad row."""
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
PriceRange = tuple[Decimal | None, Decimal | None]
"""The lowest bid and the highest ask up to which a book lacks no level; None if the whole side is known."""


class NoRowsError(SettingsError):
    """A file has a header but no rows, like the file of a day without data."""


class OtherMarketError(SettingsError):
    """A file has only rows of other markets than the wanted one."""


class BadCellError(ValueError):
    """Cells that cannot be read; the reader adds file, row and column.

    Attributes:
        indexes: the positions of all unreadable cells in the batch.
        describe: says what is wrong with the cell at an index.
        needs_option: the user must pass an option to make the cells readable, so the rows must not be skipped.
    """

    def __init__(self, indexes: Sequence[int], describe: Callable[[int], str], *, needs_option: bool = False) -> None:
        super().__init__(describe(indexes[0]))
        self.indexes = indexes
        self.describe = describe
        self.needs_option = needs_option


@dataclass(frozen=True, slots=True)
class RawTable:
    """The cells of a file, not interpreted yet.

    Attributes:
        container: the name of the file format, for display.
        header: the column names; None if the file has none.
        batches: reads the columns at the given positions, from the start. Cells of text formats are strings.
        fraction_read: returns the progress of the latest call of ``batches``, from 0 to 1.
        facts: what the file states outside its rows: ``symbol``, ``closed_until`` (the last closed bar's start),
            NautilusTrader's ``instrument``, or the value of the option ``kind``, ``period`` or ``bar_time``.
        has_faults: an extra column at position ``width`` holds the error text of each unparsable row, else null.
        missing: the time ranges that the file's metadata declare missing, merged and ascending.
        known_ranges: the ranges that its metadata declare for a book's snapshots, by their time of receipt.
    """

    container: str
    header: tuple[str, ...] | None
    width: int
    batches: Callable[[Sequence[int]], Iterator[list[pa.Array]]]
    fraction_read: Callable[[], float]
    facts: dict[str, str] = field(default_factory=dict)
    has_faults: bool = False
    missing: Sequence[Range] = ()
    known_ranges: Mapping[int, PriceRange] = field(default_factory=dict)


def check_width(width: int) -> int:
    """Return the number of columns unchanged. Raise ``SettingsError`` if it is 0 or over the limit."""
    if not width:
        raise SettingsError("expected a file of trades or candles, found no columns")
    if width > COLUMNS_MAX:
        raise SettingsError(f"expected at most {COLUMNS_MAX} columns, found {width}; remove those that are not needed")
    return width
