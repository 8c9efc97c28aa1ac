"""``relay doctor --live`` against stand-ins over TLS, healthy and with each fault."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import os
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from aiohttp import web
from click.testing import CliRunner

from ingestors.clock import system_clock
from ingestors.doctor import examination, run
from ingestors.doctor.findings import Findings, add_low_evidence_failures
from ingestors.doctor.history import HistoryChecks, check_clock_offset
from ingestors.exchanges.binance import fills
from ingestors.exchanges.binance import socket as binance_socket
from ingestors.exchanges.binance.stand_in.sbe import SIMULATED_KEY
from ingestors.settings import IngestorSettings
from ingestors.simulation import archive_files
from ingestors.simulation.captures import is_capture, load_captures
from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind
from relay.cli.doctor import command
from relay.errors import SettingsError
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import bench
from tests.support.feeds.live import SECOND_NS, lift_budget
from tests.support.tls import ISSUER, certificate, over_tls

BUSY = {"binance": "BTC/USDT", "kraken": "BTC/USD", "coinbase": "BTC/USD"}
CHECKS = {"REST route", "tick route", "clock", "markets", "bars", "minute", "oldest bar", "statistics"}
CHECKS |= {"tick stream", "tick refetch", "names", "unusual markets"}


@pytest.fixture(autouse=True)
def pem(tmp_path, monkeypatch):
    def unlimited(*arguments, **named):
        lift_budget(exchange := opening(*arguments, **named))
        return exchange

    opening, path = examination.open_exchange, certificate(tmp_path)
    monkeypatch.setattr(examination, "open_exchange", unlimited)
    monkeypatch.setenv("SSL_CERT_FILE", str(path))
    return path


@contextlib.asynccontextmanager
async def exchanges(pem, **faults):
    async with SimulatedExchange(limits=GENEROUS, **faults) as server, over_tls(server.port, pem) as url:
        for name, symbol in BUSY.items():
            server.drive(name, symbol, 50)
        yield url


async def examine(url, *names, settings=None, **more):
    given = IngestorSettings(simulation_url=url, **settings or {})
    more = {"listen_ns": SECOND_NS // 2, "deadline_seconds": 300} | more
    return {(one.exchange, one.name): one for one in await run.examine(given, names, **more)}


@pytest.mark.parametrize(
    ("ticker", "switch", "kinds"),
    [
        ("BTC/USDT.BYBIT", "bybit-archive", ["tick", "book"]),
        ("BTC/USDT:USDT.OKX", "okx-archive", ["tick", "book", "funding"]),
        ("BTC/USD:BTC.DERIBIT", "deribit-archive", ["tick"]),
        ("BTC/USDT:USDT.BINANCE", "binance-archive", ["tick", "funding", "openinterest", "mark", "index"]),
    ],
)
@in_loop
async def test_each_archive_that_is_switched_on_is_checked(ticker, switch, kinds, monkeypatch):
    monkeypatch.setattr(archive_files, "_DETAILED_NS", SECOND_NS)
    monkeypatch.setattr(archive_files, "_SUMMED_NS", archive_files.DAY_NS)

    async def states(*switches):
        used = bench(ticker.rpartition(".")[2], simulation_url=server.url, public_data=switches)
        exchange = used.exchange.of(ticker)
        found = Findings("", deadline=asyncio.get_running_loop().time() + 300)
        try:
            listing = await exchange.markets.find(ticker)
            checks = HistoryChecks(exchange, listing, now_ns=time.time_ns(), clock=system_clock())
            for name, check in checks.archives(listing):
                await found.check(name, check())
        finally:
            await used.exchange.close()
        return {one.name: one.state for one in found.all()}

    async with SimulatedExchange(limits=GENEROUS) as server:
        assert await states() == {}
        assert await states(switch) == {f"{kind} archive": "ok" for kind in kinds}
        for path in ("*.zip", "*.gz", "/history/*"):
            server.faults.add(HttpFault(kind=FaultKind.HTML, status=404, path=path))
        assert await states(switch) == {f"{kind} archive": "wrong" for kind in kinds}


def not_ok(found):
    assert all(one.remedy for one in found.values() if one.state != "ok")
    return {key: f"{one.state} {one.text}" for key, one in found.items() if one.state != "ok"}


@pytest.mark.parametrize(
    ("names", "settings"),
    [
        (("BINANCE", "KRAKEN", "COINBASE"), {}),
        (("BINANCE", "COINBASE"), {"coinbase_api": "advanced", "binance_stream": "aggTrade"}),
    ],
)
@in_loop
async def test_healthy_exchanges_pass_every_check_and_their_recording_can_be_replayed(pem, tmp_path, names, settings):
    path = tmp_path / "report.gz"
    async with exchanges(pem) as url:
        found = await examine(url, *names, settings=settings, record=path)
    assert not_ok(found) == {}
    assert set(found) >= {(name, check) for name in names for check in CHECKS} | {("BINANCE", "tick parsers")}
    assert all(f"issued by {ISSUER}" in one.text for one in found.values() if one.name.endswith("route"))
    assert is_capture(path)
    recordings = {one.ticker.exchange: one for one in load_captures(path)}
    for name in names:
        assert recordings[name].ticker.symbol == BUSY[name.lower()]
        assert len(recordings[name].times_ns) >= int(found[name, "tick refetch"].text.split()[0])
        assert abs(recordings[name].times_ns[-1] - time.time_ns()) < 86_400 * SECOND_NS


@in_loop
async def test_a_recording_holds_no_key_and_no_password(pem, tmp_path):
    pytest.importorskip("relay_accel")
    async with exchanges(pem) as url:
        settings = {"binance_transport": "sbe", "binance_api_key": SIMULATED_KEY}
        settings["binance_base_url"] = url.replace("//", "//me:hunter2@") + "/binance"
        found = await examine(url, "BINANCE", settings=settings, record=tmp_path / "report.gz")
    assert not_ok(found) == {}
    text = gzip.decompress((tmp_path / "report.gz").read_bytes()).decode() + str(found)
    assert "base64:" in text
    assert "exchangeInfo" in text
    assert SIMULATED_KEY not in text
    assert "hunter2" not in text


def rest(kind, path, **more):
    return {"faults": [HttpFault(kind, path=f"*/{path}", **more)]}


def sockets(kind, **more):
    return {"socket_faults": [SocketFault(kind, **more)]}


@pytest.mark.parametrize(
    ("faults", "check", "state", "words"),
    [
        (rest(FaultKind.HTML, "*", status=451), "REST route", "wrong", "blocked"),
        (rest(FaultKind.HTML, "exchangeInfo", status=404), "REST route", "wrong", "/api/v3/exchangeInfo"),
        (rest(FaultKind.BANNED, "*"), "REST route", "wrong", "418"),
        (rest(FaultKind.EMPTY, "klines"), "bars", "wrong", "got none"),
        (rest(FaultKind.OFF_GRID, "klines"), "bars", "warning", "off the grid"),
        (rest(FaultKind.LAGGING, "klines", delay_ms=900_000), "bars", "warning", "s ago"),
        (rest(FaultKind.TRUNCATED, "24hr"), "statistics", "wrong", "expected JSON"),
        (rest(FaultKind.EMPTY, "aggTrades"), "minute", "wrong", "no trades"),
        (rest(FaultKind.HTML, "*rades", status=401), "tick refetch", "wrong", "401"),
        (sockets(SocketFaultKind.REFUSE, status=451), "tick route", "wrong", "blocked"),
        (sockets(SocketFaultKind.REFUSE, status=502), "tick stream", "wrong", "502"),
        (sockets(SocketFaultKind.DISCONNECT, every_trades=2), "tick stream", "wrong", "lost"),
        (sockets(SocketFaultKind.DROP, every_trades=2), "tick stream", "wrong", "ids are missing"),
        (sockets(SocketFaultKind.BAD_JSON, every_trades=2), "tick stream", "wrong", "cannot be read"),
    ],
)
@in_loop
async def test_a_fault_is_found_by_its_check(pem, faults, check, state, words):
    async with exchanges(pem, **faults) as url:
        text = not_ok(await examine(url, "BINANCE"))["BINANCE", check]
    assert text.startswith(state)
    assert words in text


@pytest.mark.parametrize(
    ("module", "field", "change", "check", "words"),
    [
        (fills, "time_ns", 1_000, "tick refetch", "time is"),
        (fills, "price", 1, "tick refetch", "price is"),
        (fills, "amount", 1, "tick refetch", "amount is"),
        (fills, "taker_buy", -1, "tick refetch", "side is"),
        (binance_socket, "price", 1, "tick parsers", "parsers differ"),
        (binance_socket, "time_ns", -(10**18), "tick stream", "time unit"),
    ],
)
@in_loop
async def test_a_field_that_differs_between_two_sources_is_named(pem, monkeypatch, module, field, change, check, words):
    def altered(*arguments, **named):
        trade = make_trade(*arguments, **named)
        return msgspec.structs.replace(trade, **{field: getattr(trade, field) + change})

    make_trade = module.make_trade
    monkeypatch.setattr(module, "make_trade", altered)
    async with exchanges(pem) as url:
        assert words in not_ok(await examine(url, "BINANCE"))["BINANCE", check]


@in_loop
async def test_an_untrusted_certificate_fails_both_routes_and_leaves_the_rest_unknown(pem, monkeypatch):
    monkeypatch.delenv("SSL_CERT_FILE")
    async with exchanges(pem) as url:
        found = not_ok(await examine(url, "KRAKEN"))
    assert {name for (_, name), text in found.items() if "is not trusted" in text} == {
        "REST route",
        "tick route",
        "book route",
        "quote route",
    }
    assert found["KRAKEN", "markets"].startswith("unknown")


@in_loop
async def test_sockets_without_a_trading_market_are_not_checked_with_the_market_of_others(pem, monkeypatch):
    def without_busy_market(name, definition_of=examination.definition_of):
        return replace(definition_of(name), busy_symbol="NONE/USD")

    monkeypatch.setattr(examination, "definition_of", without_busy_market)
    monkeypatch.setattr(examination, "segment_of", lambda _: "contracts")
    async with exchanges(pem) as url:
        found = await examine(url, "KRAKEN")
    assert found["KRAKEN", "markets"].state == "warning"
    assert "their feeds are not checked" in found["KRAKEN", "markets"].text
    assert ("KRAKEN", "tick stream") not in found


@in_loop
async def test_the_fallback_host_is_a_warning(pem):
    async with exchanges(pem) as url:
        settings = {"binance_base_url": "https://127.0.0.1:1", "binance_fallback_url": f"{url}/binance"}
        found = not_ok(await examine(url, "BINANCE", settings=settings))
    assert list(found) == [("BINANCE", "REST route")]
    assert "127.0.0.1 connection refused" in found["BINANCE", "REST route"]
    assert found["BINANCE", "REST route"].startswith("warning")


@in_loop
async def test_a_wrong_local_clock_fails_only_its_own_check(pem):
    clock = replace(system_clock(), wall_ns=lambda: time.time_ns() + 7_200 * SECOND_NS)
    async with exchanges(pem) as url:
        found = not_ok(await examine(url, "BINANCE", clock=clock))
    assert "ahead of" in found["BINANCE", "clock"]
    assert [name for (_, name), text in found.items() if text.startswith("wrong")] == ["clock"]


@pytest.mark.parametrize(("server", "state"), [(96, "wrong"), (97, "ok"), (112, "ok"), (113, "wrong")])
def test_a_slow_answer_is_no_evidence_against_the_clock(server, state):
    assert check_clock_offset(100 * SECOND_NS, server * SECOND_NS, 110 * SECOND_NS).state == state


@in_loop
async def test_checks_that_run_out_of_time_are_unknown_and_no_success(pem):
    async with exchanges(pem) as url:
        found = await examine(url, "COINBASE", deadline_seconds=0)
    assert {one.state for one in found.values()} == {"unknown"}
    reached = [one._replace(state="ok") if "route" in one.name else one for one in found.values()]
    last = add_low_evidence_failures(reached, ["COINBASE"])[-1]
    assert (last.name, last.state) == ("evidence", "wrong")
    checked = [*reached, last._replace(name="tick stream", state="ok")]
    assert add_low_evidence_failures(checked, ["COINBASE"]) == checked


@in_loop
async def test_an_exchange_through_ccxt_has_each_period_tried_and_a_mistyped_one_is_reported():
    pytest.importorskip("ccxt")
    periods = {"1m": 60, "5m": 300, "15m": 900, "60m": 3_600, "4h": 14_400, "1d": 86_400}
    listed, names = int(time.time()) // 86_400 * 86_400 - 9 * 86_400, {"symbol": "BTCUSDT", "baseAsset": "BTC"}

    def answer(request):
        query, now = request.query, int(time.time())
        if not request.path.endswith("/klines"):
            return {
                "time": {"serverTime": now * 1_000},
                "exchangeInfo": {
                    "symbols": [{**names, "quoteAsset": "USDT", "status": "1", "isSpotTradingAllowed": True}]
                },
                "24hr": [{"symbol": "BTCUSDT", "lastPrice": "2"}],
            }.get(request.path.rpartition("/")[2], {})
        if (period := periods.get(query["interval"])) is None:
            return web.json_response({"msg": "Invalid interval.", "code": -1121}, status=400)
        first = -(-max(int(query["startTime"]) // 1_000, listed) // period) * period
        starts = range(first, min(int(query["endTime"]) // 1_000, now), period)[: int(query["limit"])]
        return [[at * 1_000, "1", "2", "1", "2", "1", (at + period) * 1_000, "1"] for at in starts]

    async with stand_in(answer) as server:
        found = await examine(server.url, "MEXC", "MEXX", settings={"exchange": {"mexc": {"base_url": server.url}}})
    assert set(not_ok(found)) == {("MEXC", "periods"), ("MEXX", "settings")}
    assert "1800 s is refused" in found["MEXC", "periods"].text
    assert time.strftime("%Y-%m-%d", time.gmtime(listed)) in found["MEXC", "oldest bar"].text


@in_loop
async def test_a_recording_replaces_no_file(tmp_path):
    (tmp_path / "old.gz").write_text("kept")
    for name in ("old.gz", "report.txt"):
        with pytest.raises(SettingsError, match="a new file"):
            await examine("http://127.0.0.1:1", "BINANCE", record=tmp_path / name)
    assert (tmp_path / "old.gz").read_text() == "kept"
    assert "add --live" in CliRunner().invoke(command, ["--record", "x.gz"]).output


@in_loop
async def test_the_command_prints_a_line_for_each_check_of_the_exchanges_of_relay_up_and_fails(pem):
    async def doctor(*arguments):
        process = await asyncio.create_subprocess_exec(
            *(Path(sys.executable).with_name("relay"), "doctor", "--live", *arguments),
            env=os.environ | {"RELAY_INGESTOR_SIMULATION_URL": url, "RELAY_UP_EXCHANGES": "COINBASE"},
            stdout=asyncio.subprocess.PIPE,
        )
        return (await process.communicate())[0].decode(), process.returncode

    async with exchanges(pem, **rest(FaultKind.HTML, "*", status=451)) as url:
        (text, code), (as_json, json_code) = await doctor(), await doctor("--json")
    assert (code, json_code) == (1, 1)
    rows = json.loads(as_json)
    assert [line.split()[:2] for line in text.splitlines()] == [[row["state"], "COINBASE"] for row in rows]
    assert rows[0]["remedy"] in text.splitlines()[0]


def test_an_exchange_and_a_data_kind_of_another_package_are_checked_too(tmp_path):
    (package := tmp_path / "toy-1.dist-info").mkdir()
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: toy\nVersion: 1\n")
    (package / "entry_points.txt").write_text(
        "[relay.exchanges]\nTOY = tests.toy.exchange\n[relay.kinds]\nbid = tests.toy.bid\n"
    )
    code = """
from tests.integration.ingestors.test_doctor import *
async def main():
    async with SimulatedExchange() as server:
        server.drive("toy", "BTC/USD", 50)
        print(json.dumps({one.name: one.state for one in (await examine(server.url, "TOY")).values()}))
asyncio.run(main())
"""
    path = os.pathsep.join(map(str, (tmp_path, Path(__file__).parents[3])))
    printed = subprocess.check_output([sys.executable, "-c", code], env=os.environ | {"PYTHONPATH": path})
    found = json.loads(printed.splitlines()[-1])
    assert {found[name] for name in ("bid route", "bid stream", "tick stream", "tick refetch")} == {"ok"}
