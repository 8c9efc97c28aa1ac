"""`relay up` with keys, from `relay keys init` to a revocation, and with three managers."""

import json
import subprocess
from contextlib import closing

import httpx
import pytest

from relay.access.key_file import KeyFile
from relay.errors import AccessError
from relay_client import Client, ClientSettings, when
from tests.support.accelerator import accelerator
from tests.support.platform import RELAY, Platform
from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import BTC, ETH, START_NS

HOST = "127.0.0.2"


def check_that_ingestor_jobs_and_client_follow_the_leader(platform, client):
    def leaders():
        parts = json.loads(platform.command("status", "--json").stdout)["parts"]
        return [part["name"] for part in parts if part.get("cluster", {}).get("role") == "leader"]

    def check_fetch(day):
        bars = client.history(BTC, start=f"{day}T00:00Z", end=f"{day}T01:00Z", period="1m")
        assert len(bars) == 60
        assert bars.requests

    assert "lag (entries)" in platform.command("status", "--all").stdout
    with platform.stopped(wait_until(leaders, what="a leader")[0]):
        check_fetch("2024-03-02")
    platform.kill(wait_until(leaders, what="a leader")[0])
    check_fetch("2024-03-03")
    platform.wait_ready()


@pytest.mark.e2e
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "arguments",
    [pytest.param(("--event-log", "embedded"), marks=pytest.mark.release), ("--managers", "3")],
    ids=" ".join,
)
def test_a_user_with_only_a_key_file(tmp_path, arguments):
    accelerator()
    data, key = tmp_path / "data", tmp_path / "alice.key"
    for line in (f"init --no-install --host {HOST}", f"add alice/laptop --tickers *.BINANCE --output {key}"):
        subprocess.run([*RELAY, "keys", "--data", data, *line.split()], check=True)
    with closing(Platform(data, "--listen", HOST, *arguments)) as platform:
        ports = platform.ports
        settings = ClientSettings(
            key=key, request_port=ports["request"], subscribe_port=ports["subscribe"], request_timeout_seconds=120
        )
        with Client(settings=settings, transport="tcp") as client:
            assert len(client.history(BTC, start=START_NS, end=START_NS + 600 * 10**9, unit="ns")) == 10
            with pytest.raises(AccessError, match="ticker list"):
                client.history(ETH, last="1h")
            status = json.loads(platform.command("status", "--json").stdout)["parts"]
            assert any("queries" in part for part in status)
            if "--managers" in arguments:
                check_that_ingestor_jobs_and_client_follow_the_leader(platform, client)
            ticks = client.subscribe(BTC)
            assert ticks.next(timeout=120).ticker == BTC
            trigger = client.triggers.register(when(BTC).moves("0.0001", in_last="1m"), one_shot=True, notify=True)
            assert next(iter(client.triggers.events(trigger))).ticker == BTC
            events = iter(client.events())
            assert next(events).payload["trigger_id"] == trigger.trigger_id
            token = platform.command("keys", "token", "alice").stdout.strip()
            with httpx.Client(
                base_url=f"http://127.0.0.1:{ports['web']}",
                headers={"Authorization": f"Bearer {token}"},
                trust_env=False,
                timeout=200,
            ) as web:
                wait_until(lambda: web.get("/api/users").is_success, what="the token")
                assert trigger.trigger_id in web.get("/api/events").text
                assert web.get("/api/history", params={"ticker": BTC, "last": "30m"}).json()["rows"]
            platform.command("keys", "revoke", "alice").check_returncode()
            for call in (
                lambda: list(ticks),
                lambda: list(events),
                lambda: client.history(BTC, last="1h", fetch=False),
            ):
                with pytest.raises(AccessError, match="revoked"):
                    call()
        platform.command("keys", "audit").check_returncode()
    output = b"".join(
        path.read_bytes()
        for name in ("logs", "run", "checkpoints")
        for path in (data / name).rglob("*")
        if path.is_file()
    )
    for part in map(KeyFile.read, data.glob("keys/parts/*.key")):
        assert not [text for text in (part.secret, part.password) if text and text.encode() in output]
