"""The tunnels of docs/server.md, between two network namespaces: a laptop, and a standby of a platform with keys."""

import os
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import textwrap
from contextlib import ExitStack, closing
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
LAPTOP_TUNNEL, STANDBY_TUNNEL = re.findall(r"\$ (ssh .*)", PAGE)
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


@pytest.fixture
def ssh_settings(lan, tmp_path):
    """Run an SSH server on the first host, as a user without rights; return the file that names it SERVER."""
    sshd = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin")
    if sshd is None:
        pytest.skip("OpenSSH's server is not installed")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for key in (folder / "host", tmp_path / "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        shutil.copy(tmp_path / "user.pub", folder)
        for path in (folder, *folder.iterdir()):
            shutil.chown(path, "nobody")
        options = ["Port=2222", "StrictModes=no", "PidFile=none", f"AuthorizedKeysFile={folder}/user.pub"]
        command = [sshd, "-D", "-f", os.devnull, "-h", folder / "host", *(f"-o{one}" for one in options)]
        (tmp_path / "known").write_text(f"* {(folder / 'host.pub').read_text()}")
        (tmp_path / "ssh").write_text(
            f"HostName {lan.address(0)}\nPort 2222\nUser nobody\nBatchMode yes\nIdentitiesOnly yes\n"
            f"IdentityAgent none\nIdentityFile {tmp_path}/user\nUserKnownHostsFile {tmp_path}/known\n"
        )
        with ExitStack() as opened:
            with lan.host(0):
                server = opened.enter_context(subprocess.Popen(command, user="nobody", cwd=folder))
                opened.callback(server.terminate)
                wait_until(lambda: _is_open(2222), what="the SSH server")
            yield tmp_path / "ssh"


def _is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _tunnel(line, ssh_settings, opened):
    program, *options = shlex.split(line)
    ports = re.findall(r"-L (\d+)", line)
    tunnel = Process([program, "-F", str(ssh_settings), *options], log=ssh_settings.with_name(f"{ports[0]}.log"))
    opened.callback(tunnel.kill)
    wait_until(lambda: _is_open(int(ports[-1])), what="the tunnel")


class _OnUsualPorts(Platform):
    def start(self, *more):
        self.ports = Ports().model_dump()
        return super().start(*more)


def test_a_standby_takes_over_and_a_laptop_reads(lan, ssh_settings, tmp_path, monkeypatch):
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
        opened.enter_context(lan.host(1))
        monkeypatch.chdir(second)
        for line in (STANDBY_TUNNEL, LAPTOP_TUNNEL, "ssh -N -L 5580:127.0.0.1:5580 SERVER"):
            _tunnel(line, ssh_settings, opened)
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
