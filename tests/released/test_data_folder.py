"""A data folder of format version 1 opens with every bar, tick, trigger and market."""

import json
import shutil
import tarfile
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

import pytest

from relay_client import Client, ClientSettings
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

V1 = Path(__file__).with_name("v1")
EXPECTED = json.loads((V1 / "expected.json").read_text())


@pytest.fixture(scope="module")
def platform(tmp_path_factory):
    parent = tmp_path_factory.mktemp("restored")
    folder = parent / "market-relay-v1"
    with tarfile.open(V1 / "data.tar.xz") as archive:
        archive.extractall(parent, filter="data")
    shutil.copy(V1 / "000000000001.spill", folder / "ingestor" / "spill")
    # With another seed, rows that were lost and fetched again differ from the stored ones.
    with pytest.MonkeyPatch.context() as patch:
        # The trigger that fired must not age out of the job table.
        patch.setenv("RELAY_MANAGER_RETENTION_DAYS", "3650")
        running = Platform(folder, "--seed", "8")
    yield running
    running.close()


@pytest.fixture(scope="module")
def client(platform):
    ports = platform.ports
    with Client(settings=ClientSettings(request_port=ports["request"], subscribe_port=ports["subscribe"])) as opened:
        yield opened


def texts(*numbers):
    return [str(number.normalize()) for number in numbers]


@pytest.mark.parametrize("entry", EXPECTED["history"], ids=lambda entry: f"{entry['ticker']} {entry['period']}")
def test_every_bar_is_there(client, entry):
    # The bar that was still open when the folder was written is not in it.
    end = datetime.fromisoformat(entry["rows"][-1][0]) + timedelta(seconds=1)
    bars = client.history(entry["ticker"], start=entry["start"], end=end, period=entry["period"])
    assert bars.requests == ()
    assert [[b.start.isoformat(), *texts(b.open, b.high, b.low, b.close, b.volume)] for b in bars] == entry["rows"]


@pytest.mark.parametrize("entry", EXPECTED["ticks"], ids=lambda entry: entry["ticker"])
def test_every_tick_is_there(client, entry):
    ticks = client.ticks(entry["ticker"], start=entry["start"], end=entry["end"])
    assert [[t.trade_id, t.time.isoformat(), *texts(t.price, t.amount)] for t in ticks] == entry["rows"]


def test_every_trigger_is_there(client):
    assert {str(trigger.trigger_id) for trigger in client.triggers.list()} == set(EXPECTED["triggers"])


@pytest.mark.parametrize("exchange", EXPECTED["symbols"])
def test_every_market_is_there(client, exchange):
    assert {symbol.ticker for symbol in client.symbols(exchange=exchange)} >= set(EXPECTED["symbols"][exchange])


def test_spilled_ticks_reach_the_tables(client):
    def stored():
        return list(client.ticks("SOL/USDT.BINANCE", start="2026-12-24T23:45:00Z", end="2026-12-24T23:46:00Z"))

    wait_until(lambda: len(stored()) >= 50, what="the spilled ticks to be stored", deadline_s=240)
    assert [(tick.trade_id, tick.price, tick.amount) for tick in stored()] == [
        (str(n), Decimal(15000 + n) / 100, Decimal(n) / 1000) for n in range(1, 51)
    ]
