"""Compares the numbers of an import's files with what is known of their market. Spec 0035 has the limits."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from decimal import Decimal
from fractions import Fraction
from functools import partial
from itertools import accumulate
from statistics import median_low
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from relay.errors import RelayError, SettingsError
from relay.files.units import ListedContract
from relay.model.contracts import AmountUnit
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, MARK, QUOTE, TICK
from relay.model.lives import unlisted_periods
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.scaled import plain_text
from relay.model.tickers import Ticker
from relay.model.times import format_ns
from relay.tables import TableSettings
from relay.tables.folder_source import FolderSource
from relay.tables.reader import LocalTableReader, open_tables
from spark_jobs.imports.report import FileReport
from spark_jobs.imports.request import ImportRequest
from spark_jobs.imports.samples import SampledRow, price_of, snapshot_rows_only

__all__ = ["check_plausible", "listed_contract"]

_ROWS_MIN = 10
"""An implausible file with fewer rows than this causes a warning instead of an error."""
_REACH_NS = 24 * HOUR_NS
_FACTOR_IN_AN_HOUR = Decimal("1.5")
_FACTOR_IN_A_DAY = Decimal(3)
_RATE_MAX = Decimal("0.05")
"""The highest plausible funding rate. Hyperliquid caps its rates at 4 %."""
_USUAL_RATE_MAX = Decimal("0.005")
_NEUTRAL_PERCENTS = (Decimal("0.01"), Decimal("0.005"), Decimal("0.00125"))
"""The funding rates in per cent of a calm market at most exchanges, for intervals of 8, 4 and 1 hours."""
_PROBES_MAX = 32
_NEIGHBORS = 5
_WHOLE_BOOK_NS = 300 * SECOND_NS
"""A whole book is stored at least this often."""
_BOOK_COLUMNS = pa.schema(
    map(BOOK.storage.columns.field, ("number", "time_ns", "kind", "bid_prices", "price_decimals"))
)
_TRADED_KINDS = ("bars", "trades", QUOTE.name, BOOK.name)


class _Anomaly(NamedTuple):
    """A sign that a file has the wrong market or unit. If ``is_error``, it stops the import; else it is a warning."""

    text: str
    is_error: bool = True


class _StoredPrices(NamedTuple):
    distance_ns: int
    low: Decimal
    high: Decimal

    def allow(self, price: Decimal) -> bool:
        factor = _FACTOR_IN_AN_HOUR if self.distance_ns <= HOUR_NS else _FACTOR_IN_A_DAY
        return self.low / factor <= price <= self.high * factor


def check_plausible(files: Sequence[FileReport], request: ImportRequest, tables: TableSettings | None) -> list[str]:
    """Return warnings about files that may be of another market or unit.

    Raises:
        SettingsError: a file is probably of another market or unit, and ``--accept-doubts`` was not passed.
    """
    anomalies = [(file.path, _Anomaly(text)) for file in files for text in file.warnings]
    sampled = [file for file in files if file.sample.rows]
    if not request.options.rate_unit:
        anomalies += [(file.path, anomaly) for file in sampled for anomaly in _rate_anomalies(file)]
    anomalies += _anomalies_between(sampled)
    warnings = []
    if tables is not None and sampled:
        try:
            with closing(open_tables(tables)) as lake:
                market = _MarketPlausibilityCheck(lake, request, FolderSource.of(tables))
                anomalies += [(file.path, anomaly) for file in sampled for anomaly in market.anomalies(file)]
        except RelayError as error:
            # Only warn if the tables are unreadable, because the import may be meant to repair them.
            warnings.append(f"the files were not compared with the stored prices: {error}")
    refusals = [f"{path}: {anomaly.text}" for path, anomaly in anomalies if anomaly.is_error]
    if refusals and not request.accept_doubts:
        raise SettingsError("\n".join(refusals) + ". If the file is right, pass --accept-doubts. Nothing was stored")
    return warnings + [f"{path}: {anomaly.text}" for path, anomaly in anomalies]


def listed_contract(ticker: Ticker, tables: TableSettings | None) -> ListedContract | None:
    """Return the size and step of a contract whose size is its own, if the stored market lists agree on one size."""
    if tables is None or not (ticker.settle and facts_of(ticker.exchange).has_contract_sizes):
        return None
    if FolderSource.of(tables).simulates(str(ticker)):
        return None
    try:
        with closing(open_tables(tables)) as lake:
            states = [*lake.market_changes(str(ticker)), *lake.markets(ticker=str(ticker))[0]]
    except RelayError:
        # The import then asks for the size, and check_plausible reports that the tables are unreadable.
        return None
    sizes = {AmountUnit.of(state).size for state in states}
    if len(sizes) != 1:
        return None
    return ListedContract(sizes.pop(), min(Decimal(state.amount_increment or 0) or Decimal(1) for state in states))


def _anomalies_between(files: Sequence[FileReport]) -> Iterator[tuple[str, _Anomaly]]:
    """Yield an anomaly for each file whose first prices are far from those of the preceding file.

    Among the files that start earlier, the one that ends last counts as preceding.
    """
    ordered = sorted(filter(_sampled_prices, files), key=lambda file: file.first_ns)
    furthest = accumulate(ordered, partial(max, key=lambda file: file.last_ns))
    for earlier, file in zip(furthest, ordered[1:], strict=False):
        if file.first_ns - earlier.last_ns > _REACH_NS:
            continue
        expected = _prices_around(earlier, file.first_ns)
        found = _prices_around(file, file.first_ns)
        # Sampled rows may be far apart in time, so tolerate the price change that is allowed for a whole day.
        if min(found) > max(expected) * _FACTOR_IN_A_DAY or min(expected) > max(found) * _FACTOR_IN_A_DAY:
            text = (
                f"expected prices near {plain_text(median_low(expected))}, as {earlier.path} has around "
                f"{format_ns(file.first_ns)}, found {plain_text(found[0])}, which suggests another market or unit; "
                "import each with its own --ticker and --decimal"
            )
            yield file.path, _Anomaly(text, min(earlier.rows, file.rows) >= _ROWS_MIN)


def _sampled_prices(file: FileReport) -> list[tuple[int, Decimal]]:
    return sorted((row.time_ns, row.price) for row in file.sample.rows if row.price)


def _prices_around(file: FileReport, time_ns: int) -> list[Decimal]:
    priced = _sampled_prices(file)
    at = bisect_left(priced, (time_ns,))
    return [price for _, price in priced[max(0, at - _NEIGHBORS) : at + _NEIGHBORS]]


def _rate_anomalies(file: FileReport) -> Iterator[_Anomaly]:
    rates = [row.rate for row in file.sample.rows if row.rate is not None]
    if not rates or file.kind not in (FUNDING.name, DERIVATIVE.name):
        return
    remedy = "pass --rate-unit percent or fraction, or choose another column with --columns"
    if abs(file.sample.extreme_rate) > _RATE_MAX:
        yield _Anomaly(
            f"expected funding rates of a few per cent at most, found {file.sample.extreme_rate:.2%}; {remedy}"
        )
        return
    common = {rate for rate, count in Counter(rates).items() if 10 * count >= len(rates)}
    if any(100 * rate in _NEUTRAL_PERCENTS for rate in common):
        # The standard rate of a calm market is frequent in the file, so the unit is right, even if a prolonged squeeze
        # has made other rates extreme.
        return
    usual = next((one for one in _NEUTRAL_PERCENTS if one in common), median_low(map(abs, rates)))
    if usual > _USUAL_RATE_MAX or usual in common.intersection(_NEUTRAL_PERCENTS):
        text = f"expected funding rates of about 0.01%, found that {usual:.2%} is usual; {remedy}"
        # Only warn about derivative tickers, because a short file of them may repeat one extreme rate.
        yield _Anomaly(text, len(rates) >= _ROWS_MIN and file.kind == FUNDING.name)


class _MarketPlausibilityCheck:
    """Checks files against the market's stored prices and listings. Simulated prices and listings are ignored."""

    def __init__(self, lake: LocalTableReader, request: ImportRequest, source: FolderSource) -> None:
        self._lake = lake
        self._request = request
        self._ticker = str(request.ticker)
        is_simulated = source.simulates(self._ticker)
        self._has_real_prices = not is_simulated or lake.is_imported(self._ticker)
        self._states = () if is_simulated else lake.market_changes(self._ticker)
        # An unchanged listing adds no row to the market's history; only its current row shows when it was listed.
        present, _ = lake.markets(ticker=self._ticker)
        self._last_listed_ns = max((one.updated_at for one in (*self._states, *present)), default=0)

    def anomalies(self, file: FileReport) -> Iterator[_Anomaly]:
        if self._has_real_prices:
            yield from self._price_anomalies(file)
        if self._states and file.kind in _TRADED_KINDS:
            yield from self._step_anomalies(file)
        yield from self._listing_anomalies(file)

    def _listing_anomalies(self, file: FileReport) -> Iterator[_Anomaly]:
        """Report rows from a time when the market was not listed.

        Often this is only a warning: exchanges keep publishing candles and funding after a delisting, and their market
        lists omit earlier listings.
        """
        first_ns = file.first_ns + (file.period_seconds or 0) * SECOND_NS
        for absence in unlisted_periods(self._states):
            if intersect(Range(min(first_ns, file.last_ns), file.last_ns + 1), [absence.span]):
                is_inside = absence.span.start_ns < file.first_ns and file.last_ns < absence.span.end_ns
                has_moved = len({row.price for row in file.sample.rows}) > 1
                text = (
                    f"expected rows within the life of {self._ticker}, which {absence}, found rows from "
                    f"{format_ns(file.first_ns)} to {format_ns(file.last_ns)}; check --ticker and --timezone"
                )
                yield _Anomaly(text, absence.is_stated and is_inside and has_moved and file.kind in _TRADED_KINDS)

    def _price_anomalies(self, file: FileReport) -> Iterator[_Anomaly]:
        """Report a file if most of its sampled prices are far from the stored ones. A single row may be an outlier."""
        text = ""
        misfit_lead = 0
        for time_ns, price in _evenly_spaced_samples(_sampled_prices(file)):
            stored = list(self._prices_near(time_ns))
            nearest = min(stored, default=None)
            if nearest is None:
                continue
            if any(one.allow(price) for one in stored if one.distance_ns == nearest.distance_ns):
                misfit_lead -= 1
                continue
            misfit_lead += 1
            text = (
                f"expected prices near {plain_text(nearest.low)}, as {self._ticker} has around {format_ns(time_ns)}, "
                f"found {plain_text(price)}, which suggests another market or unit; check --ticker and --decimal"
            )
        if misfit_lead > 0:
            # With --replace, the user has said that the stored rows are the wrong ones.
            yield _Anomaly(text, file.rows >= _ROWS_MIN and not self._request.replace)

    def _prices_near(self, time_ns: int) -> Iterator[_StoredPrices]:
        for kind in (TICK, QUOTE, DERIVATIVE, MARK, BOOK):
            near = self._lake.read_neighbors(kind, self._ticker, within=Range(time_ns, time_ns))
            for at_ns in set(near["time_ns"].to_pylist()):
                if abs(at_ns - time_ns) <= _REACH_NS and (price := self._price_at(kind, at_ns)):
                    yield _StoredPrices(abs(at_ns - time_ns), price, price)
        around = Range(time_ns - _REACH_NS, time_ns + _REACH_NS + 1)
        for period in self._lake.stored_periods(self._ticker, within=around):
            bars = self._lake.read_bars(self._ticker, period, within=around)
            if len(bars):
                starts = bars["start"].cast("int64").to_numpy() * 1_000
                distances = abs(np.clip(time_ns, starts, starts + period * SECOND_NS - 1) - time_ns)
                at = int(distances.argmin())
                yield _StoredPrices(int(distances[at]), bars["low"][at].as_py(), bars["high"][at].as_py())

    def _price_at(self, kind: Kind, time_ns: int) -> Decimal | None:
        if kind is BOOK:
            before = Range(time_ns - _WHOLE_BOOK_NS, time_ns + 1)
            rows = snapshot_rows_only(self._lake.snapshot(BOOK).read(self._ticker, before, _BOOK_COLUMNS))
        else:
            rows = self._lake.read_records(kind, [self._ticker], within=Range(time_ns, time_ns + 1))
        return price_of(rows[-1:].to_pylist()[0]) if len(rows) else None

    def _step_anomalies(self, file: FileReport) -> Iterator[_Anomaly]:
        """Report prices or amounts that are mostly not multiples of the market's tick or lot size.

        Sizes change, so any that was ever listed is accepted. Outside the time of the stored listings, this only warns.
        """
        is_known = self._states[0].valid_from <= file.first_ns and file.last_ns <= self._last_listed_ns
        is_error = is_known and file.rows >= _ROWS_MIN
        caveat = "" if is_error else ", unless its steps were finer then"
        remedies = {"price": "--ticker"}
        if not self._request.options.volume_unit:
            remedies["amount"] = "--ticker and --volume-unit" if file.kind == "trades" else "--ticker"
        for name, remedy in remedies.items():
            steps = [getattr(state, f"{name}_increment") for state in self._states]
            if all(steps) and (found := _off_step_example(file.sample.rows, name, set(steps))):
                text = f"expected {name}s in steps of {steps[-1]}, as {self._ticker} has, found mostly others"
                yield _Anomaly(f"{text}, such as {plain_text(found)}; check {remedy}{caveat}", is_error)


def _evenly_spaced_samples(priced: Sequence[tuple[int, Decimal]]) -> list[tuple[int, Decimal]]:
    """Return evenly spaced samples: three, plus one for each day that the rows span.

    Each day needs a sample, because the tables may have prices for only one of the days.
    """
    if not priced:
        return []
    count = min(_PROBES_MAX, 3 + (priced[-1][0] - priced[0][0]) // _REACH_NS)
    return list(dict.fromkeys(priced[index * (len(priced) - 1) // (count - 1)] for index in range(count)))


def _off_step_example(rows: Sequence[SampledRow], name: str, steps: set[str]) -> Decimal | None:
    """If most values of a field are not a multiple of any of the steps, return one of them; else None."""
    values: list[Decimal] = [getattr(row, name) for row in rows if getattr(row, name)]
    off = [value for value in values if all(Fraction(value) % Fraction(step) for step in steps)]
    return off[0] if 2 * len(off) > len(values) else None
