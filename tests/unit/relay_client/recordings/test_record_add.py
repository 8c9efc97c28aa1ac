"""What `relay record add` says of an exchange's limits, and of the disk."""

import shutil
import time
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from relay.disk.budget import Budget
from relay.disk.usage import save_free_space_sample, write_budget
from relay.errors import RetryableError
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.recording_pb2 import RecordingState
from relay.tables.port import StoredSeries
from relay_client.cli import record_estimate
from relay_client.cli.record import command
from relay_client.common.flow import call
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
    monkeypatch.setitem(names, "estimate_lines", lambda *_: ())
    return CliRunner().invoke(command, ["add", added.name, f"--kind={','.join(KINDS)}"], catch_exceptions=False)


def test_it_says_at_once_how_many_markets_would_fit(monkeypatch):
    shown = _add(monkeypatch, _recording("HYPERLIQUID", 400))
    assert "need 1,200, so the rest is refused. 266 of these 400 markets would fit" in shown.stderr


def test_it_says_nothing_of_another_exchanges_limit(monkeypatch):
    shown = _add(monkeypatch, _recording("BINANCE", 400), _recording("HYPERLIQUID", 400))
    assert "stands for 400 markets" in shown.stdout
    assert shown.stderr == ""


BTC = "BTC/USDT.BINANCE"
NOW_S = 1_800_000_000
DAY_S = 86_400
GB = 10**9


def _entry(*kinds, ticker=BTC, **more):
    return Recording.of(RecordingState(recording={"name": ticker, "kinds": kinds, **more}, tickers=[ticker]))


def _stored(kind, size_bytes, *, minutes):
    """Rows from two days, of which only some minutes are proved."""
    start_ns = (NOW_S - 2 * DAY_S) * 10**9
    covered = Range(start_ns, start_ns + minutes * 60 * 10**9)
    return StoredSeries(BTC, kind, 0, Range(start_ns, NOW_S * 10**9), 1, size_bytes, (covered,))


@pytest.fixture
def relay(tmp_path, monkeypatch):
    """A client of a relay on this machine, with 90 GB free and 10 GB that would give way."""
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=200 * GB, free=90 * GB))
    clock = SimpleNamespace(time=lambda: NOW_S, strftime=time.strftime, gmtime=time.gmtime)
    monkeypatch.setattr(record_estimate, "time", clock)
    (tmp_path / "run").mkdir()
    write_budget(tmp_path, Budget(50 * GB, True, 20 * GB, 10 * GB, 0, 0, yielding_bytes=10 * GB))
    stored = [_stored("book", 15 * 10**6, minutes=24), _stored("quote", 10**6, minutes=9)]
    tables = SimpleNamespace(inventory=lambda _, kind, **__: [one for one in stored if one.kind == kind])
    return SimpleNamespace(
        _context=SimpleNamespace(
            settings=SimpleNamespace(gateway_host="127.0.0.1"),
            read=lambda function, **_: call(lambda: function(tables)),
        ),
        probe=lambda **_: SimpleNamespace(catalog_uri=f"sqlite:///{tmp_path}/lake/catalog.db"),
        statistics=lambda *_, **__: SimpleNamespace(rows=[SimpleNamespace(ticker=BTC, trades=10**8 // 17 + 1)]),
    )


def _said(relay, entry, *before):
    return list(record_estimate.estimate_lines(relay, [entry], before))


def test_bytes_a_day_come_from_the_proved_time_or_the_count_of_trades(relay):
    assert _said(relay, _entry("book", "tick")) == [
        "growth of the tables: about 1.0 GB a day",
        "  book of 1 market: 900.0 MB a day, measured on what is stored",
        "  tick of 1 market: 100.0 MB a day, from the exchange's count of trades in 24 hours",
        "disk: room for 100.0 GB; it lasts about 100 days, unless keep_days deletes rows",
        "budget: 50.0 GB; it lasts about 40 days, unless keep_days deletes rows",
    ]


def test_other_programs_shorten_the_time_of_the_disk_but_not_that_of_the_budget(relay, monkeypatch):
    disk = replace(record_estimate._local_disk(relay, NOW_S), growth_bytes_per_day=99 * GB, other_bytes_per_day=99 * GB)
    monkeypatch.setattr(record_estimate, "_local_disk", lambda *_: disk)
    assert _said(relay, _entry("book", "tick"))[3:] == [
        "disk: room for 100.0 GB; it lasts about a day, unless keep_days deletes rows",
        "  that includes 99.0 GB a day which other programs write to this disk",
        "budget: 50.0 GB; it lasts about 40 days, unless keep_days deletes rows",
    ]


def test_quotes_and_books_are_guessed_from_the_count_of_trades_until_they_are_measured(relay):
    eth = "ETH/USDT.BINANCE"
    relay.statistics = lambda *_, **__: SimpleNamespace(rows=[SimpleNamespace(ticker=eth, trades=10**7)])
    guess = "a guess from the count of trades, which is low for quiet markets"
    assert _said(relay, _entry("book", "quote", ticker=eth))[:4] == [
        "growth of the tables: at least 1.1 GB a day",
        f"  book of 1 market: 600.0 MB a day, {guess}",
        f"  quote of 1 market: 500.0 MB a day, {guess}",
        "disk: room for 100.0 GB; it lasts at most 91 days, unless keep_days deletes rows",
    ]


def test_without_evidence_it_is_unknown_or_a_bound(relay):
    alone = _said(relay, _entry("quote", ticker="ETH/USDT.BINANCE"))
    assert (alone[0], alone[2]) == (
        "growth of the tables: unknown",
        "disk: room for 100.0 GB; how long it will last is unknown",
    )
    mixed = "\n".join(_said(relay, _entry("book", "liquidation", "tick")))
    assert "at least 1.0 GB a day" in mixed
    assert "at most 100 days" in mixed
    assert "at most 100 days" in _said(relay, _entry("book", "tick"), _entry("tick", ticker="ETH/USDT.BINANCE"))[3]


def test_what_runs_already_counts_once_by_the_measured_growth(relay, tmp_path):
    with pytest.MonkeyPatch.context() as earlier:
        earlier.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=91_900 * 10**6))
        save_free_space_sample(tmp_path, NOW_S - DAY_S, {"lake": 0})
    assert "about 50 days" in _said(relay, _entry("book", "tick"), _entry("book"))[3]


def test_the_past_takes_its_room_at_once(relay):
    said = _said(relay, _entry("book", "tick", since=(NOW_S - 30 * DAY_S) * 10**9))
    assert "the past adds up to 30.0 GB" in said[3]
    assert "about 70 days" in said[4]


def test_a_relay_elsewhere_that_does_not_answer_fails_no_command(relay):
    def fail(*_, **__):
        raise RetryableError("no answer")

    relay._context.read = relay.statistics = fail
    relay._context.settings.gateway_host = "relay.example"
    said = _said(relay, _entry("tick"))
    assert (said[0], "unknown here" in said[-1]) == ("growth of the tables: unknown", True)


def test_evidence_that_did_not_come_in_time_is_named(relay):
    def late(*_, **__):
        raise RetryableError("no answer", code=ErrorCode.UNAVAILABLE)

    relay.statistics = late
    assert "lacks the counts of trades at BINANCE (UNAVAILABLE)" in _said(relay, _entry("tick"))[2]
