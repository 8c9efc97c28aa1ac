"""Checks stored files against their checksums, and against what their table says of them. It changes nothing."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from pyiceberg.expressions import AlwaysTrue, And
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, FileFormat
from pyiceberg.table import Table

from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.windows import files_still_in_table
from relay.tables.errors import DamagedFileError
from relay.tables.filters import before_filter, since_filter, tickers_filter
from relay.tables.iceberg.checked_reads import ChecksumProtection, check_file
from relay.tables.iceberg.files import is_local, plain_path
from relay.tables.iceberg.parallel import decode_in_parallel

__all__ = [
    "FileVerdict",
    "check_files_in_range",
    "file_time_range",
    "quarantine_folder",
    "recheck_damaged_files",
    "require_intact_files",
    "verdict_of",
    "verify_data_files",
    "was_set_aside_as_lost",
]

_UNITS_NS = {"time_ns": 1, "start": 1_000}


@dataclass(frozen=True, slots=True)
class FileVerdict:
    """What the check of a data file has found.

    Attributes:
        span: the time from the file's first row to its last, across all tickers.
        problem: why it is damaged or lost; empty if nothing was found.
        protection: how much the passed checksums guarantee; None if the file has a problem.
    """

    location: str
    rows: int
    span: Range
    problem: str = ""
    protection: ChecksumProtection | None = None


def check_files_in_range(table: Table, tickers: Sequence[str], within: Range) -> list[FileVerdict]:
    """Check each file that may hold rows of a range, and of some tickers or all; return the verdicts by time."""
    verdicts = verify_data_files(table, _files_in_range(table, tickers, within))
    if any(one.problem for one in verdicts):
        listed = {file.file_path for file in _files_in_range(table.refresh(), tickers, within)}
        if any(one.problem and one.location not in listed for one in verdicts):
            # Check again, because maintenance has replaced a failed file meanwhile.
            return check_files_in_range(table, tickers, within)
    return sorted(verdicts, key=lambda one: (one.span.start_ns, one.location))


def was_set_aside_as_lost(table_location: str, location: str) -> bool:
    """Return whether a local file was set aside as lost. If it is there after all, it may be the only copy."""
    if not is_local(table_location):
        return False
    kept = Path(plain_path(quarantine_folder(table_location)), location.rpartition("/")[2])
    return kept.is_file() and not kept.stat().st_size


def require_intact_files(table: Table, tickers: Sequence[str], within: Range) -> None:
    """Verify the checksums of a range's files before Spark, which does not, reads them. No tickers means all.

    Raises:
        DamagedFileError, FileNotFoundError: a file is damaged or missing. Only the first such file is reported.
    """
    locations = [
        file.file_path for file in _files_in_range(table, tickers, within) if file.file_format is FileFormat.PARQUET
    ]
    decode_in_parallel(lambda location: check_file(table.io.new_input(location)), locations, location=table.location())


def quarantine_folder(table_location: str) -> str:
    """Return where a table's damaged files are kept. Maintenance removes nothing there."""
    return f"{table_location.rstrip('/')}/set-aside"


def recheck_damaged_files(table: Table, files: Collection[DataFile]) -> list[FileVerdict]:
    """Check files again, and return the results of those that are still in the table and damaged or lost."""
    return [one for one in verify_data_files(table, files_still_in_table(table, files)) if one.problem]


def verify_data_files(table: Table, files: Sequence[DataFile]) -> list[FileVerdict]:
    """Check files in parallel."""
    return decode_in_parallel(lambda file: verdict_of(table, file), files, location=table.location())


def verdict_of(table: Table, file: DataFile) -> FileVerdict:
    """Check a file.

    Raises:
        OSError: the store does not answer, or refuses access.
    """
    facts = file.file_path, file.record_count, file_time_range(table, file)
    try:
        return FileVerdict(*facts, protection=_verify_file(table.io, file))
    except DamagedFileError as error:
        return FileVerdict(*facts, problem=error.problem)
    except FileNotFoundError:
        return FileVerdict(*facts, problem="it is lost")


def file_time_range(table: Table, file: DataFile) -> Range:
    """Return a file's time range (for bars, of their starts) from its manifest entry; all time if it has no bounds."""
    schema = table.schema()
    for column, unit_ns in _UNITS_NS.items():
        if column not in schema.column_names:
            continue
        field_id = schema.find_field(column).field_id
        lower = (file.lower_bounds or {}).get(field_id)
        upper = (file.upper_bounds or {}).get(field_id)
        if lower is not None and upper is not None:
            first, last = (int.from_bytes(bound, "little", signed=True) * unit_ns for bound in (lower, upper))
            return Range(first, last + 1)
    return Range(0, TIME_NS_MAX)


def _files_in_range(table: Table, tickers: Sequence[str], within: Range) -> list[DataFile]:
    matching = tickers_filter(tickers) if tickers else AlwaysTrue()
    for column in {"time", "start"}.intersection(table.schema().column_names):
        end_ns = min(within.end_ns + 999, TIME_NS_MAX)
        matching = And(matching, since_filter(column, within.start_ns), before_filter(column, end_ns))
    return [task.file for task in plan_files(table.scan(matching))] if within else []


def _verify_file(io: FileIO, file: DataFile) -> ChecksumProtection:
    stored = io.new_input(file.file_path)
    if (size := len(stored)) != file.file_size_in_bytes:
        raise DamagedFileError(file.file_path, f"expected {file.file_size_in_bytes:,} bytes, found {size:,}")
    return check_file(stored, is_thorough=True) if file.file_format is FileFormat.PARQUET else ChecksumProtection.NONE
