"""What is unambiguous is accepted, and gives what the usual spelling gives."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from relay.errors import SettingsError
from relay_client import ClientSettings
from relay_client.live.options import parse_topics
from relay_client.stored.flows import history_query

BTC = "BTC/USDT.BINANCE"
CONTEXT = SimpleNamespace(session=SimpleNamespace(check_usable=lambda: None), settings=ClientSettings())


def query(ticker=BTC, **arguments):
    defaults = {"start": None, "end": "2024-03-03", "last": None, "period": "1d", "limit": None, "unit": None}
    return history_query(CONTEXT, ticker, **defaults | arguments)


@pytest.mark.parametrize(
    "arguments",
    [
        {"ticker": BTC.lower(), "last": "2D"},
        {"start": "20240301", "period": "1D"},
        {"last": timedelta(days=2), "period": timedelta(hours=24)},
        {"last": "48H", "period": "1440min"},
        {"last_bars": 2},
    ],
)
def test_a_range_of_bars(arguments):
    assert query(**arguments) == query(start="2024-03-01")


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"start": "20241301"}, "real date"),
        ({"start": "1709251200"}, "no unit"),
        ({"last": "1M"}, "span"),
        ({"last": timedelta(days=-1)}, "span"),
        ({"last": "1d", "period": "1M"}, "calendar months"),
        ({"last": "1d", "period": timedelta(seconds=1.5)}, "period"),
        ({"last": "1d", "last_bars": 5}, "without start"),
        ({"last_bars": 0}, "last_bars"),
        ({"start": "1990-01-01", "end": "2090-01-01", "period": "1s"}, "at most 100,000,000 bars"),
    ],
)
def test_what_is_ambiguous_or_too_much_is_refused(arguments, text):
    with pytest.raises(SettingsError, match=text):
        query(**arguments)


def test_topics():
    assert parse_topics([f"{BTC.lower()}|ohlc:1m", f"{BTC}|ohlc:60", "binance|ticker24h", BTC.lower()]) == parse_topics(
        [f"{BTC}|ohlc:60", "BINANCE|ticker24h", f"{BTC}|tick"]
    )
