"""The commands that report missing time of quotes say when late quotes lie in it."""

import pyarrow.compute as pc
import pytest

from relay.model.kinds.registry import QUOTE
from tests.conformance.test_missing import Case, at, numbered, store
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world

LATE = "LATE/USD.KRAKEN"
LOST = "LOST/USD.KRAKEN"


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    is_late = (pc.field("time_ns") > at(40)) & (pc.field("time_ns") <= at(43))
    with ready_world(tmp_path_factory.mktemp("late")) as running:
        timely = [Case(ticker, QUOTE, numbered(ticker, QUOTE).filter(~is_late), []) for ticker in (LATE, LOST)]
        store(running.tables, QUOTE, timely)
        store(running.tables, QUOTE.late, [Case(LATE, QUOTE.late, numbered(LATE, QUOTE).filter(is_late), [])])
        yield running


def test_the_list_names_the_markets_with_late_quotes(world):
    *_, note = relay(world, "data", "list").stdout.splitlines()
    assert note == f"3 rows of {LATE} came late, so their time is missing. `relay export --kind late_quotes` has them."


def test_an_export_names_the_late_quotes_of_its_missing_time(world, tmp_path):
    done = relay(world, "export", LATE, LOST, "--kind=quotes", f"--output={tmp_path / 'quotes.csv'}")
    lines = done.stderr.splitlines()
    [place] = [place for place, line in enumerate(lines) if "came late" in line]
    assert lines[place] == "  3 more rows came late, at an unknown time; --kind late_quotes exports them"
    assert lines[place - 1].startswith(f"{LATE}|quote: ")
