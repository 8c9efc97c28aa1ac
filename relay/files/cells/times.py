"""Cells to nanoseconds since the epoch. Zone and day order are never guessed."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterable
from datetime import date
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.cells.clock_changes import ClockChanges, earliest_and_latest_utc
from relay.files.cells.day_numbers import dates_of_day_numbers, day_fractions_to_times
from relay.files.cells.numbers import clean_text_cells, refuse
from relay.files.source import BadCellError
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN

__all__ = ["TimeParser", "check_zone", "find_clock_digits", "find_date_order"]

_UNITS = (10**9, 10**6, 10**3, 1)
"""Between 1985 and 2100, the size of a number shows whether it counts seconds, milli-, micro- or nanoseconds."""
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_EPOCH_DAY = date(1970, 1, 1).toordinal()
_DATE_TIME = re.compile(
    r"(?:(?P<compact>\d{8})|(?P<a>\d{1,4}|[a-z]{3,9})(?P<mark>[-/. ])"
    r"(?P<b>\d\d?|[a-z]{3,9})(?:[-/. ]|, )(?P<c>\d{1,4}))"
    r"(?:(?:[t _]|, |(?<=\d{8})) ?(?P<hour>\d\d?)(?::?(?P<minute>\d\d)"
    r"(?::?(?P<second>\d\d)(?:[.,]?(?P<part>\d{1,9}))?)?)?"
    r"(?:[ -]?(?P<half>[ap])m)?)? ?(?P<utc>z|utc|gmt)?(?:(?P<sign>[-+])(?P<east>\d\d?):?(?P<east_minute>\d\d)?)?",
    re.ASCII,
)
_DATE_AND_HOUR = re.compile(r"(19|20)\d\d[01]\d[0-3]\d[0-2]\d")
_EXPECTED = "a time between 1985 and 2100"


def check_zone(zone: str) -> str:
    """Validate the value of ``--timezone``, and return it in Arrow's spelling."""
    zone = "UTC" if zone.upper() in ("UTC", "GMT", "Z") else re.sub(r"^(?:UTC|GMT)(?=[-+])", "", zone)
    try:
        pc.assume_timezone(pa.array([0], pa.timestamp("s")), zone or "UTC")
    except pa.ArrowInvalid as error:
        raise SettingsError(f"expected --timezone such as UTC, Europe/Berlin or +02:00, got {zone!r}") from error
    return zone


def find_date_order(columns: Iterable[pa.Array]) -> str:
    """Return ``dmy`` or ``mdy`` as soon as a day above 12 proves it; empty if none does."""
    for cells in columns:
        parts = pc.extract_regex(clean_text_cells(cells), r"^(?P<dmy>\d\d?)[-/. ](?P<mdy>\d\d?)[-/. ]").drop_null()
        for order in ("dmy", "mdy"):
            if (pc.max(parts.field(order).cast(pa.int8())).as_py() or 0) > 12:
                return order
    return ""


def find_clock_digits(columns: Iterable[pa.Array]) -> int:
    """Return 6 for HHMMSS, 4 for HHMM or 2 for HH. Rows just after midnight do not show which it is."""
    longest = 0
    for cells in columns:
        longest = max(longest, pc.max(pc.binary_length(clean_text_cells(cells))).as_py() or 0)
        if longest > 4:
            return 6
    return 4 if longest > 2 else 2


class TimeParser:
    """Parses the time column of one file.

    Args:
        zone: the time zone of times that have none; empty if it is not known.
        date_order: called when the order of day and month matters; returns ``dmy``, ``mdy`` or empty.
        clock_digits: called when the time of day is a number; see :func:`find_clock_digits`.
        note: receives each assumption that is made.
        get_clock_changes: called when a local time occurs twice; returns the rows at which the clock goes back.
        has_day_numbers: a number such as 45306.5 may be a spreadsheet's date.
    """

    def __init__(
        self,
        zone: str,
        date_order: Callable[[], str],
        clock_digits: Callable[[], int],
        note: Callable[[str], None],
        *,
        get_clock_changes: Callable[[], ClockChanges] = ClockChanges,
        has_day_numbers: bool = False,
    ) -> None:
        self._get_clock_changes = get_clock_changes
        self._has_day_numbers = has_day_numbers
        self._zone = zone
        self._date_order = date_order
        self._clock_digits = clock_digits
        self._note = note

    def parse(self, cells: pa.Array, rows: pa.Array, clock: pa.Array | None = None) -> pa.Array:
        """Return nanoseconds. ``rows`` are the row numbers; ``clock`` is the time of day, if it has its own column."""
        if self._has_day_numbers and (dates := dates_of_day_numbers(cells)) is not None:
            self._note("times are read as a spreadsheet's day numbers, which count from 1900")
            cells = dates
        if clock is not None:
            days = pc.replace_substring_regex(clean_text_cells(cells), r"[ T]00:00:00(\.0+)?$", "")
            cells = pc.binary_join_element_wise(
                days, self._zero_pad_time_of_day(day_fractions_to_times(clean_text_cells(clock))), " "
            )
        times = self._parse_column(cells, rows)
        if times is None:
            cells = clean_text_cells(cells)
            times = self._parse_column(cells, rows)
        if times is None:
            times = self._parse_cells(cells, rows)
        refuse(pc.or_(pc.less(times, TIME_NS_MIN), pc.greater(times, TIME_NS_MAX)), cells, _EXPECTED)
        return times

    def _zero_pad_time_of_day(self, clock: pa.Array) -> pa.Array:
        """Restore the leading zeros that a time of day loses as a number."""
        if not pc.all(pc.ascii_is_decimal(clock)).as_py():
            return clock
        digits = self._clock_digits()
        if (pc.min(pc.binary_length(clock)).as_py()) < digits or digits == 2:
            self._note(f"the time of day is read as {'HHMMSS'[:digits]}")
        return pc.ascii_lpad(clock, digits, "0")

    def _parse_column(self, cells: pa.Array, rows: pa.Array) -> pa.Array | None:
        """Parse the common formats by column, without a Python object for each row; return None for others."""
        if pa.types.is_timestamp(cells.type):
            times = cells.cast(pa.timestamp("ns", cells.type.tz)).cast(pa.int64())
            return times if cells.type.tz else self._local_to_utc(times, cells, rows)
        if pa.types.is_date(cells.type):
            return None
        for kind in (pa.int64(), pa.timestamp("ns", "UTC"), pa.timestamp("ns")):
            with contextlib.suppress(pa.ArrowInvalid, pa.ArrowNotImplementedError):
                # A cast that fails is slow, so the first cell is tried alone.
                cells.slice(0, 1).cast(kind)
                values = cells.cast(kind)
                if kind == pa.int64():
                    return _epoch_numbers_to_ns(values)
                return values.cast(pa.int64()) if kind.tz else self._local_to_utc(values.cast(pa.int64()), cells, rows)
        return None

    def _parse_cells(self, cells: pa.Array, rows: pa.Array) -> pa.Array:
        exact: list[int | None] = [None] * len(cells)
        local = exact.copy()
        bad = []
        for index, cell in enumerate(cells.to_pylist()):
            if cell is not None:
                try:
                    time_ns, has_zone = self._parse_text(cell[:80].lower())
                except ValueError, ArithmeticError:
                    bad.append(index)
                else:
                    (exact if has_zone else local)[index] = max(0, min(time_ns, 2 * TIME_NS_MAX))
        if bad:
            raise BadCellError(bad, lambda index: _unreadable_message(cells[index].as_py()))
        return pc.coalesce(pa.array(exact, pa.int64()), self._local_to_utc(pa.array(local, pa.int64()), cells, rows))

    def _parse_text(self, text: str) -> tuple[int, bool]:
        if re.fullmatch(r"\d{1,3}([,. '\u00a0\u202f]\d{3}){3,}", text):
            text = re.sub(r"\D", "", text)
        if re.fullmatch(r"\d+([.,]\d*)?|\d[.,]\d{9,}e\+?\d\d?", text):
            number = Decimal(text.replace(",", "."))
            for unit in _UNITS:
                if (
                    TIME_NS_MIN
                    <= number * unit
                    <= (_latest_plausible_ns(unit) if _DATE_AND_HOUR.fullmatch(text) else TIME_NS_MAX)
                ):
                    return int(number * unit), True
        found = _DATE_TIME.fullmatch(text)
        if found is None:
            raise ValueError(text)
        hour, minute, second = (int(found[name] or 0) for name in ("hour", "minute", "second"))
        if hour > (12 if found["half"] else 23) or minute > 59 or second > 59:
            raise ValueError(text)
        if found["half"]:
            hour = hour % 12 + 12 * (found["half"] == "p")
        east = (int(found["east"] or 0) * 60 + int(found["east_minute"] or 0)) * (-1 if found["sign"] == "-" else 1)
        seconds = (
            (self._date_from_match(found).toordinal() - _EPOCH_DAY) * 86_400 + (hour * 60 + minute - east) * 60 + second
        )
        return seconds * SECOND_NS + int((found["part"] or "").ljust(9, "0")), bool(found["utc"] or found["sign"])

    def _date_from_match(self, found: re.Match[str]) -> date:
        if found["compact"]:
            return date.fromisoformat(found["compact"])
        a = found["a"]
        b = found["b"]
        c = found["c"]
        if a.isdigit() and len(a) == 4:
            year = a
            month = b
            day = c
        else:
            order = "mdy" if a.isalpha() else "dmy" if b.isalpha() or int(a) == int(b) else self._date_order()
            if not order and found["mark"] != ".":
                raise SettingsError(
                    f"expected dates that show the order of day and month, found {found[0]!r}; "
                    "pass --date-order dmy or --date-order mdy"
                )
            if not order:
                self._note("dates with points are read as day.month.year; --date-order changes that")
            year, month, day = (c, a, b) if order == "mdy" else (c, b, a)
        if len(year) < 4:
            self._note("the last number of a date is read as its two-digit year")
        century = 0 if len(year) == 4 else 1900 if int(year) >= 85 else 2000
        return date(century + int(year), int(month) if month.isdigit() else _MONTHS.index(month[:3]) + 1, int(day))

    def _local_to_utc(self, local: pa.Array, cells: pa.Array, rows: pa.Array) -> pa.Array:
        if local.null_count == len(local) or self._zone == "UTC":
            return local
        if not self._zone:
            has_clock = pc.not_equal(pc.multiply(pc.divide(local, DAY_NS), DAY_NS), local)
            if not pa.types.is_timestamp(cells.type):
                has_clock = pc.or_(has_clock, pc.match_substring(cells.cast(pa.string()), ":"))
            refuse(
                has_clock,
                cells,
                "a time with a zone",
                " with no zone; pass --timezone, such as --timezone UTC",
                needs_option=True,
            )
            self._note("dates without a time are read as days in UTC; --timezone changes that")
            return local
        early, late = earliest_and_latest_utc(local, self._zone)
        if early.equals(late):
            return early
        is_skipped = pc.equal(pc.subtract(late, early), 1)
        refuse(is_skipped, cells, f"a time of {self._zone}", ", which daylight saving time skips; check --timezone")
        is_late, is_known = self._get_clock_changes().second_occurrences(local.fill_null(0).to_numpy(), rows.to_numpy())
        advice = ", which daylight saving time repeats, and the order of the rows does not show which one it is"
        refuse(pc.and_(pc.not_equal(early, late), np.invert(is_known)), cells, "a time that occurs once", advice)
        self._note("the hour that daylight saving time repeats is told apart by the order of the rows")
        return pc.if_else(is_late, late, early)


def _unreadable_message(cell: str) -> str:
    advice = "; a spreadsheet may have rounded it, so import the original or the .xlsx" if "e+" in cell.lower() else ""
    return f"expected {_EXPECTED}, found {cell[:80]!r}{advice}"


def _latest_plausible_ns(unit: int) -> int:
    """Return the latest plausible time. The bound for seconds is tight, so that 2024010109 is not read as seconds."""
    return time.time_ns() + 365 * DAY_NS if unit == SECOND_NS else TIME_NS_MAX


def _epoch_numbers_to_ns(values: pa.Array) -> pa.Array | None:
    bounds = pc.min_max(values).as_py()
    for unit in _UNITS:
        if bounds["min"] is None or TIME_NS_MIN <= bounds["min"] * unit <= bounds["max"] * unit <= _latest_plausible_ns(
            unit
        ):
            return pc.multiply(values, unit)
    return None
