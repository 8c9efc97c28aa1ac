"""The way to an exchange: certificates, addresses, the fallback host, its minute of weight, and its market list."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from email.utils import formatdate

import certifi
import httpx
import pytest
from picows.url import parse_url

from ingestors.engine.outcomes import ExchangeError
from ingestors.exchanges import http, network
from ingestors.exchanges.binance.rest import BinanceAdapter
from ingestors.feeds import live_socket
from ingestors.simulation.server import SimulatedExchange
from relay.errors import SettingsError
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench, history_request, minutes
from tests.support.feeds.live import SECOND_NS, listing, live_bench
from tests.support.processes import eventually, free_port
from tests.support.tls import certificate, over_tls

BTC = "BTC/USDT.BINANCE"
SYMBOL = {"symbol": "BTCUSDT", "baseAsset": "BTC", "quoteAsset": "USDT", "status": "TRADING"}


def binance(answer, **more):
    return bench("BINANCE", transport=httpx.MockTransport(answer), base_urls={"binance": "http://127.0.0.1:1"}, **more)


def live(url):
    return live_bench("BINANCE", base_urls={}, socket_urls={}, simulation_url=url)


@in_loop
async def test_rest_and_sockets_trust_the_same_authorities_and_say_so_when_they_do_not(tmp_path, monkeypatch):
    pem = certificate(tmp_path)
    async with SimulatedExchange(limits=GENEROUS) as server, over_tls(server.port, pem) as url:
        used = live(url)
        with pytest.raises(ExchangeError, match=r"localhost.*certificate is not trusted.*SSL_CERT_FILE"):
            await used.add(BTC)
        used.market.connections.add(listing(BTC, "BTCUSDT"))
        assert "certificate is not trusted" in await eventually(lambda: used.market.connections.fault(BTC), what="why")
        await used.close()
        monkeypatch.setenv("SSL_CERT_FILE", str(pem))
        used = live(url)
        await used.add(BTC)
        await eventually(lambda: used.is_connected(BTC), what="the subscription")
        await used.close()


def test_the_systems_authorities_are_trusted_beside_the_bundled_ones(tmp_path, monkeypatch):
    def system(**_):
        context = network.ssl.SSLContext(network.ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(certificate(tmp_path))
        return context

    bundled = len(network.ssl.create_default_context(cafile=certifi.where()).get_ca_certs())
    with pytest.raises(SettingsError, match="SSL_CERT_FILE"):
        network._trust_store(str(tmp_path / "typo.pem"), None)
    monkeypatch.setattr(network.ssl, "create_default_context", system)
    assert len(network._trust_store.__wrapped__(None, None).get_ca_certs()) == bundled + 1


@in_loop
async def test_a_dead_proxy_is_named_without_its_password():
    port = free_port()
    used = live_bench(
        "BINANCE",
        base_urls={},
        socket_urls={},
        simulation_url="https://127.0.0.1:1",
        proxy_url=f"http://me:hunter2@127.0.0.1:{port}",
    )
    with pytest.raises(ExchangeError) as raised:
        await used.add(BTC)
    used.market.connections.add(listing(BTC, "BTCUSDT"))
    for text in (str(raised.value), await eventually(lambda: used.market.connections.fault(BTC), what="why")):
        assert f"through the proxy 127.0.0.1:{port}" in text
        assert "connection refused" in text
        assert "hunter2" not in text
    await used.close()


@in_loop
async def test_a_socket_tries_the_second_address_when_the_first_drops_packets():
    async def resolve(_host, port, **_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (one, port)) for one in ("127.0.0.2", "127.0.0.1")]

    async with SimulatedExchange(limits=GENEROUS) as server:
        with contextlib.ExitStack() as stack:
            # A listener whose queue is full drops further attempts without an answer.
            stack.enter_context(socket.create_server(("127.0.0.2", server.port), backlog=0))
            for _ in range(8):
                held = stack.enter_context(socket.socket())
                held.setblocking(False)
                held.connect_ex(("127.0.0.2", server.port))
            asyncio.get_running_loop().getaddrinfo = resolve
            used = live(f"http://localhost:{server.port}")
            await used.add(BTC)
            await eventually(lambda: used.is_connected(BTC), what="the subscription")
            await used.close()


@in_loop
async def test_attempts_share_a_lookup_that_hangs():
    asked = []

    async def resolve(host, *_, **__):
        asked.append(host)
        await asyncio.Event().wait()

    asyncio.get_running_loop().getaddrinfo = resolve
    url = parse_url("ws://localhost:1")
    for _ in range(3):
        attempt = asyncio.create_task(live_socket._connect(url))
        await eventually(lambda: asked, what="the lookup")
        await asyncio.sleep(0)
        attempt.cancel()
        await asyncio.wait([attempt])
    assert asked == ["localhost"]


@pytest.mark.parametrize(
    ("error", "ports"), [(httpx.ConnectTimeout, [1, 2, 2]), (httpx.ConnectError, [1, 2, 2]), (httpx.ReadError, [1, 1])]
)
@in_loop
async def test_the_fallback_host_is_used_while_the_main_one_cannot_be_connected(error, ports):
    def answer(request):
        asked.append(request.url.port)
        if request.url.port == 1:
            raise error("no")
        return httpx.Response(200, json={})

    asked = []
    used = binance(answer, binance_fallback_url="http://127.0.0.1:2")
    for _ in range(2):
        with contextlib.suppress(ExchangeError):
            await used.exchange.host.get("/api/v3/time")
    assert asked == ports
    await used.clock.clock().sleep_ns(301 * SECOND_NS)
    assert not used.exchange.host.is_on_fallback


@pytest.mark.parametrize("ahead_seconds", [0, 25, -40])
@in_loop
async def test_a_burst_after_a_rest_stays_a_tenth_below_the_weight_of_the_exchanges_minute(ahead_seconds):
    def answer(request):
        now = 1_700_000_000 + clock.monotonic_ns() // SECOND_NS + ahead_seconds
        weights[now // 60] = weights.get(now // 60, 0) + (20 if "Info" in request.url.path else 25)
        limit = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "limit": 6_000}
        headers = {"X-MBX-USED-WEIGHT-1M": str(weights[now // 60]), "Date": formatdate(now, usegmt=True)}
        return httpx.Response(200, headers=headers, json={"rateLimits": [limit], "symbols": []})

    weights, used = {}, binance(answer)
    clock = used.clock.clock()
    await used.exchange.adapter.markets()
    await clock.sleep_ns(180 * SECOND_NS)
    for _ in range(600):
        await used.exchange.host.get("/api/v3/historicalTrades", weight=25)
    assert 5_350 <= max(weights.values()) <= 5_400


@in_loop
async def test_the_market_list_is_fetched_once_without_permission_sets_and_read_off_the_loop(monkeypatch):
    def noting(function):
        return lambda *arguments: threads.add(threading.current_thread()) or function(*arguments)

    async def answer(request):
        asked.append(request.url.query)
        await asyncio.sleep(0)
        rows = [SYMBOL | {"symbol": f"A{n}", "baseAsset": f"A{n}", "more": "x" * 4_000} for n in range(300)]
        return httpx.Response(200, json={"symbols": rows})

    asked, threads = [], set()
    monkeypatch.setattr(http, "decode_large_json", noting(http.decode_large_json))
    monkeypatch.setattr(BinanceAdapter, "_listing", noting(BinanceAdapter._listing))
    markets = binance(answer).exchange.markets
    assert list(map(len, await asyncio.gather(markets.all(), markets.recent(), markets.all()))) == [300] * 3
    assert asked == [b"showPermissionSets=false"]
    assert threads
    assert threading.current_thread() not in threads


@in_loop
async def test_a_404_of_the_market_list_blames_the_url_and_not_the_symbol():
    result = await binance(lambda _: httpx.Response(404, text="Not Found")).run(history_request(BTC, minutes(0, 5)))
    assert result.code == "EXCHANGE_ERROR"
    assert "http://127.0.0.1:1/api/v3/exchangeInfo" in result.message
