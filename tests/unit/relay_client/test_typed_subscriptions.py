"""``subscribe(of=…)`` keeps its promise, and the manual's first programs pass a type checker."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from relay.errors import SettingsError
from relay_client import Bar, Book, ClientSettings, ExchangeStatistics, Gap, Quote, Tick
from relay_client.live.options import new_plan, plan_with_topics

ROOT = Path(__file__).resolve().parents[3]
PYRIGHT = ROOT / "clients/python/node_modules/.bin/pyright"
BTC = "BTC/USDT.BINANCE"
TOPICS = {
    Tick: BTC,
    Bar: f"{BTC}|ohlc:1m",
    Quote: f"{BTC}|quote",
    Gap: f"{BTC}|gap",
    Book: f"{BTC}|depth:10:100",
    ExchangeStatistics: "BINANCE|ticker24h",
}


def plan(topics, of):
    usual = {"order": "arrival", "numbers": "decimal", "buffer_max": 1, "policy": "raise"}
    return new_plan(topics, start=None, conflate=False, repair=True, settings=ClientSettings(), of=of, **usual)


@pytest.mark.parametrize("of", TOPICS)
def test_only_topics_of_the_class_are_taken_also_later(of):
    taken = plan(TOPICS[of], of)
    for other in TOPICS.keys() - {of}:
        with pytest.raises(SettingsError, match=f"expected topics of {of.__name__}, .* yields {other.__name__}"):
            plan_with_topics([TOPICS[of], TOPICS[other]], start=None, like=taken)


def test_a_name_is_no_class():
    with pytest.raises(SettingsError, match="expected a class such as Tick"):
        plan(BTC, "tick")


@pytest.mark.skipif(not PYRIGHT.exists(), reason="pyright is not installed; `make check` installs it")
def test_the_programs_of_the_readme_and_the_tutorial_pass_pyright(tmp_path):
    pages = (ROOT / "README.md").read_text() + (ROOT / "docs/tutorial.md").read_text()
    programs = re.findall(r"```python\n(.*?)```", pages, re.DOTALL)
    assert len(programs) > 5
    for number, program in enumerate(programs):
        (tmp_path / f"program_{number}.py").write_text(program)
    checked = subprocess.run(
        [PYRIGHT, "--pythonpath", sys.executable], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert checked.returncode == 0, checked.stdout + checked.stderr
