"""The upgrade steps of docs/containers.md, as written there, while trades, quotes and a book are recorded."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable
from contextlib import suppress

from relay.model.times import format_ns
from relay_client import Client
from tests.compose.stack import Stack
from tests.support.processes import wait_until

__all__ = ["check_upgrade"]

_TICKER = "BTC/USDT.BINANCE"
_REPLACED = {"history", "manager", "gateway", "reader", "web", "ingestor"}


def check_upgrade(platform: Stack, say: Callable[[str], None]) -> None:
    """Run the steps in a project that is up. No time after the build may be missing in the tables."""
    with Client(settings=platform.client_settings()) as client:
        client.recordings.add(_TICKER, kinds=["tick", "quote", "book"])
        for read in _reads(client):
            wait_until(lambda read=read: len(read(_TICKER, last="1m")), what="recorded rows", deadline_s=300)
    before = _running(platform)
    build, *steps = _steps(platform)
    # A build may fill every core, and the manual says what that costs.
    platform.compose(*build)
    start_ns = time.time_ns()
    for step in steps:
        say(" ".join(step))
        platform.compose(*step)
    within = {"start": format_ns(start_ns), "end": format_ns(time.time_ns())}
    after = _running(platform)
    assert after.keys() == before.keys()
    assert {service for service in after if after[service] != before[service]} == _REPLACED
    with Client(settings=platform.client_settings()) as client:
        for read in _reads(client):
            with suppress(AssertionError):
                wait_until(lambda read=read: not read(_TICKER, **within).missing, what="the rows", deadline_s=120)
            missing = read(_TICKER, **within).missing
            assert not missing, f"{read.__name__} of the upgrade {within} lack {missing}"


def _reads(client: Client) -> tuple[Callable, ...]:
    return client.ticks, client.quotes, client.book_updates


def _running(platform: Stack) -> dict[str, str]:
    return {one["Service"]: one["ID"] for one in platform.containers() if one["State"] == "running"}


def _steps(platform: Stack) -> list[list[str]]:
    page = (platform.repository / "docs" / "containers.md").read_text()
    section = page.partition("\n## Upgrade\n")[2].partition("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("    docker compose ")]
    return [shlex.split(line, comments=True)[2:] for line in lines]
