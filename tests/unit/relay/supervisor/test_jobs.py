"""Which jobs the platform's driver is given."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from relay.supervisor.planning.plan import platform_parts
from relay.supervisor.settings import UpSettings


def driver(settings: UpSettings) -> str:
    java, kafka = SimpleNamespace(home="/java"), SimpleNamespace(command=lambda _: ["kafka"])
    parts = platform_parts(settings, java=cast("Any", java), kafka=cast("Any", kafka), config_file=Path("relay.toml"))
    return " ".join(next(part.command for part in parts if part.name == "history"))


def test_the_driver_runs_every_job() -> None:
    assert " job history ticks bars triggers maintenance " in driver(UpSettings())


def test_a_job_that_is_left_out_is_free_for_a_driver_of_its_own() -> None:
    told = driver(UpSettings(jobs=("history", "ticks", "triggers"), maintenance=False))
    assert " job history ticks triggers --parent-pid" in told


@pytest.mark.parametrize(("given", "expected"), [("", "127.0.0.1"), ("lan", "lan,127.0.0.1"), ("*", "*")])
def test_the_simulated_exchange_is_reached_without_the_environments_proxy(monkeypatch, given, expected):
    monkeypatch.setenv("no_proxy", "")
    monkeypatch.setenv("NO_PROXY", given)
    java = SimpleNamespace(home="/java")
    parts = platform_parts(UpSettings(), java=java, kafka=None, config_file=Path("relay.toml"))
    assert next(part for part in parts if part.name == "ingestor").environment["no_proxy"] == expected
