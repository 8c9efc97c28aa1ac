"""`relay record list` while the tables cannot be read."""

import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from relay.errors import RetryableError
from relay.protocol.v1.recording_pb2 import RecordingState
from relay_client.cli.record import command
from relay_client.values.recording import Recording

BTC = "BTC/USDT.BINANCE"


@pytest.fixture(autouse=True)
def outage(monkeypatch):
    def completeness(*_, **__):
        raise RetryableError("the tables cannot be reached")

    state = RecordingState(recording={"name": BTC, "kinds": ["tick"], "added_at": 10**18}, tickers=[BTC])
    recordings = SimpleNamespace(list=lambda **_: [Recording.of(state)], completeness=completeness)
    monkeypatch.setitem(
        command.commands["list"].callback.__globals__,
        "open_client",
        lambda **_: nullcontext(SimpleNamespace(recordings=recordings)),
    )


def test_the_recordings_are_listed_with_an_unknown_completeness_and_the_error_follows():
    shown = CliRunner().invoke(command, ["list"], env={"COLUMNS": "200"})
    assert BTC in shown.stdout
    assert "unknown" in shown.stdout
    assert isinstance(shown.exception, RetryableError)


def test_json_has_no_completeness():
    [row] = json.loads(CliRunner().invoke(command, ["list", "--json"]).stdout)
    assert (row["name"], row["completeness"]) == (BTC, None)
