"""The alert rules under promtool, and every query against a Prometheus that scrapes the platform."""

import json
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from relay.supervisor.settings import Ports
from tests.e2e.conftest import BUSY_TICKERS
from tests.support.processes import Process, free_port, wait_until
from tests.support.servers.log_server import RunningLogServer

FOLDER = Path(__file__).resolve().parents[2] / "docker" / "monitoring"
pytestmark = [
    pytest.mark.e2e,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not all(map(shutil.which, ("promtool", "prometheus"))), reason="Prometheus is not installed"),
]


@pytest.fixture
def eventlog_address(tmp_path_factory):
    """The status port of an embedded log, since the shared platform may run on Kafka."""
    server = RunningLogServer(tmp_path_factory.mktemp("eventlog"))
    yield server.status_url.removeprefix("http://")
    server.close()


def test_each_alert_fires_for_a_lasting_fault_only():
    done = subprocess.run(
        ["promtool", "test", "rules", "alerts_test.yml"], cwd=FOLDER, capture_output=True, check=False
    )
    assert done.returncode == 0, done


def test_every_dashboard_query_and_every_metric_of_an_alert_has_data(platform, eventlog_address, tmp_path):
    platform.wait_ready()
    config = (FOLDER / "prometheus.yml").read_text().replace("15s", "2s").replace("alerts.yml", f"{FOLDER}/alerts.yml")
    config = config.replace(f"127.0.0.1:{Ports().eventlog_status}", eventlog_address)
    for name, port in platform.ports.items():
        config = config.replace(f':{getattr(Ports(), name)}"', f':{port}"')
    (tmp_path / "config.yml").write_text(config)
    panels = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
    queries = {target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]}
    rules = (FOLDER / "alerts.yml").read_text()
    # A name that ends with "_" begins a pattern, which is checked through its recording rule.
    queries |= {name for name in re.findall(r"market_[a-z_]+", rules) if not name.endswith("_")}
    queries |= set(re.findall(r"record: (\S+)", rules))
    address = f"127.0.0.1:{free_port()}"
    flags = [
        f"--config.file={tmp_path}/config.yml",
        f"--storage.tsdb.path={tmp_path}",
        f"--web.listen-address={address}",
    ]
    server = Process(["prometheus", *flags], log=tmp_path / "prometheus.log")

    def has_data(query):
        with suppress(httpx.HTTPError):
            return http.get("/api/v1/query", params={"query": query}).raise_for_status().json()["data"]["result"]

    try:
        with (
            platform.client() as client,
            client.subscribe(BUSY_TICKERS[0]),
            httpx.Client(base_url=f"http://{address}", trust_env=False) as http,
        ):
            client.history(BUSY_TICKERS[0], last="20m")
            for query in sorted(queries):
                wait_until(lambda query=query: has_data(query), what=query, deadline_s=120)
    finally:
        server.kill()
