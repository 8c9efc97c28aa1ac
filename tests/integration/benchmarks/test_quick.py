"""A short smoke of the cheap benchmarks: they run, measure every case and name their baseline."""

from __future__ import annotations

import importlib.util
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.feeds.limits import _MARKETS

# Some first compile a Rust program.
pytestmark = [pytest.mark.release, pytest.mark.timeout(3600)]

ROOT = Path(__file__).resolve().parents[3]
LIMITS_CASES = 5 + 4 * len(_MARKETS)
"""Five cases of Binance alone, and four of each exchange: its start, two outages, and five starts in a row."""
needs_accelerator = pytest.mark.skipif(
    not importlib.util.find_spec("relay_accel") or not shutil.which("cc"),
    reason="the accelerator is not built, or there is no C compiler for the floors to compare it with",
)
needs_cargo = pytest.mark.skipif(not shutil.which("cargo"), reason="no cargo: there is no Rust program to measure")


@pytest.mark.parametrize(
    ("name", "cases", "ratio"),
    [
        ("submit_ack", 6, "p50_to_echo_1_in_flight"),
        ("fan_out", 8, "cpu_fast_path_1_subscribers_to_proxy"),
        ("keys", 8, "rate_to_proxy_2"),
        ("churn", 10, "proxy_rate_to_relay_subscribing_200_topics"),
        ("web", 4, "http_to_sdk_1440_bars"),
        ("import_files", 4, "read_to_pyarrow"),
        ("limits", LIMITS_CASES, "snapshots to what the rest allows"),
        ("live_parse", 16, "time_Binance_to_plain"),
        pytest.param("rings", 42, "in_turn_ours_to_ceiling", marks=needs_accelerator),
        pytest.param("udp", 8, "pyzmq_to_python_rate", marks=[needs_accelerator, needs_cargo]),
        pytest.param("log", 19, "synced_append_to_raw", marks=[needs_accelerator, needs_cargo]),
        pytest.param("codecs", 23, "python_decode_to_struct", marks=[needs_accelerator, needs_cargo]),
    ],
)
def test_a_quick_run_writes_every_case_and_a_ratio_to_its_baseline(name, cases, ratio, tmp_path):
    command = [sys.executable, "-m", "benchmarks", name, "--quick", "--output", str(tmp_path)]
    answer = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert answer.returncode == 0, answer.stderr[-3000:]
    written = json.loads((tmp_path / f"{name}-quick.json").read_text())
    assert written["question"].endswith("?")
    assert len(written["rows"]) == cases
    assert written["ratios"][ratio]["value"] > 0
    assert written["machine"]["processors"] >= 1
    assert written["question"] in answer.stdout
