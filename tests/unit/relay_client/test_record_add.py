"""`relay record add` with more markets than one address can record."""

from contextlib import nullcontext
from types import SimpleNamespace

from click.testing import CliRunner

from relay.protocol.v1.recording_pb2 import RecordingState
from relay_client.cli.record import command
from relay_client.values.recording import Recording

KINDS = ["tick", "quote", "book"]


def _recording(exchange, markets):
    tickers = [f"C{number}/USDC:USDC.{exchange}" for number in range(markets)]
    added = {"name": f"*:*.{exchange}", "kinds": KINDS, "added_at": 10**18}
    return Recording.of(RecordingState(recording=added, tickers=tickers))


def _add(monkeypatch, added, *others):
    recordings = SimpleNamespace(add=lambda *_, **__: added, list=lambda **_: [added, *others])
    names = command.commands["add"].callback.__globals__
    monkeypatch.setitem(names, "open_client", lambda **_: nullcontext(SimpleNamespace(recordings=recordings)))
    monkeypatch.setitem(names, "note_simulation", lambda _: None)
    return CliRunner().invoke(command, ["add", added.name, f"--kind={','.join(KINDS)}"], catch_exceptions=False)


def test_it_says_at_once_how_many_markets_would_fit(monkeypatch):
    shown = _add(monkeypatch, _recording("HYPERLIQUID", 400))
    assert "need 1,200, so the rest is refused. 266 of these 400 markets would fit" in shown.stderr


def test_it_says_nothing_of_another_exchanges_limit(monkeypatch):
    shown = _add(monkeypatch, _recording("BINANCE", 400), _recording("HYPERLIQUID", 400))
    assert "stands for 400 markets" in shown.stdout
    assert shown.stderr == ""
