"""How small is a real recording after compaction, and what do its encodings and checksums cost the SDK's reads?

The recording is Binance's spot market in ``MARKET_RELAY_RECORDED_DATA``. It is stored three times: as 0.4.0 compacted
it, with today's encodings but no checksums, and as today. For the reads it is repeated on further days, because its
few minutes would measure little but a call's fixed cost.
"""

from __future__ import annotations

import gzip
import operator
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from benchmarks.processes import ROOT
from benchmarks.report import Report
from benchmarks.trades import announced
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.kinds.storage import STORED_NUMBER
from relay.tables import TableSettings
from relay.tables.store.bulk import BulkWriter
from relay_client import Client
from tests.support.stored.lake import DAY_NS, contents, lake_in
from tests.support.stored.stored_files import as_release_0_4_0, compact_all, stored_paths, without_checksums

__all__ = ["measure"]

_DATA = Path(os.environ.get("MARKET_RELAY_RECORDED_DATA", ROOT.parent / "shared/data"))
_RECORDING = _DATA / "books/binance-spot-btcusdt-2024.gz"
_TICKER = "BTC/USDT.BINANCE"
_STREAMS = (b"@bookTicker", b"@trade", b"@depth")
_WRITERS: dict[str, Callable[[], AbstractContextManager[None]]] = {
    "0.4.0": as_release_0_4_0,
    "unchecked": without_checksums,
    "now": nullcontext,
}
_GOALS = {"trades": 1.15, "quotes": 1.15, "a book at a moment": 1.3, "book samples": 1.3, "raw book rows": 2.2}


def measure(report: Report, folder: Path, *, quick: bool) -> None:
    """Add the sizes and the times of reads."""
    if not _RECORDING.exists():
        report.notes["the real recording"] = f"not measured: there is no {_RECORDING}"
        return
    series = _imported(folder)
    with gzip.open(_RECORDING) as lines:
        messages = sum(any(stream in line for stream in _STREAMS) for line in lines)
    days = 1 if quick else 8
    lakes = {}
    for name, writing in _WRITERS.items():
        (folder / name).mkdir()
        lakes[name] = lake_in(folder / name)
        with writing():
            _store(lakes[name], series, days)
        sizes = {table: sum(path.stat().st_size for path in stored_paths(lakes[name], table)) for table in series}
        each = {table: size / days / messages for table, size in sizes.items()}
        report.add(f"bytes a message, {name}", all=sum(each.values()), **each)
    report.ratio("bytes_a_message", report.rows[-1]["all"], goal_max=26)
    times = pc.min_max(series[BOOK.storage.table]["time_ns"]).as_py()
    with ExitStack() as running:
        reads = {}
        for name, lake in lakes.items():
            settings = running.enter_context(announced(lake, folder / name))
            reads[name] = _reads(running.enter_context(Client(settings=settings)), times["min"], times["max"], days)
        for what, goal in _GOALS.items():
            seconds = _cpu({name: own[what] for name, own in reads.items()}, rounds=2 if quick else 25)
            report.add(f"{what}, CPU ms", **{name: statistics.median(own) * 1e3 for name, own in seconds.items()})
            for other, goal_max in (("0.4.0", goal), ("unchecked", 1.1)):
                # Neighboring calls share the machine's speed, which varies by more than these goals allow.
                ratios = map(operator.truediv, seconds["now"], seconds[other], strict=False)
                report.ratio(f"{what} to {other}", statistics.median(ratios), goal_max=goal_max)


def _imported(folder: Path) -> dict[str, pa.Table]:
    """Return the recording's rows by table. Trades get their value, which live ones have."""
    lake = lake_in(folder)
    config = folder / "import.toml"
    config.write_text(f'[job]\ncatalog_uri = "{lake.catalog_uri}"\nwarehouse = "{lake.warehouse}"\n')
    relay = [sys.executable, "-c", "from relay.cli import main; main()"]
    subprocess.run([*relay, "import", str(_RECORDING), f"--config={config}"], check=True, capture_output=True)
    series = {}
    for storage in (TICK.storage, QUOTE.storage, BOOK.storage):
        series[storage.table] = contents(lake, storage.table, key=(storage.number,)).cast(storage.columns)
    trades = series[TICK.storage.table]
    values = [row["price"] * row["amount"] for row in trades.select(["price", "amount"]).to_pylist()]
    series[TICK.storage.table] = _with(trades, "quote_amount", pa.array(values, STORED_NUMBER))
    return series


def _store(lake: TableSettings, series: Mapping[str, pa.Table], days: int) -> None:
    writer = BulkWriter(lake)
    for table, rows in series.items():
        view = writer.view(table, _TICKER)
        writer.commit(view, [file for day in range(days) for file in view.write(_later(rows, day * DAY_NS))])
    compact_all(lake)


def _later(rows: pa.Table, shift_ns: int) -> pa.Table:
    shift_us = shift_ns // 1_000
    shifts = {"time_ns": shift_ns, "received_ns": shift_ns, "time": shift_us, rows.column_names[1]: shift_us}
    for name, shift in shifts.items():
        rows = _with(rows, name, pc.add(rows[name].cast(pa.int64()), shift))
    return rows


def _with(rows: pa.Table, name: str, values: pa.Array) -> pa.Table:
    field = rows.schema.field(name)
    return rows.set_column(rows.column_names.index(name), field, values.cast(field.type))


def _reads(client: Client, first_ns: int, last_ns: int, days: int) -> dict[str, Callable[[], object]]:
    whole: dict[str, Any] = {"start": first_ns, "end": last_ns + (days - 1) * DAY_NS, "unit": "ns"}
    first_day: dict[str, Any] = whole | {"end": last_ns}
    return {
        "trades": lambda: client.ticks(_TICKER, **whole).to_arrow(),
        "quotes": lambda: client.quotes(_TICKER, **whole).to_arrow(),
        "a book at a moment": lambda: client.book(_TICKER, at=(first_ns + last_ns) // 2, unit="ns", depth=10),
        "book samples": lambda: client.book_samples(_TICKER, every="1s", depth=10, **first_day).to_arrow(),
        "raw book rows": lambda: client.records(_TICKER, kind=BOOK.name, **whole).to_arrow(),
    }


def _cpu(ways: Mapping[str, Callable[[], object]], *, rounds: int) -> dict[str, list[float]]:
    """Return the CPU seconds of each way in each round. Their order alternates."""
    seconds = {name: list[float]() for name in ways}
    for turn in range(rounds):
        for name in sorted(ways, reverse=turn % 2 == 1):
            began = time.process_time()
            ways[name]()
            seconds[name].append(time.process_time() - began)
    return seconds
