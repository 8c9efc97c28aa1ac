"""The part of ``collector`` that fetches a year of bars and ten million trades through the whole platform."""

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

from benchmarks.archive_exchange import DAY_MS, START_MS, TRADES_A_DAY, write_candles, write_trades
from benchmarks.platform_process import running_platform
from benchmarks.processes import endpoint, running
from benchmarks.report import Report
from relay.supervisor.data_folder import read_state
from relay_client import Client

__all__ = ["measure_fetches"]

_TICKER = "BTC/USDT.BINANCE"


def measure_fetches(report: Report, *, quick: bool) -> None:
    """Add the rows. Each fetch is timed until the SDK's call returns, after a small one has warmed the platform up."""
    months, days = (1, 1) if quick else (12, 10)
    with tempfile.TemporaryDirectory() as name:
        folder, port = Path(name), endpoint().rpartition(":")[2]
        url, end_ms, files = f"http://127.0.0.1:{port}", write_candles(folder, months), write_trades(folder, days + 1)
        own = json.dumps({"binance": {"base_url": url, "archive_url": url}})
        settings = {"RELAY_INGESTOR_EXCHANGE": own, "RELAY_UP_EXCHANGES": '["BINANCE"]', "RELAY_UP_WEB": "false"}
        with (
            running([sys.executable, "-m", "benchmarks.archive_exchange", name, port], log=folder / "exchange.log"),
            running_platform(folder / "data", release={}, settings=settings) as ports,
            Client(request_port=int(ports["request"]), subscribe_port=int(ports["subscribe"])) as client,
        ):
            client.history(_TICKER, start=end_ms, end=end_ms + DAY_MS, unit="ms")
            began = time.perf_counter()
            bars = len(client.history(_TICKER, start=START_MS, end=end_ms, unit="ms"))
            bars_s, paged_s = time.perf_counter() - began, _paged_by_ccxt(url, end_ms, bars)

            _fetch(client, days, days + 1)
            one_day = _peak_bytes(folder / "data")
            trades_s, all_days = _fetch(client, 0, days), _peak_bytes(folder / "data")
        plain_s = _converted_by_pyarrow(files[:days], folder / "plain.parquet")
    report.add(f"{bars:,} bars, s", platform=bars_s, ccxt=paged_s)
    report.add(f"{days * TRADES_A_DAY:,} trades, s", platform=trades_s, pyarrow=plain_s)
    report.add("peak memory of ingestor and jobs, MB", one_day=one_day / 1e6, all_days=all_days / 1e6)
    report.ratio("year_of_bars_speed_to_ccxt", paged_s / bars_s, goal_min=5)
    report.ratio("archived_trades_time_to_pyarrow", trades_s / plain_s, goal_max=3)
    report.ratio("memory_for_ten_times_the_trades", all_days / one_day)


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
