"""``relay up --managers 3`` with every real part."""

from __future__ import annotations

import json
from contextlib import closing

import pytest

from tests.support.accelerator import accelerator
from tests.support.platform import Platform
from tests.support.processes import wait_until

accelerator()
pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def test_ingestor_jobs_and_client_follow_the_leader(tmp_path):
    def leaders():
        parts = json.loads(platform.command("status", "--json").stdout)["parts"]
        return [part["name"] for part in parts if part.get("cluster", {}).get("role") == "leader"]

    def bars(day):
        return len(
            client.history(
                "BTC/USDT.BINANCE", start=f"2024-03-0{day}T00:00:00Z", end=f"2024-03-0{day}T01:00:00Z", period="1m"
            )
        )

    arguments = ("--managers", "3", "--event-log", "embedded")
    with closing(Platform(tmp_path, *arguments)) as platform, platform.client() as client:
        assert bars(1) == 60
        assert "lag (entries)" in platform.command("status", "--all").stdout
        with platform.stopped(wait_until(leaders, what="a leader")[0]):
            assert bars(2) == 60
        platform.kill(wait_until(leaders, what="a leader")[0])
        assert bars(3) == 60
        platform.wait_ready()
