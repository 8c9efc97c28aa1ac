"""How fast does the whole platform store a day of books, ten million trades and a year of bars from an exchange?

Each fetch is timed until the SDK's call returns, after a small one has warmed the platform up.
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
import zipfile
from pathlib import Path

import ccxt
import psutil
import pyarrow.csv
import pyarrow.parquet as pq

from benchmarks.platform_process import running_platform
from benchmarks.processes import endpoint, running
from benchmarks.report import Report
from benchmarks.tables.archive_books import STEP_MS, converted_by_hftbacktest, write_books
from benchmarks.tables.archive_exchange import DAY_MS, START_MS, TRADES_A_DAY, write_candles, write_trades
from relay.supervisor.folder.data_folder import read_state
from relay_client import Client

__all__ = ["run"]

_TICKER = "BTC/USDT.BINANCE"
_CONTRACT = "BTC/USDT:USDT.BYBIT"
_MINUTE_MS = 60_000


def run(*, quick: bool) -> Report:
    """Measure on one platform. The books come first, because a peak of memory cannot be reset."""
    report = Report(
        "archives",
        str(__doc__).splitlines()[0],
        layout="`relay up` and the SDK; a stand-in in a process of its own answers after 100 ms",
        durability="every file is synced before its commit",
    )
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        port = endpoint().rpartition(":")[2]
        url = f"http://127.0.0.1:{port}"
        own = {
            "binance": {"base_url": url, "archive_url": url},
            "bybit": dict.fromkeys(("base_url", "trades_url", "books_archive_url"), url),
        }
        settings = {
            "RELAY_INGESTOR_EXCHANGE": json.dumps(own),
            "RELAY_UP_EXCHANGES": '["BINANCE", "BYBIT"]',
            "RELAY_UP_WEB": "false",
        }
        with (
            running(
                [sys.executable, "-m", "benchmarks.tables.archive_exchange", name, port], log=folder / "exchange.log"
            ),
            running_platform(folder / "data", release={}, settings=settings) as ports,
            Client(request_port=int(ports["request"]), subscribe_port=int(ports["subscribe"])) as client,
        ):
            _measure_books(report, client, folder, lines=20_000 if quick else DAY_MS // STEP_MS)
            _measure_trades(report, client, folder, days=1 if quick else 10)
            _measure_bars(report, client, folder, url, months=1 if quick else 12)
    return report


def _measure_books(report: Report, client: Client, folder: Path, *, lines: int) -> None:
    sizes = 1_000, lines // 10, lines
    starts = [START_MS + (30 + 2 * index) * DAY_MS for index in range(3)]
    files = [write_books(folder, start_ms, size) for start_ms, size in zip(starts, sizes, strict=True)]
    _fetch_books(client, starts[0], sizes[0])
    _fetch_books(client, starts[1], sizes[1])
    tenth = _peak_bytes(folder / "data")
    ours_s = _fetch_books(client, starts[2], lines)
    whole = _peak_bytes(folder / "data")
    peer_s = converted_by_hftbacktest(files[2], lines, warm_up=files[0])
    report.add(f"{lines:,} book updates, s", platform=ours_s, hftbacktest=peer_s)
    report.add("peak memory of ingestor and jobs for books, MB", tenth=tenth / 1e6, whole=whole / 1e6)
    report.ratio("books_time_to_hftbacktest", ours_s / peer_s, goal_max=0.25)
    report.ratio("memory_for_ten_times_the_books", whole / tenth, goal_max=1.2)


def _measure_trades(report: Report, client: Client, folder: Path, *, days: int) -> None:
    files = write_trades(folder, days + 1)
    _fetch(client, days, days + 1)
    ours_s = _fetch(client, 0, days)
    plain_s = _converted_by_pyarrow(files[:days], folder / "plain.parquet")
    report.add(f"{days * TRADES_A_DAY:,} trades, s", platform=ours_s, pyarrow=plain_s)
    report.ratio("archived_trades_time_to_pyarrow", ours_s / plain_s, goal_max=2.5)


def _measure_bars(report: Report, client: Client, folder: Path, url: str, *, months: int) -> None:
    """The archive has the months of one year, so those of the next come by REST."""
    end_ms = write_candles(folder, months)
    length_ms = end_ms - START_MS
    later_ms = START_MS + 400 * DAY_MS
    client.history(_TICKER, start=later_ms - 2 * DAY_MS, end=later_ms - DAY_MS, unit="ms")
    files_s = _fetch_bars(client, START_MS, length_ms)
    rest_s = _fetch_bars(client, later_ms, length_ms)
    paged_s = _paged_by_ccxt(url, end_ms, length_ms // _MINUTE_MS)
    report.add(f"{length_ms // _MINUTE_MS:,} bars, s", rest=rest_s, files=files_s, ccxt=paged_s)
    report.ratio("rest_bars_speed_to_ccxt", paged_s / rest_s, goal_min=4)
    report.ratio("archived_bars_speed_to_ccxt", paged_s / files_s, goal_min=5)


def _fetch_books(client: Client, start_ms: int, lines: int) -> float:
    end_ms = start_ms + (lines - 1) * STEP_MS
    began = time.perf_counter()
    client.fetch_records(_CONTRACT, kind="book", start=start_ms, end=end_ms, unit="ms")
    taken = time.perf_counter() - began
    stored = client.completeness(_CONTRACT, kind="book", start=start_ms, end=end_ms, unit="ms")
    if stored.stored < lines - 1 or not stored.is_complete:
        raise RuntimeError(f"expected every update, got {stored}")
    return taken


def _fetch_bars(client: Client, start_ms: int, length_ms: int) -> float:
    began = time.perf_counter()
    bars = client.history(_TICKER, start=start_ms, end=start_ms + length_ms, unit="ms")
    if len(bars) != length_ms // _MINUTE_MS:
        raise RuntimeError(f"expected every bar, got {bars}")
    return time.perf_counter() - began


def _fetch(client: Client, first_day: int, end_day: int) -> float:
    began, (start, end) = time.perf_counter(), (START_MS + day * DAY_MS for day in (first_day, end_day))
    client.fetch_ticks(_TICKER, start=start, end=end, unit="ms")
    taken, stored = time.perf_counter() - began, client.completeness(_TICKER, start=start, end=end, unit="ms")
    if (stored.stored, stored.is_complete) != ((end_day - first_day) * TRADES_A_DAY, True):
        raise RuntimeError(f"expected every trade, got {stored}")
    return taken


def _paged_by_ccxt(url: str, end_ms: int, expected: int) -> float:
    exchange = ccxt.binance({"options": {"fetchMarkets": {"types": ["spot"]}, "fetchCurrencies": False}})
    exchange.urls["api"] = dict.fromkeys(exchange.urls["api"], f"{url}/api/v3")
    exchange.load_markets()
    began, rows = time.perf_counter(), list[list[float]]()
    while (since_ms := START_MS + len(rows) * 60_000) < end_ms:
        rows += exchange.fetch_ohlcv("BTC/USDT", "1m", since_ms, 1_000, {"until": end_ms - 1})
    if len(rows) != expected:
        raise RuntimeError(f"ccxt got {len(rows)} bars, and the platform {expected}")
    return time.perf_counter() - began


def _converted_by_pyarrow(files: list[Path], target: Path) -> float:
    began, options = time.perf_counter(), pyarrow.csv.ReadOptions(autogenerate_column_names=True)
    for file in files:
        with zipfile.ZipFile(file) as content, content.open(content.namelist()[0]) as text:
            pq.write_table(pyarrow.csv.read_csv(text, options), target, compression="zstd")
    return time.perf_counter() - began


def _peak_bytes(data: Path) -> int:
    parts = [part for part in (read_state(data) or {})["parts"] if part["name"] in ("ingestor", "history")]
    processes = [
        one for part in parts for one in (psutil.Process(part["pid"]), *psutil.Process(part["pid"]).children())
    ]
    lines = (line for one in processes for line in Path(f"/proc/{one.pid}/status").read_text().splitlines())
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))
