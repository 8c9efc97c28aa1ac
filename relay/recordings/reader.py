"""One file of bars or trades as checked Arrow batches."""

from __future__ import annotations

import csv
import zipfile
import zlib
from collections import Counter, deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError, SettingsError
from relay.protocol.market_names import is_name_of
from relay.protocol.periods import NANOSECONDS, parse_period
from relay.protocol.tickers import Ticker
from relay.recordings.columns import ColumnPlan, candidate_plans
from relay.recordings.containers import open_raw_table
from relay.recordings.layouts import REQUIRED, SIDES
from relay.recordings.numbers import cleaned, decimal_mark, refuse_first, to_flags, to_integers, to_numbers
from relay.recordings.options import ReadOptions
from relay.recordings.rows import ROW_COLUMNS, any_of, check_rows, distances, made_up_ids, unique_bars, unique_trades
from relay.recordings.source import BadCellError
from relay.recordings.times import TimeParser, check_zone, find_clock_digits, find_date_order

__all__ = ["DUPLICATES", "PARTIAL_BARS", "RecordedFile"]

PARTIAL_BARS = "bars with an empty price or volume"
DUPLICATES = "duplicate rows"
_SAMPLE_ROWS = 500
_THREADS = 2
_MARKS = {"": "", "point": ".", ".": ".", "comma": ",", ",": ","}
_DAMAGE = (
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
_Converted = tuple[pa.Table, Counter[str]]


class RecordedFile:
    """Detects the layout when it is opened; every method raises ``SettingsError`` with file, row and remedy.

    Attributes:
        plan: which column has which role.
        notes: assumptions that the user should see.
        skipped: rows that were left out, by reason; complete once the file has been read.
    """

    def __init__(self, path: Path, ticker: Ticker, options: ReadOptions | None = None) -> None:
        self.path, self._ticker, self._options = path, ticker, options or ReadOptions()
        self.notes: dict[str, None] = {}
        self.skipped: Counter[str] = Counter()
        self._distances: Counter[int] = Counter()
        self._periods: set[int] = set()
        self._markets: dict[str, bool] = {}
        with self._errors():
            self._open()

    @property
    def columns(self) -> dict[str, str]:
        """The file's column of each role."""
        return {role: self._name(at) for role, at in self.plan.positions.items()}

    @property
    def period_seconds(self) -> int | None:
        """The bars' period once the file has been read: as stated, else their most common distance, else None."""
        stated = self._periods | ({parse_period(self._options.period)} if self._options.period else set())
        if len(stated) > 1:
            raise SettingsError(f"{self.path}: expected bars of one period, found {sorted(stated)} seconds")
        if stated or not self._distances:
            return next(iter(stated), None)
        usual, shortest = min(self._distances, key=lambda ns: (-self._distances[ns], ns)), min(self._distances)
        # In a quiet market most bars have no direct neighbor.
        return max(1, (usual if any(ns % shortest for ns in self._distances) else shortest) // NANOSECONDS)

    def batches(self) -> Iterator[pa.Table]:
        """Yield the rows in the file's order, in :data:`~relay.recordings.rows.ROW_COLUMNS`; memory stays bounded."""
        count, last = 0, pa.array([], pa.int64())
        with self._errors():
            for rows, skipped in self._converted():
                self.skipped += skipped
                if len(rows):
                    count += len(rows)
                    if self.plan.kind == "bars":
                        times = pa.concat_arrays([last, *rows["time"].chunks])
                        self._distances += distances(times)
                        last = times[-1:]
                    yield rows
            self._check_markets(self._markets)
            if not count:
                raise SettingsError("expected a file of trades or candles, found no rows with values")

    def read(self) -> pa.Table:
        """Return all rows, bars by time and trades by id, without duplicates."""
        rows = pa.concat_tables(self.batches())
        with self._errors():
            if self.plan.kind == "bars":
                unique = unique_bars(rows)
            else:
                unique = unique_trades(rows if "id" in self.plan.positions else made_up_ids(rows))
        self.skipped += Counter({DUPLICATES: len(rows) - len(unique)})
        return unique

    def _open(self) -> None:
        options = self._options
        if not self.path.is_file():
            raise SettingsError("expected a file of trades or candles, found no such file")
        if options.decimal not in _MARKS or options.date_order not in ("", "dmy", "mdy"):
            raise SettingsError("expected --decimal point or comma, and --date-order dmy or mdy")
        self._zone = check_zone(options.timezone)
        self.source = open_raw_table(self.path)
        head = next(self.source.batches(range(self.source.width)), None)
        if head is None:
            raise SettingsError("expected a file of trades or candles, found no rows")
        sample = [_texts(cells[:_SAMPLE_ROWS], self._name(at)) for at, cells in enumerate(head)]
        plans = candidate_plans(self.source.header, sample, self._ticker, options, self._note)
        if self.source.header is None and not options.layout and [plan.layout for plan in plans] != ["given"]:
            plans = [self._only_fitting(plans, head, sample)]
        times = self._try(plans[0], head, sample)["time"]
        self._is_descending = len(times) > 1 and times[0].as_py() > times[-1].as_py()
        if "symbol" in self.source.facts:
            self._check_markets({self.source.facts["symbol"]: self._is_wanted(self.source.facts["symbol"])})

    def _only_fitting(self, plans: list[ColumnPlan], head: list[pa.Array], sample: list[list[str]]) -> ColumnPlan:
        fitting, errors, notes = [], [], dict(self.notes)
        for plan in plans:
            try:
                fitting.append((plan, self._try(plan, head, sample)))
            except SettingsError as error:
                errors.append(f"; as {plan.layout}: {error}")
        self.notes = notes
        if fitting and all(rows == fitting[0][1] for _, rows in fitting):
            return fitting[0][0]
        found = " and ".join(plan.layout for plan, _ in fitting) or "no layout"
        raise SettingsError(
            f"expected a header or one known layout, found {self.source.width} columns of numbers that fit {found} "
            f"(pass --layout or --columns){'' if fitting else ''.join(errors)}"
        )

    def _try(self, plan: ColumnPlan, head: list[pa.Array], sample: list[list[str]]) -> pa.Table:
        """Adopt a plan and convert the first rows by it."""
        positions, options = dict(plan.positions), self._options
        if "id" in positions and not any(
            cell.lstrip("-").replace(",", "").replace(".", "").isdecimal() for cell in sample[positions["id"]]
        ):
            self._note(f"column {self._name(positions.pop('id'))!r} holds no numbers, so it is not used as trade id")
        self.plan, self._is_descending = ColumnPlan(plan.layout, plan.kind, positions), False
        numbers = (head[positions[role]] for role in REQUIRED[plan.kind][1:])
        cells = (
            cell
            for column in numbers
            if _is_text(column)
            for part in range(0, len(column), _SAMPLE_ROWS)
            for cell in _texts(column[part : part + _SAMPLE_ROWS])
            if cell[-1].isdigit() or cell[0].isdigit()
        )
        self._mark = _MARKS[options.decimal] or decimal_mark(
            cells, may_group_by_point=any(name in self.source.container for name in ("semicolon", "tab"))
        )
        name = self._name(positions.get("clock", positions["time"])).lower()
        zone = self._zone or ("UTC" if ("utc" in name or "gmt" in name) and not any(map(str.isdigit, name)) else "")

        @cache
        def date_order() -> str:
            return options.date_order or find_date_order(one[0] for one in self.source.batches([positions["time"]]))

        clock_digits = cache(lambda: find_clock_digits(one[0] for one in self.source.batches([positions["clock"]])))
        self._times = TimeParser(zone, date_order, clock_digits, self._note)
        return self._convert({role: head[at][:_SAMPLE_ROWS] for role, at in positions.items()}, 0)[0]

    def _converted(self) -> Iterator[_Converted]:
        """Convert batches on threads while the next one is parsed; Arrow releases the GIL."""
        positions, rows_before = sorted(set(self.plan.positions.values())), 0
        pending: deque[Future[_Converted]] = deque()
        with ThreadPoolExecutor(_THREADS) as pool:
            for batch in self.source.batches(positions):
                cells = {role: batch[positions.index(at)] for role, at in self.plan.positions.items()}
                pending.append(pool.submit(self._convert, cells, rows_before))
                rows_before += len(batch[0])
                if len(pending) > _THREADS:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()

    def _convert(self, cells: dict[str, pa.Array], rows_before: int) -> _Converted:
        skipped: Counter[str] = Counter()
        cells = {
            role: one.dictionary_decode() if pa.types.is_dictionary(one.type) else one for role, one in cells.items()
        }
        cells["order"] = pa.array(np.arange(rows_before + 1, rows_before + 1 + len(cells["time"])))
        kind, first = self.plan.kind, REQUIRED[self.plan.kind][1]
        if self.source.header and _is_text(cells[first]):
            cells = _without(cells, pc.equal(cells[first], self.columns[first]), skipped, "repeated headers")
        if "symbol" in cells:
            cells = _without(cells, self._is_other_market(cells["symbol"]), skipped, "rows of other markets")
        rows, role = {"order": cells["order"]}, ""
        try:
            for role in sorted(cells.keys() - {"order", "symbol", "clock"}, key=lambda r: (r != "time", r)):
                rows["taker_buy" if role in SIDES else role] = self._column(role, cells)
            if kind == "bars":
                rows = _without(rows, _is_partial_bar(rows), skipped, PARTIAL_BARS)
            is_empty = any_of(rows[name].is_null() for name in REQUIRED[kind][1:])
            rows = _without(rows, is_empty, skipped, "rows without values")
            for role in rows.keys() & {"time", "id"}:
                refuse_first(rows[role].is_null(), rows[role], "a value")
            role = ""
            check_rows(kind, rows)
        except BadCellError as error:
            column = f", column {self.columns[role]!r}" if role else ""
            raise SettingsError(f"row {rows['order'][error.index]}{column}: {error}") from error
        return self._table(rows), skipped

    def _column(self, role: str, cells: dict[str, pa.Array]) -> pa.Array:
        if role == "time":
            return self._times.parse(cells[role], cells.get("clock"))
        if role in SIDES:
            return to_flags(cells[role], *SIDES[role], f"; with --columns, give it a role out of {', '.join(SIDES)}")
        if role in ("is_final", "incomplete", "is_provisional"):
            return to_flags(cells[role], *SIDES["taker_buy"])
        if role in ("id", "trades", "period_seconds", "price_decimals", "amount_decimals"):
            return to_integers(cells[role], self._mark)
        text = cells[role]
        if (decimals := cells.get(f"{role}_decimals")) is not None:
            text = pc.binary_join_element_wise(cleaned(text), cleaned(decimals), "e-")
        numbers, rounded = to_numbers(text, self._mark)
        if rounded:
            self._note(f"binary floats in column {self.columns[role]!r} are rounded to 18 decimals")
        return numbers

    def _table(self, rows: dict[str, pa.Array]) -> pa.Table:
        columns, count = ROW_COLUMNS[self.plan.kind], len(rows["time"])
        if self._is_descending:
            rows["order"] = pc.negate(rows["order"])
        if self.plan.kind == "bars":
            if "period_seconds" in rows:
                self._periods.update(rows["period_seconds"].drop_null().unique().to_pylist())
            closed_ns = min(int(self.source.facts.get("closed_until", 2**32)), 2**32) * NANOSECONDS
            flags = [rows[name] for name in ("incomplete", "is_provisional") if name in rows]
            flags += [pc.invert(rows["is_final"])] if "is_final" in rows else []
            rows["is_unfinished"] = any_of([pc.greater(rows["time"], closed_ns), *flags])
            _check_volume_unit(rows, is_stated="volume" in self._options.columns)
        _check_not_contracts(rows, self.plan, self._options.columns)
        return pa.table([rows[f.name] if f.name in rows else pa.nulls(count, f.type) for f in columns], schema=columns)

    def _is_wanted(self, market: str) -> bool:
        symbol = self._options.symbol
        return market.casefold() == symbol.casefold() if symbol else is_name_of(market, self._ticker)

    def _is_other_market(self, cells: pa.Array) -> pa.Array:
        encoded = cells.cast(pa.string()).dictionary_encode()
        names = cleaned(encoded.dictionary).to_pylist()
        wanted = {name: self._is_wanted(name) for name in names if name is not None}
        self._markets.update(
            {name: is_wanted for name, is_wanted in wanted.items() if is_wanted or len(self._markets) < 10}
        )
        return pa.array([not wanted.get(name, True) for name in names], pa.bool_()).take(encoded.indices)

    def _check_markets(self, markets: dict[str, bool]) -> None:
        matches = {name.casefold() for name, is_wanted in markets.items() if is_wanted}
        if markets and len(matches) != 1:
            raise SettingsError(
                f"expected one symbol that means {self._options.symbol or self._ticker}, found "
                f"{[name[:40] for name in markets][:10]}; correct --ticker, or choose one with --symbol"
            )

    def _name(self, position: int) -> str:
        return self.source.header[position] if self.source.header else f"column {position + 1}"

    def _note(self, text: str) -> None:
        self.notes[text] = None

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (SettingsError, PeerError) as error:
            raise SettingsError(f"{self.path}: {error}") from error
        except _DAMAGE as error:
            raise SettingsError(
                f"{self.path}: expected a readable file of trades or candles: {error!s:.300}"
            ) from error


def _is_text(cells: pa.Array) -> bool:
    return cells.type in (pa.string(), pa.large_string())


def _texts(cells: pa.Array, header: str = "") -> list[str]:
    try:
        return [cell for cell in cleaned(cells).drop_null().to_pylist() if cell != header]
    except (pa.ArrowNotImplementedError, pa.ArrowInvalid):
        return []


def _is_partial_bar(rows: dict[str, pa.Array]) -> pa.Array:
    """A bar that shows trading but lacks a value. A row without prices and volume is a period without trades."""
    has_price = any_of(rows[name].is_valid() for name in ("open", "high", "low", "close"))
    was_traded = pc.coalesce(pc.greater(rows["volume"].cast(pa.float64()), 0), has_price)
    return pc.and_(was_traded, any_of(rows[name].is_null() for name in REQUIRED["bars"][1:]))


def _without(rows: dict[str, pa.Array], mask: pa.Array, skipped: Counter[str], reason: str) -> dict[str, pa.Array]:
    count = pc.sum(mask).as_py()
    if not count:
        return rows
    skipped[reason] += count
    keep = pc.invert(mask.fill_null(False))
    return {name: column.filter(keep) for name, column in rows.items()}


def _check_not_contracts(rows: dict[str, pa.Array], plan: ColumnPlan, stated: str) -> None:
    """Coin-margined futures count contracts, and have the base asset in the quote's place."""
    role, *prices = ("volume", "low", "high") if plan.kind == "bars" else ("amount", "price", "price")
    if role in stated or f"quote_{role}" not in rows:
        return
    base, quote, low, high = (
        rows[name][:_SAMPLE_ROWS].cast(pa.float64()).to_numpy(zero_copy_only=False)
        for name in (role, f"quote_{role}", *prices)
    )
    low, high = low * 0.999, high * 1.001
    is_other_unit = (quote < base * low) | (quote > base * high)
    for dollars in (1, 10, 100):
        fits = is_other_unit & (quote * low < base * dollars) & (base * dollars < quote * high)
        if 2 * fits.sum() > (base > 0).sum():
            moves = (
                f"{r.replace('quote_', '')}={at + 1},{r}=none" for r, at in plan.positions.items() if "quote_" in r
            )
            raise SettingsError(
                f"expected the {role} in the base asset, found contracts worth {dollars} of the quote asset; "
                f"pass --columns {','.join(moves)}"
            )


def _check_volume_unit(rows: dict[str, pa.Array], *, is_stated: bool) -> None:
    """Some published files swap the names of base and quote volume, which the prices reveal."""
    if is_stated or "quote_volume" not in rows:
        return
    base, quote, low, high = (rows[name].cast(pa.float64()) for name in ("volume", "quote_volume", "low", "high"))

    def is_price(ratio: pa.Array) -> pa.Array:
        return pc.and_(pc.greater(ratio, pc.multiply(low, 0.9)), pc.less(ratio, pc.multiply(high, 1.1)))

    is_swapped = pc.and_not(is_price(pc.divide(base, quote)), is_price(pc.divide(quote, base)))
    if 20 * (pc.sum(is_swapped).as_py() or 0) > len(base):
        raise SettingsError(
            "expected quote volume to be volume times price, found the two swapped; "
            "pass --columns volume=NAME,quote_volume=NAME"
        )
