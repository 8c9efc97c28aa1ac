"""The simulation refuses, over real sockets, what passes an exchange's published limits."""

import contextlib

import aiohttp
import pytest

from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_values import SessionLimits
from ingestors.simulation.stand_in import stand_ins
from tests.support.sockets import HandClock
from tests.support.stand_in import in_loop

NOW_NS = 1_772_627_696 * 10**9


@contextlib.asynccontextmanager
async def limited(name):
    """Yield the clock, and what opens a socket."""
    clock = HandClock(NOW_NS)
    limits = SessionLimits(are_published=True)
    async with SimulatedExchange(wall_clock=clock, socket_limits=limits) as server, aiohttp.ClientSession() as session:
        yield clock, lambda: session.ws_connect(server.url + stand_ins()[name][1].sockets[name])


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
