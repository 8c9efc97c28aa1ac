"""The code blocks of the README and the user pages, run against the platform."""

import re
import shlex
from pathlib import Path

import pytest

from relay.config import load_settings
from relay_client import ClientSettings
from tests.support.platform import Platform

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

ROOT = Path(__file__).resolve().parents[2]
PAGES = (
    "clients/python/README.md",
    "docs/history.md",
    "docs/files.md",
    "docs/export.md",
    "docs/live.md",
    "docs/triggers.md",
    "docs/recordings.md",
    "docs/operations.md",
    "docs/research.md",
)


@pytest.fixture(scope="module")
def _busy_market(platform):
    platform.wait_ready()
    market = {"exchange": "binance", "symbols": ["BTC/USDT"]}
    platform.simulation("/control/drive", market | {"per_second": 20})
    yield
    platform.simulation("/control/drive", market | {"per_second": 0})
    # Other modules share the platform.
    with platform.client() as client:
        for recording in client.recordings.list():
            client.recordings.remove(recording.name)


@pytest.mark.usefixtures("_busy_market")
@pytest.mark.parametrize("page", PAGES)
def test_the_code_runs_and_prints_what_the_page_shows(platform, page, tmp_path, monkeypatch, capsys):
    run_page(platform, page, tmp_path, monkeypatch, capsys)


def test_the_first_steps_run_on_a_new_folder(tmp_path, monkeypatch, capsys):
    demo = Platform(tmp_path / "data", "--event-log", "embedded", is_demo=True)
    try:
        for page in ("README.md", "docs/tutorial.md"):
            run_page(demo, page, tmp_path, monkeypatch, capsys)
    finally:
        demo.close()


def run_page(platform, page, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RELAY_CONFIG", str(platform.folder / "run" / "relay.toml"))
    blocks = re.findall(r"```(\w+)\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert blocks
    for language, code in blocks:
        if language == "python":
            exec(compile(code, page, "exec"), {})
        elif language == "text":
            # What follows "…" depends on the time of day.
            assert code.partition("…")[0] in capsys.readouterr().out
        elif language == "csv":
            (tmp_path / "bars.csv").write_text(code)
        elif language == "toml":
            (tmp_path / "relay.toml").write_text(code)
            load_settings(ClientSettings, config_file=tmp_path / "relay.toml")
        # No test may reach a real exchange.
        for line in re.findall(r"^(?:\.venv/bin/)?relay (?!.*--live)(.*)", code, re.MULTILINE):
            done = platform.command(*shlex.split(line, comments=True))
            assert done.returncode == 0, f"relay {line}\n{done.stdout}{done.stderr}"
