"""The ranking and the overview of 100 assets on ten exchanges, beside the ranking of release 0.6.0."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
from itertools import islice, product
from pathlib import Path
from statistics import median
from string import ascii_uppercase

import pyarrow as pa

from benchmarks.processes import RELAY, endpoint, running
from benchmarks.release import install_release
from benchmarks.report import Report
from benchmarks.tables.research_assets import invented_rows, with_ticker
from benchmarks.trades import DAY_NS, START_NS, announced
from relay.model.kinds.registry import DERIVATIVE, FUNDING
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.tables.store.bulk import BulkWriter
from spark_jobs.assets.upkeep import AssetUpkeep
from spark_jobs.runtime.settings import JobSettings

__all__ = ["measure_overview"]

_RELEASE = "b020e08d"
_EXCHANGES = ("BINANCE", "OKX", "BYBIT", "GATE", "BITGET", "KUCOIN", "MEXC", "DERIBIT", "HYPERLIQUID", "KRAKENFUTURES")
_MINUTES = 10
_END_NS = START_NS + 32 * DAY_NS
_PROGRAM = """
import json, sys, time
import psutil
from relay.tables.assets.query import AssetQuery
from relay_client import Client, ClientSettings
from relay_client.assets import flows
from relay_client.common.flow import run
reader = psutil.Process(int(sys.argv[4]))
with Client(settings=ClientSettings(**json.loads(sys.argv[3]))) as client:
    for _ in range(3):
        began = time.process_time() + sum(reader.cpu_times()[:2])
        run(getattr(flows, sys.argv[1])(client._context, AssetQuery(""), int(sys.argv[2]), timeout_s=600))
        print(time.process_time() + sum(reader.cpu_times()[:2]) - began)
"""


def measure_overview(report: Report, folder: Path, *, quick: bool) -> None:
    """Store ten minutes of derivative tickers and a month of funding, and count the CPU of client and reader."""
    folder.mkdir()
    settings = JobSettings(catalog_uri=f"sqlite:///{folder}/catalog.db", warehouse=f"file://{folder}/warehouse")
    bases = ["Q" + "".join(letters) for letters in islice(product(ascii_uppercase, repeat=2), 3 if quick else 100)]
    _store(settings, [f"{base}/USDT:USDT.{exchange}" for base in bases for exchange in _EXCHANGES])
    ours = {name: _cpu_seconds(settings, folder, name, {}) for name in ("read_funding_spreads", "read_overview")}
    for name, seconds in ours.items():
        report.add(f"{len(bases)} assets: {name}", cpu_seconds=seconds)
    if (release := install_release(folder / "release", _RELEASE)) is None:
        report.notes["the ranking of 0.6.0"] = f"not measured: this clone lacks commit {_RELEASE}"
        return
    theirs = _cpu_seconds(settings, folder, "read_funding_spreads", release)
    report.add(f"{len(bases)} assets: the ranking of 0.6.0", cpu_seconds=theirs)
    report.ratio("overview_cpu_to_release", ours["read_overview"] / theirs, goal_max=0.1)


def _store(settings: JobSettings, tickers: Sequence[str]) -> None:
    """Each minute is a commit, as a sink's files are before their compaction. Then let maintenance map the assets."""
    writer = BulkWriter(settings.tables())
    minutes = [Range(_END_NS - left * MINUTE_NS, _END_NS - (left - 1) * MINUTE_NS) for left in range(_MINUTES, 0, -1)]
    parts = [(DERIVATIVE, invented_rows(DERIVATIVE, 120, span, 120 * index)) for index, span in enumerate(minutes)]
    for kind, rows in [*parts, (FUNDING, invented_rows(FUNDING, 96, Range(START_NS, _END_NS)))]:
        view = writer.view(kind.storage.table, tickers[0])
        together = pa.concat_tables(with_ticker(rows, ticker) for ticker in sorted(tickers))
        writer.commit(view, list(view.write(together.combine_chunks())))
    with closing(AssetUpkeep(settings, Counters(), now_ns=_END_NS)) as upkeep:
        upkeep.poll(_END_NS + 2 * MINUTE_NS, stopping=threading.Event())
        while upkeep.is_busy:
            upkeep.poll(_END_NS + 2 * MINUTE_NS, stopping=threading.Event())


def _cpu_seconds(settings: JobSettings, folder: Path, flow: str, release: Mapping[str, str]) -> float:
    tables = settings.tables()
    address = endpoint()
    given = {"ENDPOINT": address, "CATALOG_URI": tables.catalog_uri, "WAREHOUSE": tables.warehouse, "STATUS_PORT": "0"}
    environment = {f"RELAY_READER_{key}": value for key, value in given.items()} | dict(release)
    with (
        announced(tables, folder) as client,
        running([*RELAY, "reader"], log=folder / "reader.log", environment=environment) as reader,
    ):
        ports = client.model_dump(include={"request_port", "subscribe_port"}) | {"reader_endpoint": address}
        arguments = [flow, str(_END_NS - MINUTE_NS), json.dumps(ports), str(reader.pid)]
        done = subprocess.run(
            [sys.executable, "-c", _PROGRAM, *arguments],
            env=os.environ | release,
            check=True,
            stdout=subprocess.PIPE,
            text=True,
        )
    return round(median(map(float, done.stdout.split())), 2)
