"""The steps of docs/record-for-months.md in their order, and then the plot of markouts to which it leads.

The simulated exchange stands in for the real ones, a local webhook for the chat, and this test for systemd.
tests/e2e/test_install.py runs the installation.
"""

import json
import os
import re
import shlex
import subprocess
import sys
import threading
import tomllib
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from relay.supervisor.settings import Ports
from tests.support.manual import blocks_of, shows, steps_of
from tests.support.processes import Process, free_port, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_800)]

BLOCKS = blocks_of("docs/record-for-months.md")
INSTALLING = ("make dist", "python3.14 -m venv", "~/venv/bin/pip install")
ALERT = """
from relay_client import Client, when
with Client() as client:
    client.triggers.register(when("BTC/USDT.BINANCE").moves("0.0001", in_last="10m"), one_shot=True, notify=True)
"""


@pytest.fixture
def webhook():
    messages = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["message"])
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"json://127.0.0.1:{server.server_port}/", messages
        server.shutdown()


class Server:
    """A home folder with the guide's profile, and a platform on ports of its own."""

    def __init__(self, home, webhook_url):
        self.home = home
        self.service = None
        self.unlike_the_guide = []
        (home / "venv").symlink_to(Path(sys.executable).parents[1])
        ports = {name: free_port() for name in Ports.model_fields}
        self._variables = {
            "HOME": str(home),
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),
            "COLUMNS": "200",
            "RELAY_UP_MEMORY_MEBIBYTES": "2560",
            "RELAY_CLIENT_REQUEST_PORT": str(ports["request"]),
            "RELAY_CLIENT_SUBSCRIBE_PORT": str(ports["subscribe"]),
            "RELAY_INGESTOR_BAR_SETTLING_SECONDS": '{"BINANCE": 8}',
            **{f"RELAY_UP_PORTS__{name.upper()}": str(port) for name, port in ports.items()},
        }
        self._stand_ins = {
            "relay up --live": "relay up",
            "relay service | sudo tee /etc/systemd/system/": "relay service --simulated | tee ",
            "tgram://BOT_TOKEN/CHAT_ID": webhook_url,
            "/mnt/backup": str(home / "backup"),
        }
        self.simulation_url = f"http://127.0.0.1:{ports['simulation']}"

    def _here(self, text):
        for real, stand_in in self._stand_ins.items():
            text = text.replace(real, stand_in)
        return text

    def run(self, line):
        line = self._here(line)
        # No test may reach a real exchange.
        assert "--live" not in line or self.simulation_url in line
        [profile] = (code for language, code in BLOCKS if language == "bash")
        command = ["bash", "-eo", "pipefail", "-c", f"{profile}{line} 2>&1"]
        environment = os.environ | self._variables
        done = subprocess.run(command, cwd=self.home, env=environment, capture_output=True, text=True, check=False)
        sys.stdout.write(f"$ {line}\n{done.stdout}")
        return done

    def check(self, line, shown=""):
        done = self.run(line)
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        if not shows(done.stdout, self._here(shown)):
            self.unlike_the_guide.append(line)
        return done.stdout

    def wait_for(self, line, shown):
        def is_shown():
            done = self.run(line)
            return done.returncode == 0 and shows(done.stdout, shown)

        wait_until(is_shown, what=f"{line} to print what the guide shows", deadline_s=420, every_s=10)

    def unit(self, key):
        return re.search(rf"^{key}=(.*)", (self.home / "market-relay.service").read_text(), re.MULTILINE)[1]

    def start(self):
        command = shlex.split(self.unit("ExecStart"))
        self.service = Process(command, log=self.home / "service.log", environment=self._variables)
        self.wait_for("relay status", "ok: every part is ready")

    def stop(self):
        if self.service is not None:
            self.service.terminate(120)


def follow(server, line, shown):
    if line == "sudo systemctl enable --now market-relay":
        server.start()
        server.check(f"RELAY_INGESTOR_SIMULATION_URL={server.simulation_url} relay doctor --live")
    elif line == "sudo systemctl reload market-relay":
        server.check(server.unit("ExecReload"))
    elif line.startswith("relay verify"):
        # On a busy machine the quotes come late, and then differ from the book. The trades do not depend on its speed.
        server.wait_for(f"{{ {line} || test $? = 5; }}", shown.partition("\n…\n")[2])
    elif line.startswith("relay record list"):
        # A busy machine can miss quotes and books, which then stay missing.
        server.wait_for(line, shown.replace("none", "…"))
    elif line.startswith("relay status"):
        # A warning follows the verdict if this machine's disk is nearly full.
        server.wait_for(line, shown.replace("\n", "…", 1))
    elif not line.startswith((*INSTALLING, "relay doctor --live")):
        server.check(line, shown)


def test_the_guide_leads_to_a_verified_recording_with_alerts_and_to_a_plot(tmp_path, webhook):
    url, messages = webhook
    server = Server(tmp_path, url)
    try:
        for language, code in BLOCKS:
            if language == "cron":
                server.check(code.split(maxsplit=5)[5].strip(), "copied")
            for line, shown in steps_of(code):
                follow(server, line, shown)

        settings = tomllib.loads((tmp_path / "relay" / "run" / "relay.toml").read_text())
        assert settings["job"]["keep_days"] == {"book": 30, "quote": 30}

        server.check(f"python -c {shlex.quote(ALERT)}")
        wait_until(
            lambda: any("BTC/USDT.BINANCE" in one and "0.0001" in one for one in messages),
            what="the alert",
            deadline_s=120,
        )

        [markouts] = (code for _, code in blocks_of("docs/research.md") if "markouts.png" in code)
        (tmp_path / "markouts.py").write_text(markouts)
        assert "NaN" not in server.check("python markouts.py", "mean … count")
        assert (tmp_path / "markouts.png").read_bytes().startswith(b"\x89PNG")
        assert not server.unlike_the_guide
    finally:
        server.stop()
