"""`relay record list` while the tables cannot be read."""

import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from relay.errors import RetryableError
from relay.protocol.v1.recording_pb2 import RecordingState
from relay_client.cli import record_list
from relay_client.cli.record import command
from relay_client.values.recording import Recording

BTC = "BTC/USDT.BINANCE"


@pytest.fixture(autouse=True)
def outage(monkeypatch):
    def read(*_, **__):
        raise RetryableError("the tables cannot be reached")

    state = RecordingState(recording={"name": BTC, "kinds": ["tick"], "added_at": 10**18}, tickers=[BTC])
    state.feeds_without_standby = 1
    hole = {"ticker": BTC, "kind": "tick", "start": 10**18, "end": 10**18 + 60 * 10**9}
    state.holes.newest.add(**hole, state="WAITING", expected_at=10**18 + 3_600 * 10**9, reason="no file\x1b yet")
    state.holes.newest.add(**hole, state="LOST")
    state.holes.totals.add(state="WAITING", count=1, seconds=60)
    state.holes.totals.add(state="LOST", count=30, seconds=1_800)
    recordings = SimpleNamespace(list=lambda **_: [Recording.of(state)])
    monkeypatch.setitem(
        command.commands["list"].callback.__globals__,
        "open_client",
        lambda **_: nullcontext(SimpleNamespace(recordings=recordings, _context=SimpleNamespace(read=read))),
    )


def test_the_recordings_are_listed_with_an_unknown_completeness_and_the_error_follows():
    shown = CliRunner().invoke(command, ["list"], env={"COLUMNS": "200"})
    assert BTC in shown.stdout
    assert "unknown" in shown.stdout
    assert isinstance(shown.exception, RetryableError)


def test_json_has_no_completeness():
    [row] = json.loads(CliRunner().invoke(command, ["list", "--json"]).stdout)
    assert (row["name"], row["completeness"]) == (BTC, None)


def test_each_hole_has_its_state_and_a_waiting_one_its_time():
    shown = CliRunner().invoke(command, ["list"], env={"COLUMNS": "200"}).stdout
    assert "1 waiting for a source, 30 missing unless a source is added" in shown
    assert "01:46:40 to 2001-09-09 01:47:40: waiting for a source until 2001-09-09 02:46 (no file  yet)" in shown
    assert "and 29 missing unless a source is added" in shown
    [row] = json.loads(CliRunner().invoke(command, ["list", "--json"]).stdout)
    assert [(one["state"], one["expected"]) for one in row["holes"]] == [
        ("waiting", "2001-09-09T02:46:40Z"),
        ("lost", None),
    ]


def test_it_says_that_a_standby_is_lacking():
    shown = CliRunner().invoke(command, ["list"], env={"COLUMNS": "200"})
    assert "running, no standby" in shown.stdout
    assert f"{BTC}: 1 feed has no standby; that needs a second ingestor" in shown.stderr


def test_columns_that_say_nothing_are_left_out():
    header = CliRunner().invoke(command, ["list"]).stdout.split()[:7]
    assert header == ["recording", "data", "added", "complete", "missing", "state", "grade"]


def test_of_many_kinds_only_those_that_differ_are_named():
    shares = dict.fromkeys(["derivative", "funding", "liquidation", "quote", "tick", "ohlc:1h"], 1.0)
    assert record_list._format_completeness(shares, ()) == "all 100 %"
    assert record_list._format_completeness(shares | {"funding": None}, ()) == "funding too new, the rest 100 %"
