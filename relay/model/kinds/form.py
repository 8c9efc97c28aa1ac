"""How a data kind appears in files. A kind's module ``file`` has its ``FORMS``; without one, its columns decide."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import pyarrow as pa

from relay.model.kinds.kind import Kind, time_number
from relay.model.kinds.storage import LOG_POSITION, SOURCE_COLUMNS

__all__ = [
    "CellType",
    "ColumnRole",
    "Columns",
    "FileForm",
    "forms_of",
    "own_columns",
    "stored_roles",
]

Columns = dict[str, pa.Array]
_COMMON = {"ticker", "number", "time", "time_ns", "received_ns"}
_COMMON |= {column.name for column in (*LOG_POSITION, *SOURCE_COLUMNS)}


class CellType(Enum):
    """What a column's cells are read as."""

    NUMBER = auto()
    """An exact decimal of zero or more."""
    SIGNED = auto()
    DIGITS = auto()
    """A decimal of zero or more that stays text."""
    RATE = auto()
    """A fraction or a percentage of any precision, as the text of the fraction."""
    INTEGER = auto()
    FLAG = auto()
    TIME = auto()
    """Nanoseconds since 1970; 0 is no time."""
    TEXT = auto()
    LIST = auto()
    """A list of integers."""


@dataclass(frozen=True, slots=True)
class ColumnRole:
    """What a column of a file means.

    Attributes:
        aliases: other names of the column, in lower case and without punctuation, separated by spaces.
        is_needed: a file must have the column.
        may_be_empty: a row may lack the value of a needed column.
        words: of a flag, the values for true and those for false, if they are not the usual ones.
        is_never_zero: sources write 0 where they have no value.
    """

    name: str
    cell: CellType
    aliases: str = ""
    is_needed: bool = False
    may_be_empty: bool = False
    words: tuple[tuple[str, ...], tuple[str, ...]] | None = None
    is_never_zero: bool = False


def _numbered_by_time(rows: pa.Table) -> Any:
    return time_number(rows["time_ns"].to_numpy())


@dataclass(frozen=True, slots=True)
class FileForm:
    """One arrangement of a kind's rows in a file. Time, symbol and time of receipt are roles of every form.

    Attributes:
        noun: what the rows are, in the plural.
        marks: column names, written like aliases, any of which identifies a file as this kind.
        words: cell values, written like aliases, that suggest this kind in a column such as ``type``.
        names, folders: patterns that identify this kind, within a file's name and as the whole name of a folder.
        time_aliases: names of the time column that take precedence.
        finish: returns the kind's own columns, given the values by role; None if the roles are those columns.
        suspects: returns which finished rows may not fit the kind's message; None if any may.
        is_candles: the file is read like bars, and has no roles of its own.
        is_levels: the rows are levels of a book, which pass through its journal.
        role_in_open: the role that some programs keep in the ``open`` of otherwise empty candles.
        silence_ns: of a kind with a feed, the longest time without a row that still counts as complete; 0 for any.
        distance_ns, if_denser: rows that are mostly closer than ``distance_ns`` are probably of the kind ``if_denser``.
        number: of a kind without a feed, returns the numbers of table rows.
        proved: returns the starts and ends of the time that ascending table rows prove. Its second argument is
            whether the user states that no row is missing between them.
    """

    noun: str
    roles: tuple[ColumnRole, ...] = ()
    marks: str = ""
    words: str = ""
    names: str = ""
    folders: str = ""
    time_aliases: str = ""
    finish: Callable[[Columns], Columns] | None = None
    suspects: Callable[[Columns], pa.Array] | None = None
    is_candles: bool = False
    is_levels: bool = False
    role_in_open: str = ""
    silence_ns: int = 0
    distance_ns: int = 0
    if_denser: str = ""
    number: Callable[[pa.Table], Any] = _numbered_by_time
    proved: Callable[[pa.Table, bool], tuple[Any, Any]] | None = None


def own_columns(kind: Kind) -> list[pa.Field]:
    """Return the columns of a kind's table that not every kind has."""
    return [column for column in kind.storage.columns if column.name not in _COMMON]


def stored_roles(columns: Iterable[pa.Field]) -> tuple[ColumnRole, ...]:
    """Return the roles of a file that has a table's columns."""
    return tuple(
        ColumnRole(column.name, _arrow_type_to_cell_type(column.type), is_needed=not column.nullable)
        for column in columns
    )


@cache
def forms_of(kind: Kind) -> tuple[FileForm, ...]:
    """Return the forms of a kind other than ticks and gaps."""
    module = f"{kind.package}.file"
    if find_spec(module) is not None:
        return tuple(import_module(module).FORMS)
    roles = stored_roles(own_columns(kind))
    marks = " ".join(role.name.replace("_", "").lower() for role in roles)
    return (FileForm(kind.storage.table.replace("_", " "), roles, marks),)


def _arrow_type_to_cell_type(stored: pa.DataType) -> CellType:
    cells = (
        (pa.types.is_decimal, CellType.SIGNED),
        (pa.types.is_integer, CellType.INTEGER),
        (pa.types.is_boolean, CellType.FLAG),
        (pa.types.is_list, CellType.LIST),
    )
    return next((cell for is_of, cell in cells if is_of(stored)), CellType.TEXT)
