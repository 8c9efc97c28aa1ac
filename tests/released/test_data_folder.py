"""A platform starts on a released data folder, with every row, recording, trigger, user event and market."""

import shutil
from decimal import Decimal
from types import SimpleNamespace

import pytest

from relay_client import Client, ClientSettings
from tests.released.folders import FOLDERS, HERE, TABLE_CHECKS, unpack
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

*OLDER, NEWEST = FOLDERS


@pytest.fixture(scope="module", params=[*(pytest.param(name, marks=pytest.mark.release) for name in OLDER), NEWEST])
def released(request, tmp_path_factory):
    folder, expected = unpack(request.param, tmp_path_factory.mktemp("restored"))
    arguments = ("--managers", "3") if request.param == "v3-embedded" else ()
    (folder / "ingestor" / "spill").mkdir(parents=True, exist_ok=True)
    shutil.copy(HERE / "v1" / "000000000001.spill", folder / "ingestor" / "spill")
    with pytest.MonkeyPatch.context() as patch:
        # The trigger that fired and the user event must not age out of the job table.
        patch.setenv("RELAY_MANAGER_RETENTION_DAYS", "3650")
        if expected.compared:
            patch.setenv("RELAY_UP_EXCHANGES", "BINANCE,KRAKEN,COINBASE,OKX,BYBIT,GATE,KUCOIN")
        elif expected.recordings:
            patch.setenv("RELAY_UP_EXCHANGES", "BINANCE,KRAKEN,COINBASE,OKX,BYBIT")
        if expected.standby:
            # Its recordings would fetch all trades since it was written, which are more each day.
            patch.setenv("RELAY_INGESTOR_HISTORICAL_SLOTS", "{}")
            patch.setenv("RELAY_INGESTOR_OTHER_HISTORICAL_SLOTS", "0")
        # With another seed, rows that were lost and fetched again differ from the stored ones.
        platform = Platform(folder, "--seed", "8", *arguments, cluster_port=5600 if arguments else 0)
    try:
        ports = platform.ports
        settings = ClientSettings(
            request_port=ports["request"],
            subscribe_port=ports["subscribe"],
            events_port=ports["events"],
            # On a busy machine, a first market list takes longer than the default timeout.
            request_timeout_seconds=120,
        )
        with Client(settings=settings) as client:
            yield SimpleNamespace(client=client, **vars(expected))
    finally:
        platform.close()


@pytest.mark.parametrize("check", TABLE_CHECKS)
def test_every_row_and_hole_is_there(released, check):
    check(released.client, released)


def test_every_trigger_is_there(released):
    assert {str(trigger.trigger_id) for trigger in released.client.triggers.list()} == set(released.triggers)


def test_every_user_event_is_there(released):
    waiting = [event.payload for event in released.client.events(follow=False)]
    # The platform adds events of its own about the recordings, which were down and meet another seed's trade ids.
    assert [payload for payload in waiting if payload in released.events] == released.events


def test_every_market_is_there(released):
    for exchange, tickers in released.symbols.items():
        assert {symbol.ticker for symbol in released.client.symbols(exchange=exchange)} >= set(tickers)


def test_every_recording_is_there_with_its_standby(released):
    listed = {one.name: bool(one.standby) for one in released.client.recordings.list()}
    assert listed == dict.fromkeys(released.recordings, False) | dict.fromkeys(released.standby, True)


def test_spilled_ticks_reach_the_tables(released):
    def stored():
        return list(released.client.ticks("SOL/USDT.BINANCE", start="2026-12-24T23:45:00Z", end="2026-12-24T23:46:00Z"))

    wait_until(lambda: len(stored()) >= 50, what="the spilled ticks to be stored", deadline_s=240)
    assert [(tick.trade_id, tick.price, tick.amount) for tick in stored()] == [
        (str(n), Decimal(15000 + n) / 100, Decimal(n) / 1000) for n in range(1, 51)
    ]
