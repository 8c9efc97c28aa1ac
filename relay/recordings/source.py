"""What every container gives the reader, and the limits that all of them observe."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa

from relay.errors import SettingsError

__all__ = ["BATCH_ROWS", "COLUMNS_MAX", "LINE_BYTES_MAX", "BadCellError", "RawTable", "check_width"]

LINE_BYTES_MAX: Final = 64 * 1024
COLUMNS_MAX: Final = 1_000
BATCH_ROWS: Final = 65_536


class BadCellError(ValueError):
    """A cell cannot be read; the reader adds file, row and column."""

    def __init__(self, index: int, text: str) -> None:
        super().__init__(text)
        self.index = index


@dataclass(frozen=True, slots=True)
class RawTable:
    """The cells of a file, not interpreted yet.

    Attributes:
        container: its format, for people.
        header: the column names; None if the file has none.
        batches: reads the columns at the given positions, from the start. Cells of text formats are strings.
        fraction_read: how far the latest such read has come, from 0 to 1.
        facts: what the file states outside its rows: ``symbol``, or ``closed_until`` (the last closed bar's start).
    """

    container: str
    header: tuple[str, ...] | None
    width: int
    batches: Callable[[Sequence[int]], Iterator[list[pa.Array]]]
    fraction_read: Callable[[], float]
    facts: dict[str, str] = field(default_factory=dict)


def check_width(width: int) -> int:
    """Return a number of columns, or refuse it."""
    if not width:
        raise SettingsError("expected a file of trades or candles, found no columns")
    if width > COLUMNS_MAX:
        raise SettingsError(f"expected at most {COLUMNS_MAX} columns, found {width}; remove those that are not needed")
    return width
