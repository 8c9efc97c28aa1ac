"""Bars that do not come are told of, once, with what may be missing."""

from __future__ import annotations

import math

from relay_client.cli.watch.silence_text import SilentTopicReporter
from tests.unit.relay_client.bars import history

BTC, ETH = "BTC/USDT.BINANCE", "ETH/USDT.BINANCE"


def test_of_topics_without_a_bar_it_is_said_once_and_late_what_may_be_missing() -> None:
    silence = SilentTopicReporter([BTC, f"{BTC}|ohlc:60", f"{ETH}|ohlc:60"])
    (bar,) = history(["1"])
    silence.on_item(bar)
    assert silence.messages(5) == []
    (told,) = silence.messages(31)
    assert told.startswith(f"{ETH}|ohlc:60: no bar has arrived")
    assert "relay job bars" in told
    assert silence.messages(math.inf) == []


def test_ticks_alone_may_be_silent() -> None:
    assert SilentTopicReporter([BTC, f"{BTC}|tick"]).messages(math.inf) == []
