"""The commands of docs/install.md, in empty environments outside the checkout."""

import json
import os
import re
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from ingestors.exchanges.registry import definition_of
from ingestors.simulation.stand_in import stand_ins
from relay.config.exchanges import registered_exchanges
from tests.support.installation import ROOT, Installation
from tests.support.manual import blocks_of

pytestmark = [pytest.mark.release, pytest.mark.timeout(3_600)]

WHEELS, GIT, PIP, RAISE_WITH_UV, RAISE_WITH_PIP = (code for kind, code in blocks_of("docs/install.md") if kind == "sh")
UV = Path(sys.executable).with_name("uv")
ADAPTER_TESTS = ("tests/conformance/test_adapters.py", "tests/unit/ingestors/exchanges/test_ccxt_releases.py")


@pytest.fixture
def installation(tmp_path, tmp_path_factory, monkeypatch):
    return Installation(tmp_path, tmp_path_factory.getbasetemp() / "install-target", monkeypatch)


def test_uv_installs_the_tested_versions_from_wheels(installation, monkeypatch):
    installation.run("make dist CARGO=none DIST=~/dist", installation.clone)
    check_installation(installation, WHEELS, monkeypatch)
    check_raising_ccxt(installation, RAISE_WITH_UV)


def test_uv_installs_the_tested_versions_from_git(installation, monkeypatch):
    check_installation(installation, GIT, monkeypatch)


def test_pip_installs_the_tested_versions_from_git(installation, monkeypatch):
    installation.run("python3.14 -m venv ~/venv")
    check_installation(installation, PIP, monkeypatch)
    check_raising_ccxt(installation, RAISE_WITH_PIP)


def check_installation(installation, script, monkeypatch):
    assert "BTC/USDT.BINANCE" in installation.run(script)
    installation.check_versions()
    assert [finding["state"] for finding in version_findings(installation)] == ["ok"]

    exchanges = sorted(registered_exchanges())
    assert len(exchanges) >= 15
    # Adapters import each other, and Python raises an error if two threads begin that at once.
    definitions = {exchange: definition_of(exchange) for exchange in exchanges}
    monkeypatch.setenv("RELAY_UP_EXCHANGES", ",".join(exchanges))
    with closing(installation.start()) as platform:
        with ThreadPoolExecutor(len(exchanges)) as pool:
            checks = {name: pool.submit(check_exchange, platform, name, definitions[name]) for name in exchanges}
        assert {exchange: check.exception() for exchange, check in checks.items() if check.exception()} == {}
        installation.check_isolation(platform)


def check_exchange(platform, exchange, definition):
    """Ask for the markets, and for the candles and live trades of a busy market of each segment."""
    segments = (definition, *definition.segments.values())
    # The spot markets of MEXC stream through ccxt, and the simulation has no socket for them.
    streamed = [segment.busy_symbol for segment in segments if "tick" in segment.live]
    assert streamed
    with platform.client() as client:
        markets = [market.ticker for market in client.symbols(exchange=exchange, contracts=True, timeout=180)]
        for segment in segments:
            ticker = f"{segment.busy_symbol}.{exchange}"
            assert ticker in markets
            assert len(client.history(ticker, last="2h", period="1m", timeout=180)) > 0, ticker
        for symbol in streamed:
            drive(platform, exchange, symbol)
            with client.subscribe(f"{symbol}.{exchange}", timeout=180) as trades:
                assert trades.next(timeout=120) is not None, symbol


def drive(platform, exchange, symbol):
    for name, (served, stand_in) in stand_ins().items():
        if served == exchange and stand_in.serves(symbol):
            platform.simulation("/control/drive", {"exchange": name, "symbols": [symbol], "per_second": 2})


def check_raising_ccxt(installation, script):
    before = installation.versions()
    installation.run(script)
    after = installation.versions()
    assert after["ccxt"] == resolved_ccxt(installation.home, "highest")
    assert (after["pyarrow"], after["pydantic"]) == (before["pyarrow"], before["pydantic"])
    changed = {name for name in before if after[name] != before[name]}
    named = {one["text"].split()[0] for one in version_findings(installation) if one["state"] == "differs"}
    assert named == changed


def version_findings(installation):
    # The exit code also depends on the machine's disk and memory.
    findings = json.loads(installation.run("relay doctor --json || true"))
    return [finding for finding in findings if finding["name"] == "versions"]


def resolved_ccxt(folder, resolution):
    """Return the lowest or highest version that our own range allows."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    [allowed] = project["optional-dependencies"]["ccxt"]
    command = [UV, "pip", "compile", "--python", sys.executable, "--no-deps", "--resolution", resolution, "-"]
    resolved = subprocess.check_output(command, input=allowed, cwd=folder, text=True)
    return re.search(r"^ccxt==(\S+)", resolved, re.MULTILINE)[1]


@pytest.mark.parametrize("resolution", ["lowest", "highest"])
def test_the_adapters_work_with_both_ends_of_the_range_of_ccxt(tmp_path, resolution):
    version = resolved_ccxt(tmp_path, resolution)
    install = [UV, "pip", "install", "-q", "--python", sys.executable, "--target", "packages", f"ccxt=={version}"]
    subprocess.run(install, cwd=tmp_path, check=True)
    run = partial(subprocess.run, cwd=ROOT, capture_output=True, text=True, check=False)
    environment = os.environ | {"PYTHONPATH": str(tmp_path / "packages")}
    imported = run([sys.executable, "-c", "import ccxt; print(ccxt.__version__)"], env=environment)
    assert imported.stdout.strip() == version, imported.stderr

    done = run([sys.executable, "-m", "pytest", *ADAPTER_TESTS], env=environment)
    sys.stdout.write(f"ccxt {version}: {done.stdout[-5_000:]}")
    assert done.returncode == 0
