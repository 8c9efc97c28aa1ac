"""On a simulated platform, imported prices are not called simulated."""

import pytest

from relay.tables.rows.imported import ImportMark
from relay.tables.upkeep.simulated_rows import SimulatedRows
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.stored.research import SPAN, made_up_market, store

REAL, INVENTED = "XRP/ETH.BINANCE", "BTC/USDT.BINANCE"


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("labels"), simulated=True) as running:
        store(running.tables, [made_up_market(ticker, 0, count=10) for ticker in (REAL, INVENTED)], files=1)
        SimulatedRows(running.tables).mark({REAL: ImportMark(is_clean=True)})
        yield running


@pytest.mark.parametrize(
    ("arguments", "notices"),
    [
        (["export", REAL, "--output", "a.csv"], []),
        (["export", REAL, INVENTED, "--output", "a.csv"], [f"prices are simulated, except {REAL}"]),
        (["sql", "SELECT max(price) FROM ticks", "--ticker", REAL], []),
        (["sql", "SELECT max(price) FROM ticks", "--ticker", INVENTED], ["prices are simulated"]),
    ],
)
def test_a_command_names_only_invented_prices(world, tmp_path, monkeypatch, arguments, notices):
    monkeypatch.chdir(tmp_path)
    done = relay(world, *arguments)
    assert done.returncode == 0, done.stderr
    assert [line for line in done.stderr.splitlines() if "simulated" in line] == notices


def test_a_result_without_rows_has_its_tickers_label(world):
    with world.client() as client:
        found = client.ticks([REAL, INVENTED], **SPAN | {"end": SPAN["start"] + 1})
    assert {ticker: ticks.is_simulated for ticker, ticks in found.items()} == {REAL: False, INVENTED: True}
