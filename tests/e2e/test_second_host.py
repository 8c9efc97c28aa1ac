"""The tunnels of docs/server.md, between two network namespaces: a laptop, and a standby of a platform with keys.

SSH itself is not run: a stand-in forwards the ports that the page's commands name, and nothing else gets through.
"""

import re
import shutil
import socket
import subprocess
import textwrap
import threading
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import httpx
import pytest

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.settings import Ports
from relay_client import Client, ClientSettings, Tick
from tests.support.accelerator import accelerator
from tests.support.lan import Lan
from tests.support.platform import RELAY, Platform
from tests.support.processes import Process, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_200)]
PAGE = (Path(__file__).resolve().parents[2] / "docs" / "server.md").read_text()
PORTS = [int(port) for port in re.findall(r"-L (\d+):127.0.0.1:\1 ", PAGE)]
[STANDBY_SETTINGS] = map(textwrap.dedent, re.findall(r"```toml\n(.*?) *```", PAGE, re.DOTALL))
BTC = "BTC/USDT.BINANCE"


@pytest.fixture
def lan():
    accelerator()
    # The LAN has no way out.
    ensure_jars("spark", find_java(), report=print)
    try:
        made = Lan(2, loss=0)
    except OSError as error:
        pytest.skip(f"network namespaces are not allowed: {error}")
    with closing(made):
        yield made


@contextmanager
def _tunnel(lan, port):
    """Forward a loopback port of the second host to the same one of the first, as ``ssh -L`` does."""

    def copy(source, target):
        with suppress(OSError):
            while data := source.recv(65_536):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def serve(near):
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", port)) as far:
            threading.Thread(target=copy, args=(far, near), daemon=True).start()
            copy(near, far)

    def accept():
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    with lan.host(1):
        listener = socket.create_server(("127.0.0.1", port))
    with lan.host(0):
        threading.Thread(target=accept, daemon=True).start()
    with listener:
        yield
        listener.shutdown(socket.SHUT_RDWR)


class _OnUsualPorts(Platform):
    def start(self, *more):
        self.ports = Ports().model_dump()
        return super().start(*more)


def test_a_standby_takes_over_and_a_laptop_reads(lan, tmp_path, monkeypatch):
    data = tmp_path / "data"
    second = tmp_path / "second"
    subprocess.run([*RELAY, "keys", "--data", data, "init", "--no-install"], check=True, capture_output=True)
    (second / "keys" / "parts").mkdir(parents=True)
    for name in ("access.toml", "parts/ingestor.key"):
        shutil.copy2(data / "keys" / name, second / "keys" / name)
    (second / "standby.toml").write_text(STANDBY_SETTINGS)
    monkeypatch.setenv("RELAY_UP_EXCHANGES", "BINANCE")
    with ExitStack() as opened:
        with lan.host(0):
            platform = opened.enter_context(closing(_OnUsualPorts(data, "--event-log", "embedded", is_demo=True)))
        for port in (*PORTS, platform.ports["simulation"]):
            opened.enter_context(_tunnel(lan, port))
        opened.enter_context(lan.host(1))
        monkeypatch.chdir(second)
        simulated = {"RELAY_INGESTOR_SIMULATION_URL": "http://127.0.0.1:5580", "no_proxy": "*"}
        command = [*RELAY, "ingestor", "--config", "standby.toml"]
        standby = Process(command, log=tmp_path / "standby.log", environment=simulated)
        root_key = data / "keys" / "parts" / "root.key"
        settings = ClientSettings(key=root_key, shared_memory="off", request_timeout_seconds=120)
        opened.callback(standby.kill)
        client = opened.enter_context(Client(settings=settings))
        assert httpx.get("http://127.0.0.1:5500/health", trust_env=False, timeout=60).is_success
        client.recordings.add(BTC, kinds=["tick", "quote"], standby=True)

        def is_covered():
            [entry] = client.recordings.list()
            return not (entry.problems or entry.feeds_without_standby)

        wait_until(is_covered, what="a standby for each feed", deadline_s=240, every_s=1)
        with platform.unsupervised(), client.subscribe(BTC, of=Tick, order="strict", timeout=120) as ticks:
            ids = [ticks.next(timeout=120).trade_id]
            platform.kill("ingestor")
            ids += [ticks.next(timeout=120).trade_id for _ in range(200)]
            assert list(map(int, ids)) == list(range(int(ids[0]), int(ids[0]) + 201))
            wait_until(
                lambda: set(ids) <= {tick.trade_id for tick in client.ticks(BTC, last="1h")},
                what="the standby's trades in the tables",
                deadline_s=240,
                every_s=2,
            )
