"""The words that people type for a data kind, wherever one is taken."""

import pytest

from relay.config.recordings import RecordingSetting
from relay.errors import SettingsError
from relay.files.detection import stated_kind
from relay.files.options import ReadOptions
from relay.supervisor.settings import UpSettings
from relay_client.common.arguments import checked_kind
from relay_client.live.options import parse_topics
from tests.support.commands import run_command

BTC = "BTC/USDT:USDT.BINANCE"
WORDS = [
    ("trades", "tick"),
    ("Trade", "tick"),
    ("TICKS", "tick"),
    ("quotes", "quote"),
    ("Books", "book"),
    ("order-book", "book"),
    ("derivative_tickers", "derivative"),
    ("liquidations", "liquidation"),
]


@pytest.mark.parametrize(("typed", "name"), WORDS)
def test_arguments_topics_imports_and_settings_take_the_same_words(typed, name):
    assert checked_kind(typed).name == name
    assert [str(topic) for topic in parse_topics(f"{BTC}|{typed}")] == [f"{BTC}|{name}"]
    assert stated_kind(ReadOptions(kind=typed)) == name
    assert UpSettings(keep_days={typed: 3}).keep_days == {name: 3}
    assert list(RecordingSetting(ticker=BTC, kinds=(typed,)).message().kinds) == [name]


def test_bars_are_a_topic_and_have_a_retention_but_are_no_kind_of_record():
    assert [str(topic) for topic in parse_topics(f"{BTC}|Candles:1m")] == [f"{BTC}|ohlc:60"]
    assert UpSettings(keep_days={"bars": 3}).keep_days == {"ohlc": 3}
    with pytest.raises(SettingsError, match=r"got bars; .* --bars"):
        checked_kind("candles")


@pytest.mark.parametrize(("typed", "meant"), [("qoutes", "quote"), ("Trads", "trades"), ("fundng", "funding")])
def test_a_misspelt_kind_gets_a_suggestion(typed, meant):
    with pytest.raises(SettingsError, match=f"did you mean {meant}"):
        checked_kind(typed)


@pytest.mark.parametrize("typed", ["Orders", "s", "", "gaps", None])
def test_anything_else_is_refused_with_the_kinds_that_there_are(typed):
    with pytest.raises(SettingsError, match=r"expected the kind tick \(trades\) or book"):
        checked_kind(typed)


def test_an_error_says_trades_where_that_was_typed():
    done = run_command(["data", "delete", BTC, "--kind", "trades", "--period", "1m"], environment={})
    assert "got 'trades'" in done.stderr


def test_two_retentions_for_one_kind_are_refused():
    with pytest.raises(ValueError, match="each data kind once"):
        UpSettings(keep_days={"tick": 90, "trades": 3})
