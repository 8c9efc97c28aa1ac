"""Excel workbooks. A sheet becomes delimited text with all its digits, and is then read like any other."""

from __future__ import annotations

import csv
import tempfile
import warnings
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow as pa

from relay.errors import SettingsError
from relay.files.content import RATIO_MAX, FileContent
from relay.files.formats.delimited import delimited_table
from relay.files.source import RawTable, check_width
from relay.protocol.codes import ErrorCode

__all__ = ["is_workbook", "workbook_table"]

_ROWS_MAX = 2**20
"""Excel's limit on the rows of a sheet."""
_PART_BYTES_MAX = 128 * 2**20
"""The size limit of a workbook's zip members other than sheets, since those members are parsed in memory."""
_RATIO_FROM_BYTES = 16 * 2**20
_CELL_LENGTH_MAX = 100
_SNIFFED_ROWS = 200


def is_workbook(path: Path) -> bool:
    """Return whether a file is an .xlsx workbook, whatever its name."""
    with path.open("rb") as file:
        if file.read(4) != b"PK\x03\x04":
            return False
    with zipfile.ZipFile(path) as archive:
        return "xl/workbook.xml" in archive.NameToInfo


def workbook_table(path: Path, sheet: str) -> RawTable:
    """Return the table of the named sheet, or of the only one with rows of numbers."""
    _check_size(path)
    folder = tempfile.TemporaryDirectory(prefix="relay-sheet-")
    ragged = Path(folder.name, "ragged")
    text = Path(folder.name, "text")
    width = 0
    with ragged.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file)
        for cells in _read_sheet_rows(path, sheet):
            width = check_width(max(width, len(cells)))
            writer.writerow(cells)
    with ragged.open(encoding="utf-8", newline="") as source, text.open("w", encoding="utf-8", newline="") as file:
        file.write("sep=,\n")
        csv.writer(file).writerows(cells + [""] * (width - len(cells)) for cells in csv.reader(source))
    table = delimited_table(FileContent(text))

    def batches(positions: Sequence[int], _kept: object = folder) -> Iterator[list[pa.Array]]:
        return table.batches(positions)

    return replace(table, container="Excel workbook", batches=batches)


def _check_size(path: Path) -> None:
    with zipfile.ZipFile(path) as archive:
        for part in archive.infolist():
            is_streamed = part.filename.startswith("xl/worksheets/")
            limit = max(_RATIO_FROM_BYTES, RATIO_MAX * part.compress_size)
            if part.file_size > (limit if is_streamed else min(limit, _PART_BYTES_MAX)):
                raise SettingsError(
                    f"expected a workbook that expands at most {RATIO_MAX}-fold and has at most "
                    f"{_PART_BYTES_MAX >> 20} MiB of text, found {part.file_size} bytes in {part.filename!r:.80}"
                )


def _read_sheet_rows(path: Path, sheet: str) -> Iterator[list[str]]:
    try:
        import openpyxl
    except ImportError as error:
        raise SettingsError("expected openpyxl for a workbook; install it", code=ErrorCode.MISSING_EXTRA) from error
    with path.open("rb") as file, warnings.catch_warnings(action="ignore"):
        try:
            sheets = openpyxl.load_workbook(file, read_only=True, data_only=True, keep_links=False).worksheets
            for row in islice(_choose_sheet(sheets, sheet).iter_rows(values_only=True), _ROWS_MAX):
                cells = [_cell_text(value) for value in row]
                while cells and not cells[-1]:
                    cells.pop()
                if cells:
                    yield cells
        except (SyntaxError, LookupError, AttributeError, ArithmeticError, RuntimeError) as error:
            raise SettingsError(f"expected a readable workbook: {error!s:.300}") from error


def _choose_sheet(sheets: Sequence[Any], name: str) -> Any:
    def has_numbers(sheet: Any) -> bool:
        rows = islice(sheet.iter_rows(values_only=True), _SNIFFED_ROWS)
        return any(sum(_cell_text(value)[-1:].isdigit() for value in row) >= 3 for row in rows)

    for sheet in sheets:
        # Some programs state a wrong size, which would cut off rows.
        sheet.reset_dimensions()
    found = [one for one in sheets if (one.title.casefold() == name.casefold() if name else has_numbers(one))]
    if len(found) != 1:
        expected = f"a sheet {name!r}" if name else "one sheet with rows of numbers"
        raise SettingsError(f"expected {expected}, found {[one.title for one in sheets][:20]}; pass --sheet NAME")
    return found[0]


def _cell_text(value: object) -> str:
    if isinstance(value, datetime):
        return value.isoformat(" ").removesuffix(" 00:00:00")
    if isinstance(value, float) and value.is_integer() and abs(value) < 2**53:
        return str(int(value))
    text = "" if value is None else " ".join(str(value).split())
    return text if len(text) <= _CELL_LENGTH_MAX else "(a long text)"
