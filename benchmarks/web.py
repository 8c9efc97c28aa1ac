"""What does the web server add to the SDK: time for stored history and for a step, and memory for subscribers?

``WEB_PARTS`` selects among ``history`` and ``steps``. The steps need Chromium.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import psutil
import pyarrow as pa
from websockets.asyncio.client import ClientConnection, connect

from benchmarks.bars import BASE_NS, MINUTE_NS, TICKER
from benchmarks.processes import RELAY, cpu_seconds, endpoint, running, wait_for
from benchmarks.report import Report
from benchmarks.tables.read_bars import store_bars
from benchmarks.web_steps import measure_steps, store_day
from relay.model.times import format_ns
from relay.transport.ports import port_holder
from relay_client import Client
from tests.support.client_world import GatewayWorld, ready_world
from tests.support.feeds.live_world import BTC_TICK, LiveWorld
from tests.support.processes import free_port

__all__ = ["run"]

_SUBSCRIBERS = 200
_TICKS_A_SECOND = 1_000


def run(*, quick: bool) -> Report:
    """Read a day of bars, serve the subscribers, read larger ranges, then step through a stored day."""
    report = Report(
        "web",
        "What do stored history as Arrow and a step of the page cost, and how much memory do 200 subscribers take?",
        layout="a gateway and `relay web` as processes, for steps also Chromium and a reader; all else in this one",
        durability="nothing is written while it is measured",
    )
    parts = os.environ.get("WEB_PARTS", "history steps")
    if "history" in parts:
        _history(report, quick=quick)
    if "steps" in parts:
        _steps(report, hours=1 if quick else 24)
    return report


def _history(report: Report, *, quick: bool) -> None:
    sizes = (1_440,) if quick else (1_440, 100_000, 1_000_000)
    with tempfile.TemporaryDirectory() as folder, ready_world(Path(folder)) as world, world.client() as client:
        store_bars(world.tables, sizes[-1])
        with _server(world, Path(folder)) as (process, port), contextlib.closing(LiveWorld(world)) as live:
            _compare_reads(report, client, port, sizes[0])
            asyncio.run(_subscribe(report, live, process, port, seconds=1 if quick else 15))
            for size in sizes[1:]:
                _compare_reads(report, client, port, size)


def _steps(report: Report, *, hours: int) -> None:
    """The page and the SDK read through the reader, as under ``relay up``."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name) / "day"
        where = store_day(folder, hours)
        address = endpoint()
        given = {
            "ENDPOINT": address,
            "CATALOG_URI": where.catalog_uri,
            "WAREHOUSE": where.warehouse,
            "STATUS_PORT": "0",
        }
        environment = {f"RELAY_READER_{key}": value for key, value in given.items()}
        with (
            running([*RELAY, "reader"], log=folder / "reader.log", environment=environment),
            ready_world(folder) as world,
            world.client(reader_endpoint=address) as client,
            _server(world, folder, RELAY_CLIENT_READER_ENDPOINT=address) as (process, port),
        ):
            report.add("idle", rss_mebibytes=process.memory_info().rss >> 20)
            measure_steps(report, client, port, hours)


@contextlib.contextmanager
def _server(world: GatewayWorld, folder: Path, **more: str) -> Iterator[tuple[psutil.Process, int]]:
    port = free_port()
    relay = {f"RELAY_CLIENT_{name.upper()}_PORT": str(world.ports[name]) for name in ("request", "subscribe")}
    with running([*RELAY, "web", "--port", str(port)], log=folder / "web.log", environment=relay | more) as process:
        wait_for(lambda: port_holder(f":{port}"), what="the web server")
        yield process, port


def _compare_reads(report: Report, client: Client, port: int, count: int) -> None:
    span: dict[str, Any] = {"start": format_ns(BASE_NS), "end": format_ns(BASE_NS + count * MINUTE_NS), "fetch": False}
    direct, served = [], []
    for _ in range(9):
        with contextlib.closing(HTTPConnection("127.0.0.1", port)) as http:
            started = time.perf_counter()
            expected = client.history(TICKER, **span).to_arrow()
            between = time.perf_counter()
            http.request("GET", "/api/history?" + urlencode({"ticker": TICKER, "format": "arrow", **span}))
            found = pa.ipc.open_stream(http.getresponse()).read_all()
            served.append(time.perf_counter() - between)
            direct.append(between - started)
        if len(found) != count or not found.equals(expected):
            raise RuntimeError(f"expected the SDK's {count} bars over HTTP, got {len(found)} that differ")
        del expected, found
    sdk, web = statistics.median(direct), statistics.median(served)
    report.add(f"{count} bars", sdk_ms=round(sdk * 1e3, 1), http_ms=round(web * 1e3, 1))
    report.ratio(f"http_to_sdk_{count}_bars", web / sdk, goal_max=1.5)


async def _subscribe(report: Report, live: LiveWorld, process: psutil.Process, port: int, *, seconds: int) -> None:
    total, url = seconds * _TICKS_A_SECOND, f"ws://127.0.0.1:{port}/api/stream?" + urlencode({"topic": BTC_TICK})

    async def read_all(socket: ClientConnection) -> None:
        count = 0
        while count < total:
            count += str(await socket.recv()).count('"type": "tick"')
        await socket.close()

    readers = asyncio.gather(*[read_all(await connect(url, proxy=None)) for _ in range(_SUBSCRIBERS)])
    await asyncio.to_thread(live.until_subscribed, BTC_TICK)
    started, used, peak = time.monotonic(), cpu_seconds(process), 0
    for first in range(1, total, 10):
        live.trade(range(first, first + 10))
        peak = max(peak, process.memory_info().rss)
        await asyncio.sleep(started + first / _TICKS_A_SECOND - time.monotonic())
    await asyncio.wait_for(readers, 120)
    cores = (cpu_seconds(process) - used) / (time.monotonic() - started)
    report.add(f"{_SUBSCRIBERS} subscribers, every tick delivered", rss_mebibytes=peak >> 20, cores=round(cores, 2))
    report.ratio("memory_to_300_mebibytes", peak / (300 << 20), goal_max=1)
