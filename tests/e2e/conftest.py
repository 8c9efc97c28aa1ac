"""One platform for all end-to-end tests, gone before the others begin; each uses ranges of its own."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from relay.model.times import format_ns
from tests.support.platform import Platform
from tests.support.servers.class_archive import ensure_class_archive

BUSY_TICKERS = ("POL/USDT.BINANCE", "ETH/USD.KRAKEN", "SOL/USD.COINBASE")
BUSY_RATE, BUSY_SINCE_NS = 20, int(time.time()) * 10**9
"""These markets trade steadily, and the exchange serves the same trades after a restart."""


def drive_busy_markets(patch: pytest.MonkeyPatch) -> None:
    """Set the environment from which a platform's simulation learns of the busy markets."""
    busy = (f"{ticker} {BUSY_RATE} {format_ns(BUSY_SINCE_NS)}" for ticker in BUSY_TICKERS)
    patch.setenv("MARKET_RELAY_SIMULATION_DRIVE", " ".join(busy))


def _rank(item):
    """Tests with a platform of their own run first, because the shared one takes a quarter of a core once it is up.

    The chaos test runs last: restarting the exchange resets the trade ids of markets that other tests drive.
    """
    is_sharing = "platform" in item.fixturenames and not hasattr(item.module, "platform")
    return item.path.name == "test_chaos.py", is_sharing


def pytest_collection_modifyitems(items):
    places = [index for index, item in enumerate(items) if item.path.parent.name == "e2e"]
    ordered = sorted((items[index] for index in places), key=_rank)
    for index, item in zip(places, ordered, strict=True):
        items[index] = item


def pytest_collection_finish(session):
    """Not a fixture: on a busy machine the archive takes longer than the first test may."""
    if not session.config.option.collectonly and any("e2e" in item.path.parts for item in session.items):
        with tempfile.TemporaryDirectory() as folder:
            ensure_class_archive(Path(folder))


@pytest.fixture(scope="package")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Platform]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RELAY_INGESTOR_BAR_SETTLING_SECONDS", '{"BINANCE": 8}')
        # It would begin after ten minutes, beside whichever test runs by then.
        patch.setenv("RELAY_JOB_MAINTENANCE_VERIFY_DAYS", "0")
        drive_busy_markets(patch)
        running = Platform(tmp_path_factory.mktemp("platform") / "data")
    yield running
    running.close()
