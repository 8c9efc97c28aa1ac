"""A team's server: the commands of docs/containers.md, limits, a lost catalog, and a restore on new volumes."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable
from pathlib import Path

import httpx
import pyarrow.parquet as pq

from relay_client import Client, Priority, UserEvents
from tests.compose.stack import Stack
from tests.support.processes import wait_until

__all__ = ["VARIABLES", "check_team"]

_EXCHANGES = ("BINANCE", "KRAKEN", "COINBASE", "OKX", "BYBIT", "DERIBIT", "HYPERLIQUID")
_RECORDED = "BTC/USDT.OKX"
_IMPORTED = "XRP/ETH.BINANCE"
_TRADES = 180
_FIRST_MS = 1_570_752_000_000
VARIABLES = {
    "PUBLIC_HOST": "127.0.0.1",
    "EXCHANGES": ",".join(_EXCHANGES),
    "RELAY_MANAGER_RECORDINGS": json.dumps([{"ticker": _RECORDED}]),
    "NOTIFY_URLS": "json://127.0.0.1:9571",
}
_WEBHOOK = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(200)
        self.end_headers()
server = HTTPServer(("127.0.0.1", 9571), Handler)
server.timeout = 300
server.handle_request()
"""


def check_team(platform: Stack, files: Path, say: Callable[[str], None]) -> None:
    """Run the scenario in a project whose commands have the folder ``files``."""
    platform.key = files.parent / "alice.key"
    platform.key.touch(mode=0o600)
    platform.key.write_text(_keys(platform, "add", "alice/laptop", "--output", "-"))
    _keys(platform, "limit", "alice", "feeds=1")
    _up(platform)
    for what, step in (
        ("exchanges and recordings from variables", _check_variables),
        ("a user's limit, and the page", _check_limit_and_page),
        ("notifications", _check_notifications),
        ("import, export, SQL and a batch job", _check_files),
        ("backup and deletion", _check_backup_and_deletion),
        ("a lost catalog", _check_lost_catalog),
        ("a restore on new volumes", _check_restore),
    ):
        say(what)
        step(platform, files)


def _check_variables(platform: Stack, _files: Path) -> None:
    with Client(settings=platform.client_settings()) as client:
        for exchange in _EXCHANGES:
            assert client.symbols(exchange=exchange, timeout=300), exchange
    wait_until(lambda: _rows(platform, _RECORDED), what="recorded trades", deadline_s=300)
    assert _RECORDED in _command(platform, "data", "list")
    platform.run_python("ingestor", "import ccxt")


def _check_limit_and_page(platform: Stack, _files: Path) -> None:
    with Client(settings=platform.client_settings()) as client:
        client.recordings.add("ETH/USDT.BINANCE", kinds=["tick", "quote"])

        def is_limited() -> bool:
            [recording] = client.recordings.list()
            return any("feeds=1" in problem.reason for problem in recording.problems)

        wait_until(is_limited, what="the limit of feeds", deadline_s=120)
    token = _keys(platform, "token", "root/page").strip()
    address = f"http://127.0.0.1:{platform.ports['WEB_PORT']}/api/recordings"

    def on_the_page() -> set[str]:
        answer = httpx.get(address, headers={"Authorization": f"Bearer {token}"}, trust_env=False, timeout=60)
        return {one["name"] for one in answer.json()} if answer.is_success else set()

    assert wait_until(on_the_page, what="the token to be known") == {_RECORDED, "ETH/USDT.BINANCE"}


def _check_notifications(platform: Stack, _files: Path) -> None:
    _keys(platform, "add", "alice/notify", "--output", "/var/lib/relay/notify/user.key")
    platform.compose("--profile", "notify", "up", "-d", "--wait", "--no-build", "notify")
    with UserEvents(settings=platform.client_settings()) as events:
        events.send("rebalanced", "all is well", priority=Priority.CRITICAL)
        events.flush()
    assert "all is well" in platform.run_python("notify", _WEBHOOK)


def _check_files(platform: Stack, files: Path) -> None:
    lines = [f"{number + 1},0.0014,{number + 1},{_FIRST_MS + number * 1000},true" for number in range(_TRADES)]
    (files / "trades.csv").write_text("\n".join(["id,price,qty,time,is_buyer_maker", *lines]) + "\n")
    _command(platform, "import", "trades.csv", "--ticker", _IMPORTED)
    _command(platform, "import", "--undo", "trades.csv", "--yes")
    assert _rows(platform, _IMPORTED) == 0
    _command(platform, "import", "trades.csv", "--ticker", _IMPORTED)
    _command(platform, "export", _IMPORTED, "--output", "trades.parquet")
    assert pq.read_metadata(files / "trades.parquet").num_rows == _TRADES
    answer = _command(platform, "sql", "select count(*) from ticks", "--ticker", _IMPORTED, "--output", "-")
    assert list(csv.reader(answer.splitlines()))[1] == [str(_TRADES)]
    _command(platform, "job", "rebuild-bars", "--ticker", _IMPORTED, "--period", "1m", "--output", "bars")
    assert pq.read_table(files / "bars").num_rows >= 1


def _check_backup_and_deletion(platform: Stack, _files: Path) -> None:
    _command(platform, "backup", "backup")
    _command(platform, "data", "delete", _IMPORTED, "--end", "2019-10-11T00:01:00Z", "--yes")
    assert _rows(platform, _IMPORTED) == _TRADES - 60


def _check_lost_catalog(platform: Stack, _files: Path) -> None:
    before = _rows(platform, _RECORDED)
    platform.compose("--profile", "*", "down")
    platform.shell.run("docker", "volume", "rm", f"{platform.project}_catalog")
    assert "ticks: missing; now at" in _command(platform, "data", "rebuild-catalog")
    _up(platform)
    assert _rows(platform, _IMPORTED) == _TRADES - 60
    wait_until(lambda: _rows(platform, _RECORDED) > before, what="the recording to go on", deadline_s=300)


def _check_restore(platform: Stack, _files: Path) -> None:
    platform.compose("--profile", "*", "down", "--volumes")
    assert "restored the keys" in _command(platform, "restore", "backup")
    _up(platform)
    assert _rows(platform, _IMPORTED) == _TRADES
    with Client(settings=platform.client_settings()) as client:
        assert [one.name for one in client.recordings.list()] == ["ETH/USDT.BINANCE"]
    restored = _rows(platform, _RECORDED)
    wait_until(lambda: _rows(platform, _RECORDED) > restored, what="the recording to go on", deadline_s=300)
    assert _IMPORTED in _command(platform, "data", "list")


def _up(platform: Stack) -> None:
    platform.compose("up", "-d", "--wait", "--no-build")


def _command(platform: Stack, *arguments: str) -> str:
    return platform.read("run", "--rm", "-T", "commands", *arguments)


def _keys(platform: Stack, *arguments: str) -> str:
    return platform.read("run", "--rm", "-T", "keys", *arguments)


def _rows(platform: Stack, ticker: str) -> int:
    """Return the stored trades of a ticker, as Alice sees them."""
    with Client(settings=platform.client_settings()) as client:
        return sum(one.rows for one in client.inventory(ticker) if one.kind == "tick")
