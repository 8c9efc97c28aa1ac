"""One file of any data kind as checked Arrow batches."""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError, SettingsError
from relay.files.bad_rows import BAD_ROWS, BadRows, BadRowsError
from relay.files.cells.clock_changes import ClockChanges, find_clock_changes
from relay.files.cells.numbers import clean_text_cells, decimal_mark
from relay.files.cells.sides import POSITIVE, side_words
from relay.files.cells.times import TimeParser, check_zone, find_clock_digits, find_date_order
from relay.files.columns import ColumnPlan, listed, roles_by_name
from relay.files.contracts import (
    adjust_to_feed,
    are_ids_counted,
    are_ids_row_numbers,
    check_market,
    check_nautilus_market,
    has_non_sequential_ids,
    resembles_ticker,
    strip_contract_suffix,
)
from relay.files.conversion import FAULT, OTHER_VOLUME, PARTIAL_BARS, PARTIAL_TRADES, Batch, Converter, is_text
from relay.files.detection import ambiguous_kind_error, detect_column_plans
from relay.files.formats.containers import open_raw_table
from relay.files.layouts import REQUIRED, SIDES
from relay.files.options import ReadOptions
from relay.files.qualifiers import qualifier_warnings
from relay.files.records import RecordConverter
from relay.files.rows import (
    ROW_COLUMNS,
    bar_starts,
    clash_error,
    count_time_intervals,
    union_of_masks,
    unique_bars,
    unique_trades,
    usual_period,
    with_synthetic_ids,
)
from relay.files.source import DAMAGE, NoRowsError, OtherMarketError
from relay.files.units import ListedContract, VolumeUnit, is_all_zero
from relay.model.exchanges import facts_of
from relay.model.kinds.form import CellType
from relay.model.kinds.registry import QUOTE
from relay.model.market_names import is_name_of_market
from relay.model.periods import SECOND_NS, parse_period
from relay.model.tickers import Ticker
from relay.model.venues import native_symbols

__all__ = ["DUPLICATES", "PARTIAL_BARS", "PARTIAL_TRADES", "MarketFile"]

DUPLICATES = "duplicate rows"
_SAMPLE_ROWS = 500
_THREADS = 2
_GATE_COLUMNS = {"time": 0, "id": 1, "price": 2, "amount": 3, "side": 4}
_NUMBER_CELLS = (CellType.NUMBER, CellType.SIGNED, CellType.DIGITS, CellType.RATE)
_DECIMAL_MARKS = {"": "", "point": ".", ".": ".", "comma": ",", ",": ","}


class MarketFile:
    """Detects the layout when it is opened; every method raises ``SettingsError`` with file, row and remedy.

    Args:
        contract: from the market list, for a contract whose size is its own.

    Attributes:
        plan: which column has which role.
        notes: assumptions that the user should see.
        warnings: messages about unread columns that may change the meaning of others.
        skipped: rows that were left out, by reason; complete once the file has been read.
        bad_rows: the invalid rows, which ``skip_bad_rows`` leaves out.
        ends_with_bad_row: a bad row follows the last valid row read so far.
        is_descending: the newest rows come first.
        has_counted_ids: the trades' ids rise by one, although the market's feed has local numbers.
    """

    def __init__(
        self,
        path: Path,
        ticker: Ticker,
        options: ReadOptions | None = None,
        *,
        skip_bad_rows: bool = False,
        contract: ListedContract | None = None,
    ) -> None:
        self._contract = contract
        self.bad_rows = BadRows()
        self._skips_bad_rows = skip_bad_rows
        self.path = path
        self._ticker = ticker
        self._options = options or ReadOptions()
        self.notes: dict[str, None] = {}
        self.skipped: Counter[str] = Counter()
        self._distances: Counter[int] = Counter()
        self._periods: set[int] = set()
        self._markets: dict[str, bool] = {}
        self._similar_symbol = ""
        self._other_volume: int | None = None
        self.ends_with_bad_row = False
        with self._errors_with_path():
            self._open()

    @property
    def columns(self) -> dict[str, str]:
        """The file's column of each role."""
        return {role: self._column_name(at) for role, at in self.plan.positions.items()}

    @property
    def unread_columns(self) -> list[str]:
        """The named columns that have no role."""
        used = set(self.plan.positions.values())
        return [name for at, name in enumerate(self.source.header or ()) if at not in used and name.strip("\0")]

    @property
    def period_seconds(self) -> int | None:
        """The bars' period once the file has been read: as stated, else their most common distance, else None.

        Exports of other candles, such as mark prices, may state several periods. Then the shortest is returned.
        """
        stated = self._periods | ({parse_period(self._options.period)} if self._options.period else set())
        if len(stated) > 1 and (self.plan.form is None or self._options.period):
            raise SettingsError(f"{self.path}: expected bars of one period, found {sorted(stated)} seconds")
        return min(stated, default=None) or usual_period(self._distances)

    def batches(self) -> Iterator[pa.Table]:
        """Yield the rows in the file's order; memory stays bounded.

        Bars and trades have :data:`~relay.files.rows.ROW_COLUMNS`. Other kinds have those of their
        :class:`~relay.files.records.RecordConverter`, and ``is_after_bad``.
        """
        count = 0
        last = pa.array([], pa.int64())
        with self._errors_with_path():
            for rows, batch in self._converted_batches():
                self.skipped += batch.skipped
                self.bad_rows.add(batch.bad.count, batch.bad.first, batch.bad.times_ns)
                if self._has_form:
                    rows = self._flag_after_bad_rows(rows, batch)  # noqa: PLW2901
                if len(rows):
                    count += len(rows)
                    if self.plan.kind == "bars":
                        times = pa.concat_arrays([last, *rows["time"].chunks])
                        self._distances += count_time_intervals(times)
                        last = times[-1:]
                    yield rows
            self._check_markets(self._markets)
            if self._unit is not None:
                self._unit.check_swapped(skips_bad_rows=self._skips_bad_rows)
            if self.bad_rows.count and not (count and self._skips_bad_rows):
                raise self.bad_rows.error(count)
            self.skipped += Counter({BAD_ROWS: self.bad_rows.count})
            if not count:
                skipped = "".join(f"; skipped {number:,} {reason}" for reason, number in self.skipped.items())
                raise SettingsError(f"expected a file of trades or candles, found no rows with values{skipped}")

    def read(self) -> pa.Table:
        """Return all rows, bars by time and trades by id, without duplicates."""
        if self.plan.form is not None:
            raise SettingsError(
                f"{self.path}: expected a file of trades or candles, found {self.plan.form.form.noun}; store it with "
                "relay import, or pass --kind"
            )
        rows = pa.concat_tables(self.batches())
        with self._errors_with_path():
            if self.plan.kind == "bars":
                unique, clashes = unique_bars(rows)
            else:
                unique, clashes = unique_trades(rows if "id" in self.plan.positions else with_synthetic_ids(rows))
            if len(clashes):
                raise clash_error(clashes, len(unique))
        self.skipped += Counter({DUPLICATES: len(rows) - len(unique)})
        return unique

    @property
    def _has_form(self) -> bool:
        return self.plan.kind not in ROW_COLUMNS

    def _flag_after_bad_rows(self, rows: pa.Table, batch: Batch) -> pa.Table:
        before = np.searchsorted(np.sort(batch.bad_numbers), np.abs(rows["order"].to_numpy()))
        is_after = np.diff(before, prepend=0) > 0
        if len(rows):
            is_after[0] |= self.ends_with_bad_row
            self.ends_with_bad_row = bool(before[-1] < len(batch.bad_numbers))
        elif batch.bad_numbers:
            self.ends_with_bad_row = True
        return rows.append_column("is_after_bad", pa.array(is_after))

    def _open(self) -> None:
        options = self._options
        if not self.path.is_file():
            raise SettingsError("expected a file of trades or candles, found no such file")
        if options.decimal not in _DECIMAL_MARKS or options.date_order not in ("", "dmy", "mdy"):
            raise SettingsError("expected --decimal point or comma, and --date-order dmy or mdy")
        if options.bar_time not in ("", "start", "end"):
            raise SettingsError(f"expected --bar-time start or end, got {options.bar_time!r}")
        if options.rate_unit not in ("", "fraction", "percent"):
            raise SettingsError(f"expected --rate-unit fraction or percent, got {options.rate_unit!r}")
        self._zone = check_zone(options.timezone)
        self.source = open_raw_table(self.path, options.sheet)
        options = self._options = self._with_file_metadata(options)
        head = next(self.source.batches(range(self.source.width)), None)
        if head is None:
            raise NoRowsError("expected a file of trades or candles, found no rows")
        sample = [_non_null_cell_texts(cells[:_SAMPLE_ROWS], self._column_name(at)) for at, cells in enumerate(head)]
        plans = detect_column_plans(self.path, self.source.header, sample, self._ticker, options, self._add_note)
        is_certain = len(plans) == 1 and (plans[0].layout == "given" or plans[0].kind not in ROW_COLUMNS)
        if self.source.header is None and not options.layout and not is_certain:
            plans = [self._choose_plan(plans, head, sample)]
        first = self._try_plan(plans[0], head, sample)
        times = first.columns["time"]
        if first.bad.count and not len(times) and len(head[0]) <= _SAMPLE_ROWS:
            raise first.bad.error(0)
        self.is_descending = len(times) > 1 and times[0].as_py() > times[-1].as_py()
        if self.plan.form is None and not self.plan.is_export:
            self._drop_zero_columns(first.columns)
        self._end_period = self._bar_end_offset_seconds(head) if self.plan.kind == "bars" else 0
        header = list(self.source.header or ())
        check_market(header, sample, self.plan, self._ticker, symbol=options.symbol, layout=options.layout)
        self.warnings = list(qualifier_warnings(self.plan, header, sample, options, ticker=self._ticker))
        self._unit = None
        if self.plan.form is None:
            is_yahoo = "symbol" in self.source.facts and "text" in self.source.container
            self._unit = VolumeUnit(
                self.plan,
                header,
                self._ticker,
                options.volume_unit,
                self._add_note,
                is_yahoo=is_yahoo,
                listed=self._contract,
            )
            self._unit.check_listed_size(first.columns)
            self._other_volume = self._unread_volume_position(sample)
            self._unit.reject_swapped(first)
            self._unit.apply(first.columns)
        elif not options.kind and not self.plan.is_export:
            self._check_density(times)
        if "symbol" in self.source.facts:
            self._check_markets({self.source.facts["symbol"]: self._is_selected_market(self.source.facts["symbol"])})

    def _unread_volume_position(self, sample: list[list[str]]) -> int | None:
        """Return the column of a file's second volume, if ``--columns`` has left it without a role."""
        role = "volume" if self.plan.kind == "bars" else "amount"
        if self.source.header is None or f"quote_{role}" in self.plan.positions:
            return None
        usual = roles_by_name(self.source.header, sample, self._ticker, {})
        volumes = (usual.get(role), usual.get(f"quote_{role}"))
        return next((at for at in volumes if at is not None and at not in self.plan.positions.values()), None)

    def _with_file_metadata(self, options: ReadOptions) -> ReadOptions:
        """Fill in the options that the user has left out from the file's metadata."""
        facts = self.source.facts
        if "instrument" in facts and not options.symbol:
            check_nautilus_market(facts["instrument"], self._ticker)
        if "instrument" in facts and options.symbol.casefold() == facts["instrument"].casefold():
            options = replace(options, symbol=facts["symbol"])
        if "bar_time" in facts and not options.bar_time:
            self._add_note(f"a bar's time is read as its {facts['bar_time']}; --bar-time changes that")
        names = facts.keys() & {"kind", "period", "bar_time"}
        return replace(options, **{name: getattr(options, name) or facts[name] for name in names})

    def _check_density(self, times: pa.Array) -> None:
        one = self.plan.form
        usual_seconds = usual_period(count_time_intervals(times))
        if one is not None and usual_seconds and usual_seconds * SECOND_NS < one.form.distance_ns:
            raise ambiguous_kind_error(
                one.form.noun, f"a row every {usual_seconds} s", one.form.if_denser, one.kind.name
            )

    def _choose_plan(self, plans: list[ColumnPlan], head: list[pa.Array], sample: list[list[str]]) -> ColumnPlan:
        fitting = []
        errors = []
        notes = dict(self.notes)
        for plan in plans:
            try:
                batch = self._try_plan(plan, head, sample)
                if 5 * batch.bad.count > len(batch.columns["time"]):
                    raise SettingsError(batch.bad.first[0][1])
                fitting.append((plan, batch))
            except SettingsError as error:
                errors.append(f"; as {plan.layout}: {error}")
        self.notes = notes
        fitting = [one for one in fitting if one[1].bad.count == min(batch.bad.count for _, batch in fitting)]
        fitting = [one for one in fitting if one[0].known_layout.exchange] or fitting
        if fitting and all(batch.columns == fitting[0][1].columns for _, batch in fitting):
            return fitting[0][0]
        found = " and ".join(plan.layout for plan, _ in fitting) or "no layout"
        raise SettingsError(
            f"expected a header or one known layout, found {self.source.width} columns of numbers that fit {found} "
            f"(pass --layout or --columns){'' if fitting else ''.join(errors)}"
        )

    def _try_plan(self, plan: ColumnPlan, head: list[pa.Array], sample: list[list[str]]) -> Batch:
        """Adopt a plan and convert the first rows by it."""
        positions = dict(plan.positions)
        options = self._options
        self.has_counted_ids = False
        if "id" in positions:
            self._check_ids(positions, sample[positions["id"]], is_stated="id" in plan.stated)
        self.plan = replace(plan, positions=positions)
        symbols = sample[positions["symbol"]] if "symbol" in positions else []
        if plan.form is not None or set(symbols) == {self._ticker.base}:
            self._accept_similar_symbol(symbols)
        numbers = (head[positions[role]] for role in self._number_roles() if role in positions)
        cells = (
            cell
            for column in numbers
            if is_text(column)
            for part in range(0, len(column), _SAMPLE_ROWS)
            for cell in _non_null_cell_texts(column[part : part + _SAMPLE_ROWS])
            if cell[-1].isdigit() or cell[0].isdigit()
        )
        mark = _DECIMAL_MARKS[options.decimal] or decimal_mark(
            cells, may_group_by_point=any(name in self.source.container for name in ("semicolon", "tab"))
        )
        name = self._column_name(positions.get("clock", positions["time"])).lower()
        zone = (
            self._zone
            or plan.zone
            or ("UTC" if ("utc" in name or "gmt" in name) and not any(map(str.isdigit, name)) else "")
        )

        @cache
        def date_order() -> str:
            return options.date_order or find_date_order(self._cells_for_role("time"))

        clock_digits = cache(lambda: find_clock_digits(self._cells_for_role("clock")))
        has_day_numbers = bool(self.source.header or options.columns or options.layout)
        parser = partial(
            TimeParser,
            date_order=date_order,
            clock_digits=clock_digits,
            note=self._add_note,
            has_day_numbers=has_day_numbers,
        )
        get_clock_changes = cache(lambda: self._find_clock_changes(parser("UTC"), zone))
        common = plan.kind, self.columns, parser(zone, get_clock_changes=get_clock_changes), mark, self._add_note
        self._converter = Converter(*common, keeps_empty=plan.is_export)
        if plan.form is not None and self._has_form:
            adjust = partial(adjust_to_feed, plan, self.source.header or (), self._ticker, self._add_note)
            self._converter = RecordConverter(
                *common, keeps_empty=plan.is_export, form=plan.form, adjust=adjust, rate_unit=options.rate_unit
            )
        if plan.kind == "trades":
            self._find_sides(sample)
        return self._converter.convert(
            self._build_batch({r: head[at][:_SAMPLE_ROWS] for r, at in positions.items()}, 0)
        )

    def _check_ids(self, positions: dict[str, int], ids: list[str], *, is_stated: bool) -> None:
        """Check the id column. Ids that cannot number the trades are kept only as ``exchange_trade_id``."""
        at = positions["id"]
        if not any(cell.lstrip("-").replace(",", "").replace(".", "").isdecimal() for cell in ids):
            self._add_note(f"column {self._column_name(at)!r} holds no numbers, so it is not used as trade id")
        elif not has_non_sequential_ids(self._ticker, self.source.header or (), at, ids, is_stated=is_stated):
            return
        elif are_ids_counted(self._ticker, ids):
            self.has_counted_ids = True
            return
        else:
            self._add_note(
                f"column {self._column_name(at)!r} is stored as exchange_trade_id: these ids do not count up"
            )
        del positions["id"]
        if ids and not are_ids_row_numbers(self._ticker, ids):
            positions.setdefault("exchange_trade_id", at)

    def _accept_similar_symbol(self, symbols: list[str]) -> None:
        """Accept a file's only symbol if it resembles the ticker, even if it is spelled differently."""
        if (
            len(set(symbols)) == 1
            and not self._is_selected_market(symbols[0])
            and resembles_ticker(symbols[0], self._ticker)
        ):
            self._similar_symbol = symbols[0]

    def _number_roles(self) -> list[str]:
        one = self.plan.form
        if one is None or not self._has_form:
            return [*REQUIRED[self.plan.kind][1:], "volume"]
        return [name for name, role in one.roles.items() if role.cell in _NUMBER_CELLS]

    def _find_sides(self, sample: list[list[str]]) -> None:
        plan = self.plan
        converter = self._converter
        buy = self._options.buy
        role = next((role for role in SIDES if role in plan.positions), None)
        if role is not None:
            has_gate_columns = self.source.header is None and plan.positions == _GATE_COLUMNS
            is_gate = has_gate_columns or facts_of(self._ticker.exchange).has_numbered_sides
            cells = (batch.columns[role] for batch in self._batches())
            converter.side_words = side_words(role, cells, buy, self._add_note, is_gate=is_gate)
        amounts = sample[plan.positions["amount"]]
        if self._options.volume_unit and is_all_zero(batch.columns["amount"] for batch in self._batches()):
            converter.keeps_empty = True
        # A few negative amounts among many are bad rows, not sales.
        has_many_signs = 10 * sum(cell[0] == "-" for cell in amounts) > len(amounts)
        converter.is_signed = buy.lower() == POSITIVE or has_many_signs or plan.known_layout.is_signed
        converter.sign_gives_side = converter.is_signed and role is None and "side" not in plan.stated
        if converter.sign_gives_side:
            self._add_note("a negative amount is read as a sale, a positive one as a purchase")

    def _find_clock_changes(self, as_written: TimeParser, zone: str) -> ClockChanges:
        def times() -> Iterator[tuple[pa.Array, pa.Array]]:
            converter = replace(self._converter, times=as_written)
            for batch in self._batches():
                converter.parse_times(batch)
                batch.skip(batch.columns["time"].is_null(), "")
                yield batch.columns["time"], batch.columns["order"]

        return find_clock_changes(times(), zone, are_bars=self.plan.kind == "bars")

    def _drop_zero_columns(self, first: dict[str, pa.Array]) -> None:
        """Drop all-zero columns, which sources write when they lack a volume or count.

        If no bar's price moves, the zeros may be real and are kept.
        """
        is_bars = self.plan.kind == "bars"
        if is_bars and "volume" not in first:
            self._add_note("the bars have no volume in the base asset, so it is stored as null")
        for role in sorted(first.keys() & {"volume", "quote_volume", "trades", "amount", "quote_amount"}):
            is_unused = role not in ("volume", "amount") and first[role].null_count == len(first[role])
            if self._options.volume_unit or is_unused or (len(first[role]) and not is_all_zero([first[role]])):
                continue
            if is_bars and all(batch.columns["high"].equals(batch.columns["low"]) for batch in self._batches()):
                return
            if is_all_zero(batch.columns[role] for batch in self._batches()):
                if role == "amount":
                    raise SettingsError(
                        "expected amounts, found only zeros; --volume-unit base stores them as they are"
                    )
                self._add_note(
                    f"column {self.columns[role]!r} has only zeros or no values, so {role} is stored as null"
                )
                del self.plan.positions[role]

    def _bar_end_offset_seconds(self, head: list[pa.Array]) -> int:
        """Return the seconds to subtract from each bar's time: the period if the times are bar ends, else 0."""
        name = self.columns["time"]
        if not self._options.bar_time and re.search(r"clos|stop|(?<![a-z])end|end$", name, re.IGNORECASE):
            raise SettingsError(f"expected the bars' starts, found {name!r}; pass --bar-time end or --bar-time start")
        if self._options.bar_time != "end":
            return 0
        batch = self._build_batch({role: head[at] for role, at in self.plan.positions.items()}, 0)
        times = self._converter.convert(batch).columns["time"]
        period = self.period_seconds or usual_period(count_time_intervals(times))
        if period is None:
            raise SettingsError("expected --period with --bar-time end, because the file does not show it")
        self._periods.add(period)
        return period

    def _cells_for_role(self, role: str) -> Iterator[pa.Array]:
        return (columns[0] for columns in self.source.batches([self.plan.positions[role]]))

    def _batches(self) -> Iterator[Batch]:
        roles = self.plan.positions | ({FAULT: self.source.width} if self.source.has_faults else {})
        if self._other_volume is not None:
            roles[OTHER_VOLUME] = self._other_volume
        positions = sorted(set(roles.values()))
        rows_before = 0
        for columns in self.source.batches(positions):
            yield self._build_batch({role: columns[positions.index(at)] for role, at in roles.items()}, rows_before)
            rows_before += len(columns[0])

    def _build_batch(self, cells: dict[str, pa.Array], rows_before: int) -> Batch:
        batch = Batch(cells | {"order": pa.array(np.arange(rows_before + 1, rows_before + 1 + len(cells["time"])))})
        first = next((role for role in self._number_roles() if role in cells), "time")
        if self.source.header and is_text(cells[first]):
            batch.skip(pc.equal(cells[first], self.columns[first]), "repeated headers")
        if self.plan.data_kind == QUOTE.name and (absent := facts_of(self._ticker.exchange).absent_quote):
            for role in cells.keys() & self._number_roles():
                is_absent = pc.match_substring_regex(batch.columns[role].cast(pa.string()), absent)
                batch.columns[role] = pc.if_else(is_absent, None, batch.columns[role])
        if "symbol" in cells:
            batch.skip(self._is_other_market(batch.columns["symbol"]), "rows of other markets")
        return batch

    def _converted_batches(self) -> Iterator[tuple[pa.Table, Batch]]:
        """Convert batches on threads while the next one is parsed; Arrow releases the GIL."""
        pending: deque[Future[tuple[pa.Table, Batch]]] = deque()
        with ThreadPoolExecutor(_THREADS) as pool:
            for batch in self._batches():
                pending.append(pool.submit(self._convert_to_table, batch))
                if len(pending) > _THREADS:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()

    def _convert_to_table(self, batch: Batch) -> tuple[pa.Table, Batch]:
        rows = self._converter.convert(batch).columns
        if self._unit is not None:
            self._unit.reject_swapped(batch)
            rows = self._unit.apply(batch.columns)
        if self.is_descending:
            rows["order"] = pc.negate(rows["order"])
        if self._has_form:
            return pa.table(rows), batch
        if self.has_counted_ids:
            rows.setdefault("exchange_trade_id", rows["id"].cast(pa.string()))
        columns = ROW_COLUMNS[self.plan.kind]
        count = len(rows["time"])
        if period := self._end_period:
            rows["time"] = bar_starts(rows["time"], period)
            batch.bad.times_ns = bar_starts(pa.array(batch.bad.times_ns, pa.int64()), period).to_pylist()
        if self.plan.kind == "bars":
            if "period_seconds" in rows:
                self._periods.update(rows["period_seconds"].drop_null().unique().to_pylist())
            closed_ns = min(int(self.source.facts.get("closed_until", 2**32)), 2**32) * SECOND_NS
            flags = [rows[name] for name in ("incomplete", "is_provisional") if name in rows]
            flags += [pc.invert(rows["is_final"])] if "is_final" in rows else []
            rows["is_unfinished"] = union_of_masks([pc.greater(rows["time"], closed_ns), *flags])
        if self.plan.form is not None:
            columns = columns.append(pa.field("period_seconds", pa.int64()))
        values = [rows[f.name] if f.name in rows else pa.nulls(count, f.type) for f in columns]
        return pa.table(values, schema=columns), batch

    def _is_selected_market(self, market: str) -> bool:
        symbol = self._options.symbol
        if symbol:
            return market.casefold() == symbol.casefold()
        if market == self._similar_symbol or market.upper() in native_symbols(self._ticker):
            return True
        return is_name_of_market(strip_contract_suffix(market, self._ticker), self._ticker)

    def _is_other_market(self, cells: pa.Array) -> pa.Array:
        encoded = cells.cast(pa.string()).dictionary_encode()
        names = clean_text_cells(encoded.dictionary).to_pylist()
        wanted = {name: self._is_selected_market(name) for name in names if name is not None}
        self._markets.update(
            {name: is_wanted for name, is_wanted in wanted.items() if is_wanted or len(self._markets) < 10}
        )
        return pa.array([not wanted.get(name, True) for name in names], pa.bool_()).take(encoded.indices)

    def _check_markets(self, markets: dict[str, bool]) -> None:
        matches = {name.casefold() for name, is_wanted in markets.items() if is_wanted}
        is_guess_among_many = bool(self._similar_symbol) and not self._options.symbol and len(markets) > 1
        if (markets and len(matches) != 1) or is_guess_among_many:
            error = SettingsError if matches else OtherMarketError
            raise error(
                f"expected one symbol that means {self._options.symbol or self._ticker}, found "
                f"{listed(list(markets)[:10])}; correct --ticker, or choose one with --symbol"
            )

    def _column_name(self, position: int) -> str:
        return self.source.header[position] if self.source.header else f"column {position + 1}"

    def _add_note(self, text: str) -> None:
        self.notes[text] = None

    @contextmanager
    def _errors_with_path(self) -> Iterator[None]:
        try:
            yield
        except (BadRowsError, NoRowsError, OtherMarketError) as error:
            raise type(error)(f"{self.path}: {error}") from error
        except (SettingsError, PeerError) as error:
            raise SettingsError(f"{self.path}: {error}") from error
        except DAMAGE as error:
            raise SettingsError(
                f"{self.path}: expected a readable file of trades or candles: {error!s:.300}"
            ) from error


def _non_null_cell_texts(cells: pa.Array, header: str = "") -> list[str]:
    try:
        return [cell for cell in clean_text_cells(cells).drop_null().to_pylist() if cell != header]
    except pa.ArrowNotImplementedError, pa.ArrowInvalid:
        return []
