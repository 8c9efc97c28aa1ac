"""The whole platform multicasts to clients on other hosts of a lossy LAN."""

from __future__ import annotations

import importlib
from contextlib import ExitStack, closing

import pytest

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay_client import Client, ClientSettings
from tests.e2e.test_live import drive
from tests.support.accelerator import accelerator
from tests.support.lan import lan_or_skip
from tests.support.platform import Platform
from tests.support.processes import wait_until

accelerator()
net = importlib.import_module("relay_accel.net")


@pytest.fixture
def lan():
    with closing(lan_or_skip(4, loss=0.05)) as made:
        yield made


@pytest.mark.release
@pytest.mark.spark
@pytest.mark.kafka
@pytest.mark.timeout(900)
def test_three_clients_get_every_tick_once_and_in_order_at_five_percent_loss(lan, tmp_path, monkeypatch):
    for group in ("kafka", "spark"):
        ensure_jars(group, find_java(), report=print)  # the LAN has no way out
    monkeypatch.setenv("RELAY_GATEWAY_UDP_GROUP", "239.10.0.1:40123")
    monkeypatch.setenv("RELAY_GATEWAY_REQUEST_ENDPOINT", f"tcp://{lan.address(0)}:5559")
    monkeypatch.setenv("RELAY_GATEWAY_SUBSCRIBE_ENDPOINT", f"tcp://{lan.address(0)}:5558")
    with ExitStack() as opened:
        with lan.host(0):
            platform = opened.enter_context(closing(Platform(tmp_path / "data")))
        feeds = []
        for number, transport in enumerate(["udp", "udp", "auto"], start=1):
            settings = ClientSettings(
                host=lan.address(0), transport=transport, shared_memory="off", heartbeat_timeout_ms=60_000
            )
            with lan.host(number):
                client = opened.enter_context(Client(settings=settings))
            feeds.append(opened.enter_context(client.subscribe("BTC/USDT.BINANCE", timeout=180)))
        wait_until(lambda: all(feed.transport == "udp" for feed in feeds), what="all clients on UDP")
        with lan.host(0):
            drive(platform, "BTC/USDT", 500)
            for feed in feeds:
                ids = [int(feed.next(timeout=120).trade_id) for _ in range(2000)]
                assert ids == list(range(ids[0], ids[0] + 2000))
                assert (feed.transport, feed.counters()["lost"], feed.counters()["lapped"]) == ("udp", 0, 0)
            assert platform.counters("gateway")["udp.retransmits"] > 10

        # Multicast stops reaching the last client: it moves to TCP, and the log supplies what it missed.
        lan.loss[3] = 1
        wait_until(lambda: "no UDP stream arrived" in feed.transport_reason, what="the fallback to TCP")
        ids += [int(tick.trade_id) for tick in iter(lambda: feed.next(timeout=0), None)]
        while len(ids) <= max(ids) - ids[0]:
            ids.append(int(feed.next(timeout=120).trade_id))
        assert sorted(ids) == list(range(ids[0], ids[0] + len(ids)))
        assert feed.counters()["repaired"] > 0


def test_a_datagram_too_long_for_the_path_is_reported_with_its_length(lan):
    with lan.host(1):
        subscription = net.Subscription(f"{lan.address(1)}:40123")
    with subscription, lan.host(0), net.Publication(subscription.address, mtu=4096, linger=0) as publication:
        publication.put(bytes(10_000), timeout=60)
        assert any("4096 bytes is too long for the path" in event.text for event in publication.events())
