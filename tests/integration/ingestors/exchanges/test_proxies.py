"""REST, sockets and ccxt reach a TLS stand-in through a proxy that asks for a password."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import gzip
import os
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web

from ingestors.doctor.run import examine
from ingestors.engine.outcomes import ExchangeError
from ingestors.settings import IngestorSettings
from relay.errors import SettingsError
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench, through_ccxt
from tests.support.feeds.live import listing, live_bench
from tests.support.processes import eventually

LOGIN = "me:s3cret%40x"
SOCKS = "socks5://me:s3cret@127.0.0.1:1"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Holds a certificate that only SSL_CERT_FILE vouches for, like that of a proxy which inspects traffic."""
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=x -addext"
    subprocess.run([*command.split(), "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True, capture_output=True)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "crt"))
    return tmp_path


@dataclass
class Route:
    """Addresses of the exchange and the proxy, the paths asked of the one, and the tunnels through the other."""

    exchange: str = ""
    proxy: str = ""
    asked: list[str] = field(default_factory=list)
    tunnels: int = 0


@contextlib.asynccontextmanager
async def route(folder: Path, password: str = "s3cret@x") -> AsyncIterator[Route]:
    made = Route()

    async def answer(request: web.BaseRequest) -> web.Response:
        made.asked.append(request.path)
        return web.json_response({"code": "200000", "data": 1_700_000_000_000, "result": {"unixtime": 1_700_000_000}})

    async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65_536):
                writer.write(data)

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if base64.b64encode(f"me:{password}".encode()) not in await reader.readuntil(b"\r\n\r\n"):
            writer.write(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            writer.close()
            return
        made.tunnels += 1
        far_reader, far_writer = await asyncio.open_connection(*runner.addresses[0])
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(pipe(reader, far_writer), pipe(far_reader, writer))

    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(folder / "crt", folder / "key")
    runner = web.ServerRunner(web.Server(answer), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    with contextlib.closing(await asyncio.start_server(tunnel, "127.0.0.1")) as proxy:
        made.exchange = f"127.0.0.1:{runner.addresses[0][1]}"
        made.proxy = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        try:
            yield made
        finally:
            await runner.cleanup()


async def ask_time(name: str, way: Route) -> int:
    url = f"https://{way.exchange}"
    used = bench(name, base_urls={"kraken": url}) if name == "KRAKEN" else through_ccxt(name, url)
    try:
        return await used.exchange.adapter.server_time_ns()
    finally:
        await used.exchange.adapter.close()


@pytest.mark.parametrize("name", ["KRAKEN", "KUCOIN"])
@pytest.mark.parametrize("more", [{}, {"ALL_PROXY": SOCKS}, {"NO_PROXY": "fd00::/8"}], ids=["alone", "socks", "cidr"])
@in_loop
async def test_rest_takes_https_proxy_whatever_else_is_set(name, more, folder, monkeypatch):
    async with route(folder) as way:
        for variable, value in {"HTTPS_PROXY": f"http://{LOGIN}@{way.proxy}", **more}.items():
            monkeypatch.setenv(variable, value)
        assert (await ask_time(name, way), way.tunnels) == (1_700_000_000 * 10**9, 1)


@in_loop
async def test_a_socket_takes_https_proxy(folder, monkeypatch):
    async with route(folder) as way:
        monkeypatch.setenv("HTTPS_PROXY", f"http://{LOGIN}@{way.proxy}")
        used = live_bench(
            "KRAKEN",
            base_urls={"kraken": f"https://{way.exchange}"},
            socket_urls={"kraken": f"wss://{way.exchange}/v2"},
        )
        used.market.connections.add(listing("BTC/USD.KRAKEN"))
        await eventually(lambda: "/v2" in way.asked, what="the handshake")
        await used.close()
        assert way.tunnels


@pytest.mark.parametrize("name", ["KRAKEN", "KUCOIN"])
@pytest.mark.parametrize("password", ["98#x", "a/b?c[d@e"])
@in_loop
async def test_a_password_with_the_delimiters_of_a_url_is_not_taken_for_the_host(name, password, folder, monkeypatch):
    async with route(folder, password) as way:
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:{password}@{way.proxy}")
        assert (await ask_time(name, way), way.tunnels) == (1_700_000_000 * 10**9, 1)


@pytest.mark.parametrize("password", ["1700", "98#[x"])
@in_loop
async def test_the_doctor_records_traffic_unchanged_whatever_the_proxys_password(password, folder):
    async with route(folder, password) as way:
        proxy_url = f"http://me:{password}@{way.proxy}"
        settings = IngestorSettings(simulation_url=f"https://{way.exchange}", proxy_url=proxy_url)
        found = await examine(settings, ["KRAKEN"], record=folder / "report.gz", deadline_seconds=300)
        assert any(f"through the proxy {way.proxy}" in one.text for one in found)
        assert not any(f"me:{password[:2]}" in one.text for one in found)
    assert b'"unixtime": 1700000000' in gzip.decompress((folder / "report.gz").read_bytes())


@pytest.mark.parametrize("name", ["KRAKEN", "KUCOIN"])
@in_loop
async def test_a_proxy_that_refuses_the_password_is_the_reason_given(name, folder, monkeypatch):
    async with route(folder) as way:
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:s3cret@{way.proxy}")
        with pytest.raises(ExchangeError, match="Proxy Authentication Required") as caught:
            await ask_time(name, way)
        assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("name", ["KRAKEN", "KUCOIN"])
@in_loop
async def test_a_socks_proxy_that_cannot_be_used_is_refused_with_the_setting(name, folder, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", SOCKS)
    monkeypatch.setitem(sys.modules, "socksio", None)
    async with route(folder) as way:
        with pytest.raises(SettingsError, match=r"got a socks5 proxy.*ingestor\.proxy_url") as caught:
            await ask_time(name, way)
        assert "s3cret" not in str(caught.value)
