"""The simulation refuses, over real sockets, what passes an exchange's published limits."""

import contextlib

import aiohttp
import pytest

from ingestors.simulation.answers import RestRequest
from ingestors.simulation.limits import Limits
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_values import SessionLimits
from ingestors.simulation.stand_in import stand_ins
from tests.support.exchanges.stand_in import in_loop
from tests.support.sockets import HandClock

NOW_NS = 1_772_627_696 * 10**9
_TAILS = {"binance": "/stream", "binance-usdm": "/market/stream", "bybit": "/spot"}


@contextlib.asynccontextmanager
async def limited(name):
    """Yield the clock, and what opens a socket."""
    clock = HandClock(NOW_NS)
    limits = SessionLimits(are_published=True, connects_max=10**6, binance_messages_per_second=10**6)
    async with SimulatedExchange(wall_clock=clock, socket_limits=limits) as server, aiohttp.ClientSession() as session:
        stand_in = stand_ins()[name][1]
        tail = _TAILS.get(name, "")
        yield clock, lambda: session.ws_connect(server.url + stand_in.sockets[name] + tail)


@in_loop
async def test_a_handshake_too_many_bans_the_address_for_ten_minutes():
    async with limited("kraken") as (clock, connect):
        for _ in range(150):
            await (await connect()).close()
        for seconds in (599, 2):
            clock.now_ns += seconds * 10**9
            with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
                await connect()
        clock.now_ns += 600 * 10**9
        await (await connect()).close()


@in_loop
async def test_an_eleventh_connection_is_refused_and_an_old_one_expires():
    async with limited("hyperliquid") as (clock, connect):
        sockets = [await connect() for _ in range(10)]
        with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
            await connect()
        clock.now_ns += 10_002 * 10**9
        for socket in sockets:
            message = await socket.receive()
            assert (message.data, message.extra) == (1000, "Expired")


@in_loop
async def test_messages_beyond_the_burst_are_rejected():
    async with limited("coinbase") as (_, connect), connect() as socket:
        for _ in range(21):
            await socket.send_json({"type": "subscribe", "product_ids": ["BTC-USD"], "channels": ["heartbeat"]})
        answers = [await socket.receive_json()]
        while answers[-1]["type"] != "error":
            answers.append(await socket.receive_json())
        assert sum(one["type"] == "subscriptions" for one in answers) == 20
        assert "rate limit" in answers[-1]["message"]


@pytest.mark.parametrize(
    ("name", "most"),
    [("binance", 300), ("coinbase", 20), ("coinbase-advanced", 20), ("okx", 3), ("bybit", 500), ("hyperliquid", 30)],
)
@in_loop
async def test_a_handshake_too_many_is_refused_until_the_window_has_passed(name, most):
    async with limited(name) as (clock, connect):
        for _ in range(most):
            await (await connect()).close()
        with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
            await connect()
        clock.now_ns += 301 * 10**9
        await (await connect()).close()


@in_loop
async def test_deribit_refuses_a_33rd_connection():
    async with limited("deribit") as (_, connect):
        sockets = [await connect() for _ in range(32)]
        with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
            await connect()
        assert not any(one.closed for one in sockets)


@pytest.mark.parametrize(
    ("name", "text", "most", "refusal"),
    [
        ("binance", '{"method":"LIST_SUBSCRIPTIONS","id":1}', 5, "Too many requests"),
        ("okx", '{"op":"unsubscribe","args":[{"channel":"books","instId":"BTC-USDT"}]}', 480, '"code":"60014"'),
        ("deribit", '{"jsonrpc":"2.0","id":0,"method":"public/test","params":{}}', 100, "CLOSED"),
        ("hyperliquid", '{"method":"ping"}', 2_000, "CLOSED"),
    ],
    ids=lambda value: value if value in stand_ins() else "",
)
@in_loop
async def test_a_message_too_many_gets_the_exchanges_answer(name, text, most, refusal):
    async with limited(name) as (_, connect), connect() as socket:
        for _ in range(most):
            await socket.send_str(text)
            assert refusal not in str(await socket.receive())
        await socket.send_str(text)
        assert refusal in str(await socket.receive())


def test_a_request_too_many_bans_the_address_at_bybit_for_ten_minutes():
    rest = stand_ins()["bybit"][1].rest({}, limits=Limits())
    times_ns = [NOW_NS] * 601 + [NOW_NS + 599 * 10**9, NOW_NS + 600 * 10**9]
    refusals = [rest.admit(RestRequest("/v5/market/time", time_ns, time_ns)) for time_ns in times_ns]
    assert [one and one.status for one in refusals] == [None] * 600 + [403, 403, None]
