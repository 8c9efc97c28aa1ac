"""How small are stored ticks, and how fast are they read and replayed, against pyarrow and Databento's client?

``STORED_TRADES`` names a recording for the sizes: a Parquet file with timestamp (ms), id, side, price and amount.
"""

from __future__ import annotations

import gzip
import importlib
import json
import logging
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from benchmarks.processes import RELAY, endpoint, running
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Report
from benchmarks.trades import DAY_NS, START_NS, announced, invented, tick_rows
from relay.model.scaled import plain_text
from relay.tables import TableSettings
from relay.tables.filters import stored_time
from relay.tables.iceberg.data_files import write_file
from relay.tables.iceberg.files import SyncedFileIO, plain_path
from relay.tables.rows.decimal_columns import as_floats
from relay.tables.schema import TICKS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay_client import Client, ClientSettings

__all__ = ["run"]

_ONE, _MANY = "BTC/USDT.BINANCE", [f"C{index:02}/USDT.BINANCE" for index in range(20)]
_DAYS = 10
_RANGE: dict[str, Any] = {"start": stored_time(START_NS), "end": stored_time(START_NS + _DAYS * DAY_NS)}
_PEER = "databento==0.88.0"
_DBN_TRADE = np.dtype(
    "u1,u1,<u2,<u4,<u8,<i8,<u4,S1,S1,u1,u1,<u8,<i4,<u4"
)  # length, rtype, publisher, instrument, ts_event, price, size, action, side, flags, depth, ts_recv, delta, sequence


def run(*, quick: bool) -> Report:
    """Store ten million trades of one ticker and as many of twenty, and read them in every way."""
    count, rounds = (400_000, 1) if quick else (10_000_000, 3)
    report = Report(
        "stored",
        str(__doc__).splitlines()[0],
        layout="the SDK with a gateway that names the tables; `relay reader` over loopback; a warm page cache",
        durability="nothing is written while it is measured",
    )
    logging.getLogger("relay_client").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        where = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
        databento, writer = _install_peer(folder / "peer"), BulkWriter(where)
        _sizes(report, writer, folder)
        one, many = _store(writer, [_ONE], count), _store(writer, _MANY, count // len(_MANY))
        with announced(where, folder) as settings, Client(settings=settings) as client:
            _write_dbn(client.batches(_ONE, **_RANGE), dbn := folder / "trades.dbn.zst")
            _reads(report, client, settings, where, one, rounds, lambda: databento.DBNStore.from_file(dbn).to_df())
            _replays(report, client, many, rounds, lambda: databento.DBNStore.from_file(dbn))
            _processes(report, settings, folder)
    return report


def _install_peer(folder: Path) -> Any:
    """It is no dependency of the product. What this environment has already comes first on the path."""
    uv = [str(Path(sys.executable).with_name("uv")), "pip", "install", "-q", f"--python={sys.executable}"]
    subprocess.run([*uv, f"--target={folder}", _PEER], check=True)
    sys.path.append(str(folder))
    return importlib.import_module("databento")


def _store(writer: BulkWriter, tickers: list[str], count: int) -> list[str]:
    files, daily = [], count // _DAYS
    view = writer.view(TICKS_TABLE, tickers[0])
    for day in range(_DAYS):
        at = {"first": 1 + day * daily, "start_ns": START_NS + day * DAY_NS, "span_ns": DAY_NS}
        files += view.write(pa.concat_tables(invented(ticker, daily, **at) for ticker in tickers))
    writer.commit(view, files)
    return [plain_path(file.file_path) for file in files]


def _write_dbn(batches: Iterable[pa.RecordBatch], path: Path, *, size_decimals: int = 5) -> None:
    dbn = importlib.import_module("databento_dbn")
    symbols = {"stype_in": dbn.SType.RAW_SYMBOL, "stype_out": dbn.SType.INSTRUMENT_ID}
    with importlib.import_module("zstandard").open(path, "wb") as file:
        file.write(dbn.Metadata(dataset="BENCH", start=0, schema=dbn.Schema.TRADES, **symbols).encode())
        for batch in batches:
            prices, amounts = (as_floats(pa.chunked_array([batch[n]])).to_numpy() for n in ("price", "amount"))
            times, sides = batch["time_ns"].to_numpy(), np.where(np.asarray(batch["taker_buy"]), b"B", b"A")
            prices, amounts = np.rint(prices * 1e9), np.rint(amounts * 10**size_decimals)
            values = (
                12,
                0,
                1,
                1,
                times,
                prices,
                amounts,
                b"T",
                sides,
                0,
                0,
                times,
                0,
                batch["trade_number"].to_numpy(),
            )
            records = np.zeros(len(batch), _DBN_TRADE)
            for field, value in zip(_DBN_TRADE.names or (), values, strict=True):
                records[field] = value
            file.write(records.tobytes())


def _sizes(report: Report, writer: BulkWriter, folder: Path) -> None:
    if recording := os.environ.get("STORED_TRADES"):
        read = pq.read_table(recording)
        ids, times, sides = (read[name].to_numpy() for name in ("id", "timestamp", "side"))
        prices, amounts = (np.rint(read[name].to_numpy() * 1e8).astype(np.int64) for name in ("price", "amount"))
        rows = tick_rows(_ONE, ids, times * 10**6, prices, amounts, sides == "buy")
    else:
        rows = invented(_ONE, 100_000, first=1, start_ns=START_NS, span_ns=DAY_NS // 17)
    metadata = writer.view(TICKS_TABLE, _ONE).metadata
    path = write_file(metadata, rows, SyncedFileIO(), None, is_compact=True).file_path
    footer = pq.read_metadata(plain_path(path))
    groups = [footer.row_group(index) for index in range(footer.num_row_groups)]
    columns = Counter[str]()
    for column in (group.column(place) for group in groups for place in range(group.num_columns)):
        columns[column.path_in_schema] += column.total_compressed_size
    cells = zip(
        *(rows[name].to_pylist() for name in ("trade_number", "time_ns", "price", "amount", "taker_buy")), strict=True
    )
    lines = (f"{n},{ns // 10**6},{plain_text(p)},{plain_text(a)},{int(buy)}\n" for n, ns, p, a, buy in cells)
    _write_dbn(rows.to_batches(), folder / "sizes.dbn.zst", size_decimals=0 if recording else 5)
    sizes = {
        "stored": Path(plain_path(path)).stat().st_size,
        "csv_gzip": len(gzip.compress("".join(lines).encode(), 6)),
        "dbn_zstd": (folder / "sizes.dbn.zst").stat().st_size,
    }
    report.add(
        f"bytes a tick, {'recorded' if recording else 'invented'}", **{k: v / len(rows) for k, v in sizes.items()}
    )
    report.ratio("bytes_to_csv_gzip", sizes["stored"] / sizes["csv_gzip"], goal_max=0.7)
    report.ratio("bytes_to_dbn", sizes["stored"] / sizes["dbn_zstd"], goal_max=1.0)
    report.notes["bytes a tick by column"] = {name: round(size / len(rows), 2) for name, size in columns.most_common(5)}


def _timed(report: Report, ways: Mapping[str, Callable[[], int]], rounds: int) -> list[tuple[float, float]]:
    """Return the median seconds and the rate of each. They alternate, so that all see the same machine."""
    taken: dict[str, list[tuple[float, float, int]]] = {name: [] for name in ways}
    for _ in range(rounds):
        for name, way in ways.items():
            began, cpu = time.perf_counter(), time.process_time()
            rows = way()
            taken[name].append((time.perf_counter() - began, time.process_time() - cpu, rows))
    medians = {name: statistics.median_low(turns) for name, turns in taken.items()}
    for name, (seconds, cpu, rows) in medians.items():
        report.add(name, rows=rows, seconds=seconds, cpu_seconds=cpu, per_second=int(rows / seconds))
    return [(seconds, rows / seconds) for seconds, _, rows in medians.values()]


def _plain(paths: list[str]) -> int:
    return len(pq.ParquetDataset(paths, partitioning=None).read())


def _reads(
    report: Report,
    client: Client,
    settings: ClientSettings,
    where: TableSettings,
    paths: list[str],
    rounds: int,
    peer_frame: Callable[[], Any],
) -> None:
    address = endpoint()
    given = {"ENDPOINT": address, "CATALOG_URI": where.catalog_uri, "WAREHOUSE": where.warehouse, "STATUS_PORT": "0"}
    environment = {f"RELAY_READER_{name}": value for name, value in given.items()}
    with (
        running([*RELAY, "reader"], log=Path(plain_path(where.warehouse)).with_name("log"), environment=environment),
        Client(settings=settings.model_copy(update={"reader_endpoint": address})) as remote,
    ):
        remote.ticks(_ONE, limit=1, **_RANGE)
        ways = {
            "pyarrow to Arrow": lambda: _plain(paths),
            "ticks() to Arrow": lambda: len(client.ticks(_ONE, **_RANGE).to_arrow()),
            "ticks() to Arrow, through the reader": lambda: len(remote.ticks(_ONE, **_RANGE).to_arrow()),
            "ticks().to_df()": lambda: len(client.ticks(_ONE, **_RANGE).to_df()),
            "Databento's to_df()": lambda: len(peer_frame()),
        }
        plain, direct, through, frame, peer = (seconds for seconds, _ in _timed(report, ways, rounds))
    report.ratio("arrow_to_pyarrow", direct / plain, goal_max=1.3)
    report.ratio("arrow_through_the_reader_to_pyarrow", through / plain, goal_max=1.5)
    report.ratio("floats_to_databento", frame / peer, goal_max=1.0)


def _replays(report: Report, client: Client, paths: list[str], rounds: int, peer: Callable[[], Any]) -> None:
    def first() -> int:
        with client.replay(_MANY, **_RANGE) as player:
            return len(next(player.batches()))

    def objects() -> int:
        player: Any = client.replay(_MANY, numbers="scaled", **_RANGE)
        for tick in player:
            _ = tick.time_ns, tick.price, tick.amount
        return int(player.counters()["received"])

    def peer_objects() -> int:
        for record in peer():
            _ = record.ts_event, record.price, record.size
        return int(record.sequence)

    ways = {
        "pyarrow, 20 tickers": lambda: _plain(paths),
        "replay, the first batch": first,
        "replay in batches": lambda: sum(map(len, client.replay(_MANY, **_RANGE).batches())),
        "replay as objects, scaled": objects,
        "iterating Databento's DBNStore": peer_objects,
    }
    plain, start, batches, ours, theirs = _timed(report, ways, rounds)
    report.ratio("batches_rate_to_pyarrow", batches[1] / plain[1], goal_min=0.5)
    report.ratio("first_item_to_pyarrow", start[0] / plain[0], goal_max=0.1)
    report.ratio("objects_rate_to_databento", ours[1] / theirs[1], goal_min=1.0)


def _processes(report: Report, settings: ClientSettings, folder: Path) -> None:
    def replayed(case: str, days: float, way: str, release: Mapping[str, str] | None = None) -> dict[str, int]:
        arguments = (
            settings.request_port,
            settings.subscribe_port,
            START_NS,
            START_NS + int(days * DAY_NS),
            way,
            *_MANY,
        )
        command = [sys.executable, "-P", str(Path(__file__).with_name("replay_process.py")), *map(str, arguments)]
        found: dict[str, int] = json.loads(subprocess.check_output(command, env={**os.environ, **(release or {})}))
        report.add(case, **found)
        return found

    short, long = (replayed(f"replay in batches, {days} days", days, "batches") for days in (1, _DAYS))
    report.ratio("peak_memory_at_ten_times_the_range", long["peak_mib"] / short["peak_mib"], goal_max=1.2)
    ours = replayed("replay as objects, Decimal", 1, "objects")
    if (release := install_release(folder / "release")) is None:
        report.notes["release"] = f"not measured: this clone lacks commit {RELEASE}"
        return
    theirs = replayed("the same with the last release", 1, "objects", release)
    report.ratio("decimal_objects_rate_to_release", ours["per_second"] / theirs["per_second"], goal_min=10)
