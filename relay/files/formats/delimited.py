"""CSV and its relatives: finds separator, title rows and header, then reads with pyarrow."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.csv as arrow_csv

from relay.errors import SettingsError
from relay.files.content import FileContent
from relay.files.forms import LIST_NAMES
from relay.files.layouts import count_known_column_names, unnamed_last_column_name
from relay.files.source import LINE_BYTES_MAX, MARKED_LIQUIDATIONS, NoRowsError, RawTable, check_width

__all__ = ["check_line_lengths", "delimited_table"]

_SEPARATORS = {"\t": "tab", ";": "semicolon", "|": "bar", ",": "comma", " ": "space"}
"""The separators in order of preference. Comma and space are last, since they also occur in numbers and times."""
_SNIFFED_LINES = 200
_LIST_LINE_BYTES_MAX = 4 * LINE_BYTES_MAX
"""The line limit for files with list columns. An exported book has up to 3,000 levels in a line."""
_BLOCK_BYTES = 4 * 2**20
_AGGR_ROW = re.compile(r"\d{13} [\d.e+-]+ [\d.e+-]+ [01]( 1)?")
_NUMBER = re.compile(r"\s*[-+\u2212$€£]?\s*[.,]?\d[\d\s.,:/'+\-TZeE]*%?")


def delimited_table(content: FileContent) -> RawTable:
    """Return the table of a delimited text file."""
    lines = re.split(r"\r\n?|\n", content.head.decode(content.encoding, "ignore"))[:_SNIFFED_LINES]
    limit = (
        _LIST_LINE_BYTES_MAX
        if LIST_NAMES.intersection(re.findall(r"\w+", lines[0][:LINE_BYTES_MAX]))
        else LINE_BYTES_MAX
    )
    check_line_lengths("\n".join(lines).encode(), limit)
    if any("\0" in line for line in lines):
        raise SettingsError(
            "expected CSV, TSV, JSON, Parquet, Feather or .xlsx (plain, gzip or zip), found other binary data; "
            "save an .xls workbook as .xlsx"
        )
    if _is_of_aggr_server(lines):
        return _aggr_server_table(content)
    separator, least = _detect_separator(lines)
    rows = [_split_cells(line, separator) for line in lines]
    header_at, first = _find_header_and_first_row(rows, least)
    width = check_width(len(rows[first]))
    header = None if header_at is None else _fit_header_to_width(rows[header_at], width)
    # yfinance names the market in a row between header and data.
    named = [row[1] for row in rows[(header_at or 0) + 1 : first] if row[:1] == ["Ticker"] and row[1:]]
    facts = {"symbol": named[0]} if named else {}

    def batches(positions: Sequence[int]) -> Iterator[list[pa.Array]]:
        for block in _read_line_blocks(content, skip_lines=first, limit=limit):
            table = _parse_block(block, separator, width, positions)
            yield from (batch.columns for batch in table.to_batches() if len(batch))

    container = f"{_SEPARATORS[separator]}-separated text"
    return RawTable(container, header, width, batches, lambda: content.fraction_read, facts, has_faults=True)


def _is_of_aggr_server(lines: Sequence[str]) -> bool:
    rows = [line for line in lines if line]
    return 2 * sum(bool(_AGGR_ROW.fullmatch(line)) for line in rows) > len(rows)


def _aggr_server_table(content: FileContent) -> RawTable:
    """Return the trades of aggr-server's hourly file: ``1680000000000 27000.5 0.01 1``, where 1 is a purchase.

    A fifth cell 1 marks a liquidation, whose trades have rows of their own.
    """
    header = ("time", "price", "amount", "taker_buy")

    def batches(positions: Sequence[int]) -> Iterator[list[pa.Array]]:
        for block in _read_line_blocks(content, skip_lines=0, limit=LINE_BYTES_MAX):
            table = _parse_block(block, " ", len(header), positions, liquidation=_AGGR_ROW)
            yield from (batch.columns for batch in table.to_batches() if len(batch))

    container = "space-separated text of aggr-server"
    return RawTable(container, header, len(header), batches, lambda: content.fraction_read, has_faults=True)


def check_line_lengths(block: bytes, limit: int = LINE_BYTES_MAX) -> None:
    """Refuse a line over the limit, without splitting the block."""
    start = 0
    while len(block) - start > limit:
        end = start + limit + 1
        start = block.rfind(b"\n", start, end) + 1 or block.rfind(b"\r", start, end) + 1
        if not start:
            raise SettingsError(f"expected lines of at most {limit} bytes, found a longer one")


def _split_cells(line: str, separator: str) -> list[str]:
    # With a wrong separator, the whole line is one cell, which may exceed the csv module's size limit.
    if len(line) > csv.field_size_limit() and separator not in line:
        return [line]
    return [cell.strip() for cell in next(csv.reader([line], delimiter=separator), [])]


def _count_numeric_cells(row: Sequence[str]) -> int:
    return sum(bool(_NUMBER.fullmatch(cell)) for cell in row)


def _detect_separator(lines: Sequence[str]) -> tuple[str, int]:
    """Return the separator, and how many numbers mark a data row: three, or fewer in a narrow table."""
    declared = re.match(r'"?sep=(.)', lines[0], re.IGNORECASE)
    separators = [declared[1]] if declared and declared[1] in _SEPARATORS else list(_SEPARATORS)
    numbers = {one: [_count_numeric_cells(_split_cells(line, one)) for line in lines] for one in separators}
    rows = {least: {one: sum(count >= least for count in numbers[one]) for one in separators} for least in (3, 2, 1)}
    # Prefer a separator that splits the header into known column names. Counting numbers can mislead in a narrow table,
    # where splitting at spaces or decimal commas gives extra numbers.
    named = [
        one for one in separators if any(count_known_column_names(_split_cells(line, one)) >= 2 for line in lines[:20])
    ]
    if named and 2 * rows[3][named[0]] < rows[1][named[0]]:
        return named[0], 2 if 2 * rows[2][named[0]] >= rows[1][named[0]] else 1
    least = 3 if any(rows[3].values()) or not any(rows[2].values()) else 2
    most = max(rows[least].values())
    fallback = separators[0] if len(separators) == 1 else ","
    return next((one for one, count in rows[least].items() if 2 * count > most), fallback), least


def _find_header_and_first_row(rows: Sequence[Sequence[str]], least: int) -> tuple[int | None, int]:
    """Return the positions of the header, if there is one, and of the first row of data."""
    names_min = max(2, least)
    numeric = [at for at, row in enumerate(rows) if _count_numeric_cells(row) >= least]
    named = next(
        (
            at
            for at, row in enumerate(rows)
            if count_known_column_names(row) >= names_min and not _count_numeric_cells(row)
        ),
        0,
    )
    # A title may hold numbers, such as a range of dates, but fewer cells than the header below it.
    titles = {at for at in numeric if at < named and sum(map(bool, rows[at])) < count_known_column_names(rows[named])}
    data = next((at for at in numeric if at not in titles), len(rows))
    known = [(count_known_column_names(row), at) for at, row in enumerate(rows[:data])]
    count, header_at = max(known, default=(0, 0))
    if count < names_min:
        # No usual names: a row of words that is as wide as the data is a header, anything else a title.
        words = [at for at, row in enumerate(rows[:data]) if sum(map(bool, row)) > 1 and not _count_numeric_cells(row)]
        header_at = next((at for at in reversed(words) if data == len(rows) or len(rows[at]) == len(rows[data])), -1)
    first = data if header_at < 0 and data < len(rows) else None
    if first is None:
        first = next((at for at in range(header_at + 1, len(rows)) if _count_numeric_cells(rows[at])), None)
    if first is None:
        is_empty = count >= names_min and not any(map(any, rows[header_at + 1 :]))
        error = NoRowsError if is_empty else SettingsError
        raise error("expected a file of trades or candles, found no rows with numbers")
    if header_at < 0 and [cell for cell in rows[first] if cell][:3] == ["0", "1", "2"] and first + 1 < len(rows):
        # Skip the row 0, 1, 2, ..., which pandas writes as the header of unnamed columns.
        first += 1
    return (header_at if header_at >= 0 else None), first


def _fit_header_to_width(names: Sequence[str], width: int) -> tuple[str, ...]:
    """Pad or trim the header to the rows' width. Trailing separators can make the two differ."""
    if any(names[width:]) or width > len(names) + 1:
        raise SettingsError(
            f"expected {len(names)} columns as in the header, but row 1 has {width}; no cell may hold a line break"
        )
    return (*names, unnamed_last_column_name(names) or "\0")[:width]


def _read_line_blocks(content: FileContent, *, skip_lines: int, limit: int) -> Iterator[bytes]:
    """Yield whole lines as UTF-8."""
    with content.open() as stream:
        text = None if content.encoding == "utf-8-sig" else io.TextIOWrapper(stream, content.encoding, newline="")
        rest = b""
        while chunk := stream.read(_BLOCK_BYTES) if text is None else text.read(_BLOCK_BYTES).encode():
            block = rest + chunk
            if skip_lines:
                block = re.split(rb"\r\n?|\n", block, maxsplit=skip_lines)[-1]
                skip_lines = 0
            check_line_lengths(block, limit)
            end = block.rfind(b"\n") + 1 or block.rfind(b"\r") + 1
            rest = block[end:]
            if end:
                yield block[:end]
        if rest:
            yield rest + b"\n"


def _parse_block(
    block: bytes, separator: str, width: int, positions: Sequence[int], *, liquidation: re.Pattern[str] | None = None
) -> pa.Table:
    """Parse a block of lines. A row of the wrong width gets null cells, and its error text in column ``width``.

    Args:
        liquidation: the pattern of the wider rows that are no error, and get the text ``MARKED_LIQUIDATIONS``.
    """
    faults: dict[int, str] = {}
    blanks = 0

    def on_other_width(row: arrow_csv.InvalidRow) -> str:
        nonlocal blanks
        if liquidation is not None and liquidation.fullmatch(row.text):
            faults[row.number - 1 - blanks] = MARKED_LIQUIDATIONS
        elif row.text.strip(f'{separator} \t"\x1a'):
            faults[row.number - 1 - blanks] = f" has {row.actual_columns} columns, expected {width}: {row.text[:80]!r}"
        else:
            blanks += 1
        return "skip"

    names = [str(position) for position in range(width + 1)]
    table = arrow_csv.read_csv(
        pa.BufferReader(block),
        arrow_csv.ReadOptions(column_names=names[:-1], use_threads=False, block_size=len(block) + 1),
        arrow_csv.ParseOptions(delimiter=separator, invalid_row_handler=on_other_width),
        arrow_csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()),
            include_columns=[names[at] for at in positions],
            include_missing_columns=True,
        ),
    )
    if not faults:
        return table
    is_faulty = np.zeros(len(table) + len(faults), bool)
    is_faulty[list(faults)] = True
    table = table.take(pa.array(np.cumsum(~is_faulty) - 1, mask=is_faulty))
    if width in positions:
        reasons = pa.array([faults.get(at) for at in range(len(table))], pa.string())
        table = table.set_column(list(positions).index(width), names[-1], reasons)
    return table
