"""How long does reading a million bars through the SDK take, against pyarrow on the same Parquet files?"""

from __future__ import annotations

import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.catalog import load_catalog

from benchmarks.bars import BASE_NS, MINUTE_NS, TICKER, bar_rows
from benchmarks.report import Report
from relay.model.ranges import Range
from relay.protocol.v1 import request_pb2
from relay.supervisor.planning.plan import RELAY
from relay.tables import TableSettings
from relay.tables.offsets import SourceOffsets
from relay.tables.schema import NAMESPACE, OHLC_TABLE
from relay.tables.writer import open_writable_tables

__all__ = ["run", "store_bars"]

_CHUNKS = 20
_OFFSETS = SourceOffsets("history", "bench", "bench")


def run(*, quick: bool) -> Report:
    """Measure the Arrow and the pandas way, whole and a day out of the middle."""
    count = 20_000 if quick else 1_000_000
    report = Report(
        "read_bars",
        "How long does reading a million bars through the SDK take, against pyarrow on the same Parquet files?",
        layout="the SDK with PyIceberg and pyarrow within; `relay reader` over loopback; a warm page cache",
        durability="nothing is written while it is measured",
    )
    with tempfile.TemporaryDirectory() as folder:
        where = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
        store_bars(where, count)
        _measure(report, where, count, rounds=1 if quick else 7)
        _measure_reader(report, where, count, rounds=1 if quick else 7)
    return report


def store_bars(where: TableSettings, count: int) -> None:
    tables = open_writable_tables(where)
    rows_each = count // _CHUNKS
    for index in range(_CHUNKS):
        bars = bar_rows(rows_each, first=index * rows_each, offset=index)
        tables.merge_bars(bars, reached=_OFFSETS.advanced({0: index + 1}), batch_id=index)


def _measure(report: Report, where: TableSettings, count: int, *, rounds: int) -> None:
    from relay_client.common.lake import Lake
    from relay_client.common.settings import ClientSettings

    lake = Lake(ClientSettings())
    reply = request_pb2.ProbeReply(catalog_uri=where.catalog_uri, warehouse=where.warehouse)
    paths = _paths(where)
    everything, day = Range(BASE_NS, BASE_NS + count * MINUTE_NS), 1_440 * MINUTE_NS
    middle = Range(BASE_NS + count // 2 * MINUTE_NS, BASE_NS + count // 2 * MINUTE_NS + day)

    def read(within: Range) -> pa.Table:
        with lake.reader(reply) as tables:
            return tables.read_bars_since(TICKER, 60, within=within)[0]

    def plain() -> pa.Table:
        return pq.ParquetDataset(paths, partitioning=None).read()

    def sorted_like_ours() -> pa.Table:
        return plain().sort_by("start")

    ways: dict[str, Callable[[], Any]] = {
        "pyarrow, Parquet files to Arrow": plain,
        "pyarrow, Parquet files to Arrow, sorted": sorted_like_ours,
        "SDK to Arrow": lambda: read(everything),
        "pyarrow, Parquet files to pandas (Arrow-backed)": lambda: _pandas(plain()),
        "SDK to pandas": lambda: _pandas(read(everything)),
        "SDK to Arrow, one day of it": lambda: read(middle),
    }
    # In alternation, so that both sides of a ratio see the same machine.
    turns = [{name: _seconds(way) for name, way in ways.items()} for _ in range(rounds)]
    taken = {name: statistics.median(turn[name] for turn in turns) for name in ways}
    for name, way in ways.items():
        found = way()
        expected = 1_440 if name.endswith("one day of it") else count
        if len(found) != min(expected, count):
            raise RuntimeError(f"{name}: expected {expected} bars, got {len(found)}")
        del found
        report.add(name, seconds=round(taken[name], 3), rows_per_second=int(expected / taken[name]))
    for kind, mine, theirs in (
        ("arrow", "SDK to Arrow", "pyarrow, Parquet files to Arrow"),
        ("pandas", "SDK to pandas", "pyarrow, Parquet files to pandas (Arrow-backed)"),
    ):
        report.ratio(f"{kind}_to_pyarrow", taken[mine] / taken[theirs], goal_max=1.3 if kind == "arrow" else 1.5)
    report.notes["files"] = f"{len(paths)} Parquet files"


def _measure_reader(report: Report, where: TableSettings, count: int, *, rounds: int) -> None:
    from relay.tables.reader import open_tables
    from relay_client.common.remote_tables import RemoteTables
    from relay_client.common.settings import ClientSettings

    with socket.create_server(("127.0.0.1", 0)) as free:
        endpoint = f"tcp://127.0.0.1:{free.getsockname()[1]}"
    given = {"ENDPOINT": endpoint, "CATALOG_URI": where.catalog_uri, "WAREHOUSE": where.warehouse, "STATUS_PORT": "0"}
    environment = os.environ | {f"RELAY_READER_{name}": value for name, value in given.items()}

    def read(tables: Any) -> pa.Table:
        return tables.read_bars_since(TICKER, 60, within=Range(BASE_NS, BASE_NS + count * MINUTE_NS))[0]

    with (
        subprocess.Popen([*RELAY, "reader"], env=environment, stderr=subprocess.DEVNULL) as reader,
        closing(RemoteTables([endpoint], ClientSettings())) as remote,
        closing(open_tables(where)) as direct,
    ):
        try:
            if not read(remote).equals(read(direct)):
                raise RuntimeError("the reader returned other bars than a direct read")
            pairs = [(_seconds(lambda: read(remote)), _seconds(lambda: read(direct))) for _ in range(rounds)]
            status = Path(f"/proc/{reader.pid}/status").read_text()
        finally:
            reader.terminate()
    remote_s, direct_s = (sorted(side)[rounds // 2] for side in zip(*pairs, strict=True))
    peak_mib = int(status.partition("VmHWM:")[2].split()[0]) // 1024
    report.add(
        "SDK to Arrow, through the reader",
        seconds=round(remote_s, 3),
        rows_per_second=int(count / remote_s),
        peak_mib=peak_mib,
    )
    report.ratio("reader_to_direct", remote_s / direct_s, goal_max=1.5)
    report.ratio("reader_peak_to_1_gib", peak_mib / 1024, goal_max=1.0)


def _paths(where: TableSettings) -> list[str]:
    catalog = load_catalog("lake", uri=where.catalog_uri, warehouse=where.warehouse)
    files = catalog.load_table((NAMESPACE, OHLC_TABLE)).inspect.data_files()
    return [unquote(urlsplit(path).path) for path in sorted(files["file_path"].to_pylist())]


def _pandas(table: pa.Table) -> Any:
    import pandas as pd

    kept = {f.type: pd.ArrowDtype(f.type) for f in table.schema if pa.types.is_decimal(f.type)}
    return table.to_pandas(types_mapper=kept.get).set_index("start")


def _seconds(work: Callable[[], object]) -> float:
    started = time.perf_counter()
    work()
    return time.perf_counter() - started
