"""Does ``relay verify`` find planted faults, without false alarms, and what does it cost?

``VERIFY_PARTS`` names some of ``adapters``, ``simulated``, ``real`` and ``cost``; by default all run. None needs
a quiet machine. The real recordings are those of ``MARKET_RELAY_RECORDED_DATA``.
Faults are counted for each set of witnesses. The goal applies to all that a case has.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import shutil
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from benchmarks.report import Report
from benchmarks.tables.verify_faults import (
    FILE_FAULTS,
    LEVEL_FAULTS,
    MINUTE_NS,
    MISREADINGS,
    SECOND_NS,
    Row,
    damaged,
    with_trade_faults,
    with_wrong_levels,
)
from benchmarks.tables.verify_witnesses import LocalArchive, keep_as_raw
from benchmarks.trades import invented
from ingestors.exchanges.registry import segment_of
from ingestors.simulation.stand_in import stand_ins
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables import TableSettings
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay.tables.verify.days import verify_days
from relay.tables.verify.plan import plan_days
from relay.tables.verify.reads import MarketReads
from relay.tables.verify.units import DayVolume
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.verify.finished_days import verify_finished_days
from spark_jobs.verify.row_witnesses import RowWitnesses
from tests.conformance.test_adapters import OTHER_APIS
from tests.support.feeds.routes import first_minutes
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, lake_in
from tests.support.stored.stored_files import stored_paths

_DATA = Path(os.environ.get("MARKET_RELAY_RECORDED_DATA", Path(__file__).resolve().parents[3] / "shared/data"))
_ALWAYS = Range(0, 4 * 10**18)
_BTC = "BTC/USDT.BINANCE"
_XRP = "XRP/ETH.BINANCE"
_FOUND_MIN = 0.99
_SPOT_DAY_NS = 1_723_161_600 * SECOND_NS
_COPIES = 6


def run(*, quick: bool) -> Report:
    """Measure."""
    report = Report("verify", __doc__.partition("\n")[0], "one process on local tables", "")
    parts = {"adapters": _adapters, "simulated": _simulated, "real": _real, "cost": _cost}
    if not _DATA.is_dir():
        report.notes["real recordings"] = "skipped, because there is no folder at MARKET_RELAY_RECORDED_DATA"
    for name in os.environ.get("VERIFY_PARTS", " ".join(parts)).split():
        with tempfile.TemporaryDirectory(prefix="relay-verify-") as folder:
            parts[name](report, Path(folder), quick=quick)
    return report


def _adapters(report: Report, folder: Path, *, quick: bool) -> None:
    """Record ten minutes of each segment through its real adapter, and store them again as a wrong one would."""
    found = Counter[str]()
    alarms = 0
    markets = list(_markets())[: 1 if quick else None]
    for number, (api, ticker) in enumerate(markets):
        settings = {parse_ticker(ticker).exchange.lower(): OTHER_APIS.get(api, {})}
        lake, span, volume = first_minutes(folder / str(number), api, ticker, 600, exchange=settings)
        sound = _verified(lake, span, {ticker: volume})
        alarms += sum(day.difference_count for day in sound)
        witnesses = {}
        for name, (kind, change) in MISREADINGS.items():
            with _replaced(lake, ticker, kind, list(map(change, _rows(lake, ticker, kind)))):
                witnesses[name] = _differing(_verified(lake, span, {ticker: volume}))
        witnesses["unit of trades and candles"] = _with_shared_unit(lake, ticker, span, volume)
        found.update({name: bool(result) for name, result in witnesses.items()})
        report.add(f"{api} {ticker}", sound=_differing(sound) or "no difference", **witnesses)
    for name, count in found.items():
        report.ratio(f"markets in which it is found: {name}", count / len(markets), goal_min=1)
    report.ratio("false alarms in simulated recordings", alarms, goal_max=0)


def _markets() -> Iterator[tuple[str, str]]:
    for api, (exchange, stand_in) in stand_ins().items():
        tickers = (f"{symbol}.{exchange}" for symbol in reversed(stand_in.symbols))
        yield from ((api, ticker) for ticker in {segment_of(one): one for one in tickers}.values())


def _with_shared_unit(lake: TableSettings, ticker: str, span: Range, volume: DayVolume) -> str:
    """Only the 24 h volume can tell if the candles' parser has the same wrong unit."""
    _, change = MISREADINGS["unit of amounts"]
    candles = [row | {"volume": row["volume"] * 10} for row in volume.candles.to_pylist()]
    wrong = replace(volume, candles=pa.Table.from_pylist(candles, volume.candles.schema))
    with _replaced(lake, ticker, "tick", list(map(change, _rows(lake, ticker, "tick")))):
        return "24h" if "24h" in _differing(_verified(lake, span, {ticker: wrong})) else ""


def _simulated(report: Report, folder: Path, *, quick: bool) -> None:
    count = 5 if quick else 100
    lake = _simulated_day(folder / "day")
    _trade_faults(report, "simulated day", RowWitnesses(lake), _BTC, count)
    _file_faults(report, "simulated day", lake, count)
    lake, _, _ = first_minutes(folder / "feed", "bybit", "BTC/USDT:USDT.BYBIT", 60 if quick else 600)
    _level_faults(report, "simulated feed without raw messages", RowWitnesses(lake), "BTC/USDT:USDT.BYBIT", count)


def _real(report: Report, folder: Path, *, quick: bool) -> None:
    if quick or not _DATA.is_dir():
        return
    report.notes["real trades"] = "their candles lack the quote and the buy volume; the daily file is their own source"
    trades = _real_trades(folder / "trades")
    _trade_faults(report, "real trades", trades, _XRP, 100)
    _file_faults(report, "real trades", trades.settings, 100)
    report.notes["real spot"] = "no candles; for a seventh of the time, the price is beyond the book's snapshot"
    spot = _real_spot(folder / "spot")
    _trade_faults(report, "real spot", spot, _BTC, 100, SECOND_NS)
    _level_faults(report, "real spot", spot, _BTC, 100)
    lake = _lake(folder / "all")
    for path in sorted((_DATA / "books").glob("*-20[0-9][0-9].gz")):
        if "-v1-" not in path.name:
            run_import(ImportRequest([path], None), lake)
    days = _verified(lake)
    report.add("all real recordings", **Counter(str(day.verdict) for day in days))
    report.ratio("false alarms in real recordings", sum(day.difference_count for day in days), goal_max=0)


def _by_witnesses(rows: RowWitnesses, kind: str = "") -> dict[str, list[VerifiedDay]]:
    """Return the verdicts on a kind or on all, for each set of witnesses; the largest set is the last."""
    days = [day for day in _verified(rows.settings) if kind in ("", day.kind)]
    found = {"tables_only": days}
    if rows.archives or rows.raw_folder:
        found["with_daily_file" if rows.archives else "with_raw_messages"] = list(map(rows.with_row_checks, days))
    return found


def _note_found(report: Report, name: str, found: Mapping[str, int], count: int) -> None:
    report.add(name, planted=count, **found)
    witnesses = list(found)[-1]
    report.ratio(f"{name}, found {witnesses}", found[witnesses] / count, goal_min=_FOUND_MIN)


def _trade_faults(
    report: Report, name: str, rows: RowWitnesses, ticker: str, count: int, slot_ns: int = MINUTE_NS
) -> None:
    for witnesses, days in _by_witnesses(rows).items():
        report.ratio(f"{name}: false alarms {witnesses}", sum(day.difference_count for day in days), goal_max=0)
    wrong, planted = with_trade_faults(_rows(rows.settings, ticker, "tick"), count, random.Random(1), slot_ns)
    with _replaced(rows.settings, ticker, "tick", wrong):
        by_witnesses = _by_witnesses(rows, "tick")
    for fault, slots in planted.items():
        found = {witnesses: len(slots & _named_slots(days, fault, slot_ns)) for witnesses, days in by_witnesses.items()}
        _note_found(report, f"{name}: {fault}", found, count)


def _named_slots(days: Sequence[VerifiedDay], fault: str, slot_ns: int) -> set[int]:
    """A dropped trade also counts as found if its time is listed as missing."""
    slots = {one.time_ns // slot_ns for day in days for one in day.differences}
    if fault == "dropped trade":
        holes = (one for day in days for one in day.holes)
        slots.update(slot for one in holes for slot in range(one.start_ns // slot_ns, one.end_ns // slot_ns + 1))
    return slots


def _file_faults(report: Report, name: str, lake: TableSettings, count: int) -> None:
    chance = random.Random(1)
    firsts = {path: pc.min(pq.read_table(path)["time_ns"]).as_py() for path in stored_paths(lake, "ticks")}
    for fault in FILE_FAULTS:
        found = 0
        for path in chance.choices(list(firsts), k=count):
            day_ns = firsts[path] // DAY_NS * DAY_NS
            with damaged(path, fault, chance):
                days = _verified(lake, Range(day_ns, day_ns + DAY_NS))
            named = (one for day in days for one in day.differences if one.stored.endswith(path.name))
            found += any(one.time_ns // MINUTE_NS == firsts[path] // MINUTE_NS for one in named)
        report.ratio(f"{name}: found of {fault}", found / count, goal_min=_FOUND_MIN)


def _level_faults(report: Report, name: str, rows: RowWitnesses, ticker: str, count: int) -> None:
    # Quotes without a time of the exchange are on the host's clock, which may be off.
    slack_ns = 2 * SECOND_NS
    sound = _rows(rows.settings, ticker, "quote")
    columns = KINDS["quote"].storage.columns
    for fault in LEVEL_FAULTS:
        wrong, planted = with_wrong_levels(sound, fault, count)
        _store(rows.settings, ticker, "quote", pa.Table.from_pylist(wrong, columns), [_ALWAYS])
        found = {}
        for witnesses, days in _by_witnesses(rows, "quote").items():
            times = [one.time_ns for day in days for one in day.differences]
            found[witnesses] = sum(
                any(start - slack_ns <= at < end + slack_ns for at in times) for start, end in planted
            )
        _note_found(report, f"{name}: {fault}", found, len(planted))


def _cost(report: Report, folder: Path, *, quick: bool) -> None:
    lake = _lake(folder / "days")
    rows = 20_000 if quick else 1_000_000
    for day in range(10):
        trades = invented(_BTC, rows, first=1 + day * rows, start_ns=FIRST_DAY_NS + day * DAY_NS, span_ns=DAY_NS)
        _store(lake, _BTC, "tick", trades)
    spans = [Range(FIRST_DAY_NS, FIRST_DAY_NS + days * DAY_NS) for days in (1, 10)]
    _memory(report, "simulated trades", lake, spans)
    _time(report, "simulated trades", lake, Range(FIRST_DAY_NS, FIRST_DAY_NS + 3 * DAY_NS))
    if _DATA.is_dir() and not quick:
        _cost_with_books(report, folder, _real_spot(folder / "spot"))


def _cost_with_books(report: Report, folder: Path, spot: RowWitnesses) -> None:
    name = "real trades, quotes and book"
    _time(report, f"{name}, 11 minutes", spot.settings, _ALWAYS)
    lake = _repeated(spot.settings, folder / "repeated", _COPIES, 10)
    spans = [Range(_SPOT_DAY_NS, _SPOT_DAY_NS + days * DAY_NS) for days in (1, 10)]
    _time(report, f"{name}, {_COPIES} times a day", lake, spans[0])
    _memory(report, name, lake, spans)
    # Only what a feed has stored is verified by itself.
    trades = pa.Table.from_pylist(_rows(spot.settings, _BTC, "tick"), KINDS["tick"].storage.columns)
    _store(spot.settings, _BTC, "tick", _later(trades, 0), [_ALWAYS])
    nights = {"of a day": RowWitnesses(lake), "of 11 minutes with raw messages": spot}
    for case, rows in nights.items():
        peak, seconds = _in_fresh_process(_night, rows, Range(_SPOT_DAY_NS - DAY_NS, _SPOT_DAY_NS + DAY_NS))
        report.add(f"daily verification {case}", peak_mib=peak, cpu_s=seconds)


def _repeated(source: TableSettings, folder: Path, copies: int, days: int) -> TableSettings:
    """Store the recording as a feed's, so many times on each of some days."""
    lake = _lake(folder)
    for kind in ("tick", "quote", "book"):
        with closing(open_tables(source)) as tables:
            rows = tables.read_records(KINDS[kind], [_BTC], within=_ALWAYS)
        for day in range(days):
            shifts = (day * DAY_NS + copy * 12 * MINUTE_NS for copy in range(1, copies + 1))
            _store(lake, _BTC, kind, pa.concat_tables(_later(rows, one) for one in shifts))
    return lake


def _later(rows: pa.Table, shift_ns: int) -> pa.Table:
    columns = {name: rows[name] for name in rows.column_names}
    columns["imported_from"] = pa.nulls(len(rows))
    columns |= dict.fromkeys(("log_partition", "log_offset"), pa.repeat(0, len(rows)))
    shifts = dict.fromkeys(("time_ns", "received_ns"), shift_ns)
    shifts |= dict.fromkeys(("time", "sequence", rows.column_names[1]), shift_ns // 1_000)
    columns |= {name: pc.add(rows[name].cast(pa.int64()), shift) for name, shift in shifts.items()}
    return pa.table(columns).cast(rows.schema)


def _night(rows: RowWitnesses, days: Range) -> None:
    verify_finished_days(rows.settings, days, tell=lambda _: None, rows=rows)


def _memory(report: Report, name: str, lake: TableSettings, spans: Sequence[Range]) -> None:
    short, long = (_in_fresh_process(_verified, lake, span)[0] for span in spans)
    report.add(f"{name}: peak memory", one_day_mib=short, ten_days_mib=long)
    report.ratio(f"{name}: memory at ten times the range", long / short, goal_max=1.2)


def _in_fresh_process(work: Callable[..., object], *arguments: object) -> tuple[int, float]:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as fresh:
        return fresh.submit(_mebibytes_and_seconds, work, *arguments).result()


def _mebibytes_and_seconds(work: Callable[..., object], *arguments: object) -> tuple[int, float]:
    began = time.process_time()
    work(*arguments)
    seconds = round(time.process_time() - began, 1)
    # The peak of getrusage is inherited from the parent.
    return int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) // 1_024, seconds


def _time(report: Report, name: str, lake: TableSettings, span: Range) -> None:
    def read() -> None:
        with closing(open_tables(lake)) as tables:
            for series in (one for one in tables.inventory("*") if one.kind in KINDS):
                for _ in MarketReads(tables, series.ticker).pages(KINDS[series.kind], span):
                    pass

    def verify() -> None:
        _verified(lake, span)

    seconds: dict[str, list[float]] = {"read_s": [], "verify_s": []}
    for _ in range(5):
        for runs, work in zip(seconds.values(), (read, verify), strict=True):
            began = time.process_time()
            work()
            runs.append(time.process_time() - began)
    medians = {case: round(statistics.median(runs), 3) for case, runs in seconds.items()}
    report.add(name, **medians)
    report.ratio(f"{name}: CPU time of verifying / reading", medians["verify_s"] / medians["read_s"], goal_max=3)


def _verified(
    lake: TableSettings, span: Range = _ALWAYS, volumes: Mapping[str, DayVolume] | None = None
) -> list[VerifiedDay]:
    with closing(open_tables(lake)) as tables:
        planned = plan_days(tables, tables.inventory("*"), span, now_ns=time.time_ns())
        return verify_days(tables, planned, volumes)


def _differing(days: Sequence[VerifiedDay]) -> str:
    return " ".join(sorted({result.witness for day in days for result in day.results if result.differences}))


def _lake(folder: Path) -> TableSettings:
    folder.mkdir()
    return lake_in(folder)


def _rows(lake: TableSettings, ticker: str, kind: str) -> list[Row]:
    with closing(open_tables(lake)) as tables:
        return list(tables.read_records(KINDS[kind], [ticker], within=_ALWAYS).to_pylist())


def _store(lake: TableSettings, ticker: str, kind: str, rows: pa.Table, replaced: Sequence[Range] = ()) -> None:
    writer = BulkWriter(lake)
    view = writer.view(KINDS[kind].storage.table, ticker)
    writer.commit(view, view.write(rows), replaced=replaced)


@contextmanager
def _replaced(lake: TableSettings, ticker: str, kind: str, rows: Sequence[Row]) -> Iterator[None]:
    columns = KINDS[kind].storage.columns
    sound = pa.Table.from_pylist(_rows(lake, ticker, kind), columns)
    _store(lake, ticker, kind, pa.Table.from_pylist(rows, columns), [_ALWAYS])
    yield
    _store(lake, ticker, kind, sound, [_ALWAYS])


def _simulated_day(folder: Path) -> TableSettings:
    """Store a feed's day with a trade a second, and candles that plain loops make of it."""
    lake = _lake(folder)
    trades = invented(_BTC, 86_400, first=1, start_ns=FIRST_DAY_NS, span_ns=DAY_NS).to_pylist()
    minutes: dict[int, list[Row]] = {}
    for trade in trades:
        minutes.setdefault(trade["time_ns"] // MINUTE_NS, []).append(trade)
    _store(lake, _BTC, "tick", pa.Table.from_pylist(trades, KINDS["tick"].storage.columns))
    lines = ["time,open,high,low,close,volume,quote_volume,buy_volume"]
    for minute, own in minutes.items():
        prices = [one["price"] for one in own]
        volume = sum((one["amount"] for one in own), Decimal(0))
        value = sum((one["amount"] * one["price"] for one in own), Decimal(0))
        bought = sum((one["amount"] for one in own if one["taker_buy"]), Decimal(0))
        numbers = prices[0], max(prices), min(prices), prices[-1], volume, value, bought
        lines.append(",".join([str(minute * 60_000), *(f"{one.normalize():f}" for one in numbers)]))
    path = folder / "candles-1m.csv"
    path.write_text("\n".join(lines))
    run_import(ImportRequest([path], parse_ticker(_BTC), complete=True), lake)
    return lake


def _real_trades(folder: Path) -> RowWitnesses:
    lake = _lake(folder)
    for name in ("trades", "1m"):
        path = _DATA / "binance" / f"XRPETH-{name}-2019-10-11_13.parquet"
        run_import(ImportRequest([path], parse_ticker(_XRP), complete=True), lake)
    # A copy, because its reader sorts it in the same folder.
    copy = shutil.copy(_DATA / "binance" / "XRPETH-trades-2019-10-11_13.parquet", folder)
    return RowWitnesses(lake, LocalArchive(Path(copy)))


def _real_spot(folder: Path) -> RowWitnesses:
    lake = _lake(folder)
    path = _DATA / "books" / "binance-spot-btcusdt-2024.gz"
    run_import(ImportRequest([path], None), lake)
    keep_as_raw(path, _BTC, folder / "raw")
    return RowWitnesses(lake, raw_folder=folder / "raw")
