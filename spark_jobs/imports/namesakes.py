"""Tells files of one name apart, so that ``relay import --undo`` takes the rows of only one of them.

Rows name their file. If a market already has rows under that name, the new ones get ``NAME@DIGEST``, with a digest of
the file's content, unless the file has all those rows too.
A digest in every name would be simpler, but programs select rows by the plain name.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from relay.errors import RelayError, SettingsError
from relay.files.captures import is_capture
from relay.files.options import ReadOptions
from relay.model.kinds.registry import TICK, kind_word
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range, describe
from relay.model.sources import file_of, file_source
from relay.model.tickers import parse_ticker
from relay.protocol.recordings import BARS
from relay.tables import TableSettings
from relay.tables.reader import open_tables
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.imports.intake import ImportStager, StagedSeries
from spark_jobs.imports.report import FileReport
from spark_jobs.imports.request import ImportRequest, file_name

__all__ = ["UndoneFile", "choose_undone_file", "name_files"]

_DIGEST_LENGTH = 12
_DIGEST = re.compile(rf"@[0-9a-f]{{{_DIGEST_LENGTH}}}\Z")
_STORED_KINDS = {"bars": BARS, "trades": TICK.name}
_LISTED_MAX = 20
_ZONE_OFFSET_MAX_NS = 14 * HOUR_NS
_ROUNDING_NS = SECOND_NS
"""A file's complete time may reach to the end of its last row's second."""
_Series = tuple[str, str]
"""Ticker and kind."""


class _StoredFile(NamedTuple):
    """The rows of one series that came from one file."""

    name: str
    ticker: str
    kind: str
    rows: int
    span: Range

    def is_inside(self, times: Mapping[_Series, Range]) -> bool:
        whole = times.get((self.ticker, self.kind))
        return whole is not None and whole.start_ns <= self.span.start_ns and self.span.end_ns <= whole.end_ns

    def line(self) -> str:
        source = shlex.quote(file_source(self.name))
        what = f"{self.rows:,} rows of {kind_word(self.kind)} in {describe([self.span])}"
        return f"  {what}: relay data delete {self.ticker} --source {source}"


class UndoneFile(NamedTuple):
    """The name that a file's rows are stored under, and a text about the rows of its namesakes, if it has any."""

    name: str
    notice: str = ""


def name_files(
    staged: Sequence[StagedSeries], request: ImportRequest, tables: TableSettings, *, is_compared: bool
) -> None:
    """Give each file whose name is taken, by stored rows or by an earlier file of the import, a name of its own.

    Args:
        is_compared: the rows will be compared with these tables, which shows whether a file was imported before.
    """
    reports = defaultdict[str, dict[_Series, FileReport]](dict)
    for series in staged:
        for report in series.files:
            reports[report.path][_series_key(series)] = report
    try:
        # A capture is undone for all markets at once, so its name must be free in all of them.
        stored = _stored_files(tables, str(request.ticker or "*"))
        taken = {_plain_name(one.name) for one in stored}
    except RelayError:
        # The import may be meant to repair the tables, and a name of its own is safe whatever they hold.
        stored = []
        taken = {file_name(Path(path)) for path in reports}
    names = {one.name for one in stored}
    uses = Counter(file_name(Path(path)) for path in reports)
    for path, own in reports.items():
        plain = file_name(Path(path))
        if plain in taken:
            name = _name_with_digest(Path(path))
            for report in own.values():
                report.own_name = name
                report.is_name_new = name not in names
            if is_compared and name not in names and uses[plain] == 1:
                _expect_namesake_rows(own, [one for one in stored if one.name == plain])
        taken.add(plain)


def _expect_namesake_rows(reports: Mapping[_Series, FileReport], first: Sequence[_StoredFile]) -> None:
    """Note how many stored rows a file must have to be the first of its name again, if their time allows that."""
    times = {key: _time_of(report) for key, report in reports.items()}
    if first and all(one.is_inside(times) for one in first):
        for key, report in reports.items():
            report.namesake_rows = sum(one.rows for one in first if (one.ticker, one.kind) == key)


def choose_undone_file(file: Path, tables: TableSettings, ticker: str, kind: str) -> UndoneFile:
    """Return which of the imports of a file's name is that of this file. An empty ticker or kind means all.

    Raises:
        SettingsError: the file does not show which one it is.
    """
    plain = file_name(file.resolve() if file.is_dir() else file)
    stored = [one for one in _stored_files(tables, ticker or "*", kind) if plain in (one.name, _plain_name(one.name))]
    names = {one.name for one in stored}
    if not names or file.is_dir():
        return UndoneFile(plain)
    # The records of earlier undos keep a repeated command from going on to the next file of the name.
    undone = {name for name in _undone_names(tables, ticker) if _plain_name(name) == plain}
    known = names | (undone - {plain})
    # A file may have been corrected for its time zone since its import, unless this could be a repeated command.
    shift_ns = 0 if undone else _ZONE_OFFSET_MAX_NS
    if known == {plain} and file.is_file() and _is_of_another_time(file, stored, shift_ns):
        raise SettingsError(
            f"expected the file that was imported under the name {plain}, but the rows of {file} are of another time; "
            f"nothing was deleted. To delete the imported rows all the same, run:\n{_listed(stored)}"
        )
    if len(known) == 1 and (plain in known or not file.is_file()):
        return UndoneFile(known.pop())
    name = _recognized_name(file, stored, known) if file.is_file() else None
    if name is None:
        raise SettingsError(
            f"expected a file that shows which import of the name {plain} it is, but {file} is absent, has changed or "
            f"needs options to be read; nothing was deleted. Choose the rows by their source:\n{_listed(stored)}"
        )
    if name not in names:
        raise SettingsError(
            f"the import of {file} is already undone; nothing was deleted. These rows are from another import of that "
            f"name:\n{_listed(stored)}"
        )
    others = [one for one in stored if one.name != name]
    return UndoneFile(name, f"The rows of other imports of this name stay:\n{_listed(others)}" if others else "")


def _is_of_another_time(file: Path, stored: Sequence[_StoredFile], shift_ns: int) -> bool:
    """Return whether the file cannot have held the stored rows of its name, even if its times were shifted."""
    ticker = stored[0].ticker
    times = _times_in_file(file, ticker)
    if not times:
        times = _times_in_file(file, ticker, timezone="UTC")
        shift_ns = _ZONE_OFFSET_MAX_NS
    reach_ns = shift_ns + _ROUNDING_NS
    return bool(times) and not any(
        own.start_ns - reach_ns <= one.span.start_ns and one.span.end_ns <= own.end_ns + reach_ns
        for own in times.values()
        for one in stored
    )


def _recognized_name(file: Path, stored: Sequence[_StoredFile], known: Collection[str]) -> str | None:
    """Return the name of a file's rows, or None if it is uncertain.

    The first file of a name has no digest. It is recognized as the only one whose rows lie in the file's time.
    """
    name = _name_with_digest(file)
    if name in known:
        return name
    plain = file_name(file)
    first = [one for one in stored if one.name == plain]
    if not first:
        return None
    times = _times_in_file(file, first[0].ticker)
    inside = [one for one in stored if one.is_inside(times)]
    return plain if inside == first else None


def _times_in_file(file: Path, ticker: str, *, timezone: str = "") -> dict[_Series, Range]:
    """Return the time of a file's rows by ticker and kind; nothing if it cannot be read without other options."""
    market = None if is_capture(file) else parse_ticker(ticker)
    request = ImportRequest([file], market, options=ReadOptions(timezone=timezone), skip_bad_rows=True)
    with closing(ImportStager(None)) as intake:
        try:
            intake.read(request)
        except RelayError:
            return {}
        return {_series_key(series): _time_of(series.files[0]) for series in intake.series}


def _series_key(series: StagedSeries) -> _Series:
    return series.ticker, _STORED_KINDS.get(series.kind, series.kind)


def _time_of(report: FileReport) -> Range:
    last_row_ns = (report.period_seconds or 0) * SECOND_NS or 1
    return Range(report.first_ns, report.last_ns + last_row_ns)


def _stored_files(tables: TableSettings, pattern: str, kind: str = "") -> list[_StoredFile]:
    with closing(open_tables(tables)) as lake:
        inventory = lake.inventory(pattern, kind=kind)
    found = []
    for series in inventory:
        for source in series.sources:
            if (name := file_of(source.name)) and source.ranges:
                span = Range(min(one.start_ns for one in source.ranges), max(one.end_ns for one in source.ranges))
                found.append(_StoredFile(name, series.ticker, series.kind, source.rows, span))
    return found


def _undone_names(tables: TableSettings, ticker: str) -> set[str]:
    with closing(TableDeleter(tables)) as deleter:
        return {one.imported_from for one in deleter.records().values() if ticker in ("", one.ticker)}


def _name_with_digest(path: Path) -> str:
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise SettingsError(f"cannot read {path}: {error.strerror}; check its rights") from error
    return f"{file_name(path)}@{digest[:_DIGEST_LENGTH]}"


def _plain_name(name: str) -> str:
    return _DIGEST.sub("", name)


def _listed(stored: Sequence[_StoredFile]) -> str:
    lines = [one.line() for one in stored[:_LISTED_MAX]]
    if len(stored) > _LISTED_MAX:
        lines.append(f"  and {len(stored) - _LISTED_MAX:,} more, which `relay data list` shows")
    return "\n".join(lines)
