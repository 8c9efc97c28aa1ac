"""Clients on UDP with a real gateway: overtaken, restarted, refused."""

from __future__ import annotations

import os
import signal

import pytest

from relay.errors import SettingsError
from relay.gateway.settings import GatewaySettings
from relay.protocol.v1 import market_pb2
from tests.integration.relay_client.live.test_shared_memory import WITH_TICKS, Witness
from tests.support.client_world import BTC, ready_world
from tests.support.feeds.live_world import gap
from tests.support.processes import free_port, suspend, wait_until
from tests.support.stored.local_client import LocalClient


@pytest.fixture
def world(tmp_path, request):
    """Without shared memory, so that `auto` takes UDP."""
    settings = {"udp_group": f"239.255.77.1:{free_port()}", "client_broadcast": False, **getattr(request, "param", {})}
    with ready_world(tmp_path, **settings) as running:
        yield running


def test_what_no_nak_can_repair_is_replayed_from_the_log(world, live, tmp_path, request):
    witness = Witness(world)
    request.addfinalizer(witness.close)
    bulky = market_pb2.Heartbeat(source="INGESTOR", ticker=BTC, state="UP", attempt=1, source_id="x" * 800_000)
    with LocalClient(world.ports, BTC, log=tmp_path / "client.log") as client:
        live.until_subscribed(*WITH_TICKS)
        client.until_by("udp")
        witness.until_there(live)
        live.trade([1])
        wait_until(client.ticks, what="the first tick")
        suspend(client.pid)
        for number in range(2, 42):
            live.trade([number])
            live.publish(bulky, is_logged=False)
        live.publish(gap("OPEN", None, 1), is_logged=False)
        witness.until(f"{BTC}|gap", 1)
        os.kill(client.pid, signal.SIGCONT)
        wait_until(lambda: len(client.ticks()) >= 41 and client.way()[1], what="the lap and its repair")
        assert sorted(client.ticks()) == list(range(1, 42))


@pytest.mark.parametrize("world", [{}, {"udp_group": "", "udp_unicast_clients": 4}], indirect=True)
def test_after_a_killed_gateway_the_new_stream_is_joined_and_nothing_is_missing(world, live):
    with world.client(transport="udp") as client, client.subscribe(BTC) as ticks:
        live.until_subscribed(*WITH_TICKS)
        wait_until(lambda: ticks.transport == "udp", what="UDP")
        live.trade([1])
        assert next(ticks).trade_id == "1"
        world.gateway.kill()
        live.trade([2, 3], is_lost=True)
        world.gateway = world.start_gateway()
        wait_until(lambda: client.counters()["udp.joined"] >= 2 and ticks.transport == "udp", what="the new stream")
        live.trade([4])
        wait_until(lambda: live.heartbeat(4) or ticks.counters()["received"] == 4, what="the repair")
        assert sorted(ticks.next(timeout=60).trade_id for _ in range(3)) == ["2", "3", "4"]
        assert world.gateway.terminate() == 0


@pytest.mark.parametrize("world", [{"udp_group": ""}], indirect=True)
def test_insisting_on_udp_fails_where_it_is_off(world, live):
    with (
        world.client(transport="udp") as client,
        pytest.raises(SettingsError, match=r"no UDP.*RELAY_GATEWAY_UDP_GROUP"),
    ):
        client.subscribe(BTC).next(timeout=60)


@pytest.mark.parametrize("group", ["239.1.1.1", "239.1.1.2:4000", "127.0.0.1:4000", "239.1.1.1:0", "on"])
def test_a_bad_group_is_refused(group):
    with pytest.raises(ValueError, match="expected a multicast address"):
        GatewaySettings(udp_group=group)
