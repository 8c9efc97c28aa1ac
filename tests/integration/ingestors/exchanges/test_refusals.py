"""The real adapters against stand-ins that throttle, ban and block by country."""

from __future__ import annotations

import asyncio
import contextlib
import os

import httpx
import pytest
from aiohttp import web

from ingestors.exchanges.binance.fills import BinanceFiller
from ingestors.feeds.engine.connections.commands import PollLatest
from ingestors.fetch.job_runner import BannedError
from ingestors.simulation.server import SimulatedExchange
from ingestors.slots.engine.job_state import JobResult
from relay.protocol.v1 import work_pb2
from tests.support.exchanges.simulated import APIS, GENEROUS
from tests.support.exchanges.stand_in import BLOCKS, in_loop, refusing, stand_in
from tests.support.feeds.ingestors import T0, Bench, bench, history_request, minutes, through_ccxt
from tests.support.feeds.live import SECOND_NS, listing, live_bench
from tests.support.manual_clock import ManualClock
from tests.support.processes import eventually

EVERY_API = pytest.mark.parametrize(("name", "api", "symbol", "shape"), APIS)
BTC = "BTC/USDT.BINANCE"


def jobs(name: str, symbol: str) -> list[work_pb2.DataRequest]:
    kinds = (work_pb2.DataRequest.SYMBOLS, work_pb2.DataRequest.STATISTICS)
    return [
        history_request(f"{symbol}.{name}", minutes(0, 5)),
        *(work_pb2.DataRequest(type=kind, ticker=name) for kind in kinds),
    ]


async def run(used: Bench, request: work_pb2.DataRequest) -> JobResult:
    return await used.runner.run(request, lambda *_: None)


@EVERY_API
@pytest.mark.parametrize("block", BLOCKS)
@in_loop
async def test_a_block_ends_every_kind_of_job_at_once_and_names_the_setting(name, api, symbol, shape, block):
    async with stand_in(refusing(*BLOCKS[block])) as server:
        used = bench(name, base_urls={shape: server.url}, coinbase_api=api)
        for request in jobs(name, symbol):
            result = await run(used, request)
            assert (result.success, result.code) == (False, "BLOCKED")
            assert f"ingestor.exchange.{(shape + '-').replace('-', '.', 1).replace('-', '_')}base_url" in result.message
        assert (len(server.asked), used.clock.slept_ns) == (3, [])
        await used.exchange.adapter.close()


@EVERY_API
@in_loop
async def test_a_403_without_a_reason_is_waited_out_but_not_for_ever(name, api, symbol, shape):
    async with stand_in(refusing(403, "<script>var country</script>Forbidden")) as server:
        used = bench(name, base_urls={shape: server.url}, coinbase_api=api)
        assert (await used.run(jobs(name, symbol)[0])).code == "BLOCKED"
        assert len(server.asked) == 6
        assert 135 <= sum(used.clock.slept_ns) / SECOND_NS <= 145


@in_loop
async def test_a_403_of_one_endpoint_counts_as_a_block_although_others_answer_in_between():
    def answer(request: web.BaseRequest) -> object:
        if len(server.asked) > 30:
            return web.Response(status=451)
        if request.query:
            return web.Response(status=403, text="<html>Forbidden</html>")
        return {"error": [], "result": {"AB": {"wsname": "A/B"}}}

    async with stand_in(answer) as server:
        result = await bench("KRAKEN", base_urls={"kraken": server.url}).run(jobs("KRAKEN", "")[1])
    assert (result.success, result.rows, len(server.asked)) == (True, 1, 12), "only the tokenized shares are refused"


@pytest.mark.parametrize(
    ("error", "seconds"),
    [
        ("EService: Throttled: 1700000090", 90),
        ("EService:Throttled: 1600000000", 5),
        ("EService:Deadline elapsed", 0.5),
    ],
)
@in_loop
async def test_kraken_is_asked_again_when_it_says(error, seconds):
    def answer(_: web.BaseRequest) -> web.Response:
        body = {"error": [error] if len(server.asked) <= 3 else [], "result": {"AB": {"wsname": "A/B"}}}
        return web.json_response(body, headers={"Date": "Tue, 14 Nov 2023 22:13:20 GMT"})

    async with stand_in(answer) as server:
        used = bench("KRAKEN", base_urls={"kraken": server.url})
        assert (await used.run(jobs("KRAKEN", "")[1])).success
        assert seconds <= next(filter(None, used.clock.slept_ns)) / SECOND_NS <= seconds + 1


@pytest.mark.parametrize(
    ("settings", "hosts"),
    [
        ({}, ["api.binance.com"]),
        ({"public_data": ["binance.vision"]}, ["api.binance.com", "data-api.binance.vision"]),
        ({"public_data": ["binance.vision"], "binance_fallback_url": ""}, ["api.binance.com"]),
        ({"public_data": ["binance.vision"], "binance_base_url": "http://127.0.0.1:1"}, ["127.0.0.1"]),
    ],
)
@in_loop
async def test_the_default_fallback_belongs_to_the_default_host_alone(settings, hosts):
    asked = []
    no_network = httpx.MockTransport(lambda request: asked.append(request.url.host) or httpx.Response(451))
    result = await bench("BINANCE", transport=no_network, **settings).run(jobs("BINANCE", "BTC/USDT")[0])
    assert (result.code, asked) == ("BLOCKED", hosts)


@in_loop
async def test_history_symbols_and_statistics_come_from_the_fallback():
    async with stand_in(refusing(451)) as main, SimulatedExchange(limits=GENEROUS) as other:
        used = bench("BINANCE", base_urls={"binance": main.url}, binance_fallback_url=other.base_urls["binance"])
        for request in jobs("BINANCE", "BTC/USDT"):
            assert (await run(used, request)).rows >= 5
        assert len(main.asked) == 1
        await used.exchange.adapter.close()


@pytest.mark.parametrize("is_fallback", [True, False])
@in_loop
async def test_without_historical_trades_a_gap_is_filled_with_what_can_be_known_exactly(is_fallback):
    common = {"p": "1", "q": "2", "T": 1_700_000_000_000, "m": True}
    answers = {
        "/api/v3/trades": [
            {"id": n, "price": "1", "qty": "2", "time": common["T"], "isBuyerMaker": True} for n in (14, 15, 16)
        ],
        "/api/v3/aggTrades": [
            {"a": a, "f": first, "l": last, **common}
            for a, (first, last) in enumerate([(9, 9), (10, 10), (11, 12), (13, 13), (14, 14)])
        ],
    }
    async with (
        stand_in(refusing(451)) as main,
        stand_in(lambda r: answers.get(r.path, web.Response(status=404))) as other,
    ):
        used = bench(
            "BINANCE", base_urls={"binance": main.url if is_fallback else other.url}, binance_fallback_url=other.url
        )
        pages = BinanceFiller(used.exchange.host, clock=used.clock.clock()).fill(
            listing(BTC), first=10, last=15, after_time_ns=T0
        )
        assert [trade.number async for page in pages for trade in page] == [10, 13, 14, 15]
        await used.exchange.adapter.close()


@pytest.mark.parametrize("name", ["KUCOIN", "BITSTAMP"])
@in_loop
async def test_through_ccxt_a_429_pauses_and_a_418_parks_every_job(name):
    def answer(_: web.BaseRequest) -> web.Response:
        times.add(used.clock.now_ns // SECOND_NS)
        return web.Response(status=429 if len(times) < 3 else 418, headers={"Retry-After": "30"})

    times: set[int] = set()
    async with stand_in(answer) as server:
        used = through_ccxt(name, server.url)
        for request in jobs(name, "BTC/USDT"):
            with pytest.raises(BannedError) as caught:
                await run(used, request)
            assert caught.value.duration_ns == 30 * SECOND_NS
        assert (sorted(times), len(server.asked)) == ([1_000, 1_030, 1_060], 3)
        await used.exchange.adapter.close()


@pytest.mark.parametrize("block", BLOCKS)
@in_loop
async def test_through_ccxt_a_block_ends_the_job(block):
    async with stand_in(refusing(*BLOCKS[block])) as server:
        result = await through_ccxt("BITSTAMP", server.url).run(jobs("BITSTAMP", "BTC/USD")[0])
        assert (result.code, len(server.asked)) == ("BLOCKED", 1)
        assert "ingestor.proxy_url" in result.message


@EVERY_API
@pytest.mark.parametrize("refusal", [BLOCKS["451"], BLOCKS["cloudfront"], (403, "")], ids=["451", "country", "bare"])
@in_loop
async def test_a_blocked_socket_refuses_its_tickers_with_the_setting(name, api, symbol, shape, refusal):
    async with stand_in(refusing(*refusal)) as server:
        clock, sockets = ManualClock(), {shape: server.url.replace("http", "ws")}
        used = live_bench(
            name, base_urls={shape: server.url}, socket_urls=sockets, coinbase_api=api, clock=clock.clock()
        )
        used.market.connections.add(listing(f"{symbol}.{name}"))
        connections = used.market.connections

        def passing_back_offs():
            # Time stands during a handshake, which would otherwise miss its deadline and be repeated.
            if not connections._opening:
                clock.advance(30)
            return used.events

        (refused,) = await eventually(passing_back_offs, what="the refusal")
        assert refused.code == "BLOCKED"
        assert f"ingestor.exchange.{(shape + '-').replace('-', '.', 1).replace('-', '_')}socket_url" in refused.text
        assert len(server.asked) == (1 if refusal[1] else 6)
        await used.close()


@pytest.mark.parametrize("source", ["setting", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"])
@in_loop
async def test_sockets_take_the_proxy_that_rest_takes(source, monkeypatch):
    methods = set()

    async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65_536):
                writer.write(data)

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        methods.add(head.split()[0])
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", server.port)
        if head.startswith(b"CONNECT"):
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        else:
            far_writer.write(head)
        await asyncio.gather(pipe(reader, far_writer), pipe(far_reader, writer))

    async with SimulatedExchange(limits=GENEROUS) as server, await asyncio.start_server(tunnel, "127.0.0.1") as proxy:
        url = f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            monkeypatch.delenv(name)
        variables = {"setting": {}, "NO_PROXY": {"HTTP_PROXY": url, "NO_PROXY": "127.0.0.1"}}.get(source, {source: url})
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        used = live_bench(
            "BINANCE", base_urls=server.base_urls, socket_urls=server.socket_urls, proxy_url="" if variables else url
        )
        await used.add(BTC)
        await eventually(lambda: used.is_connected(BTC), what="the subscription")
        await used.close()
    assert methods == (set() if source == "NO_PROXY" else {b"GET", b"CONNECT"})


@in_loop
async def test_hundreds_of_quiet_kraken_markets_take_a_tenth_of_its_rest_budget():
    async with stand_in(lambda _: {"error": [], "result": {"X": []}}) as server:
        clock = ManualClock()
        used = live_bench("KRAKEN", base_urls={"kraken": server.url}, socket_urls={}, clock=clock.clock())
        used.market.connections._execute(
            [PollLatest(listing(f"A{n}/USD.KRAKEN"), 1 if n == 150 else 4) for n in range(200)]
        )
        began_ns = clock.now_ns
        await clock.advance_until(lambda: len(server.asked) >= 8, step_s=1, what="eight polls")
        assert clock.now_ns - began_ns >= 60 * SECOND_NS
        assert "A150-USD" in server.asked[0]
        await used.close()
