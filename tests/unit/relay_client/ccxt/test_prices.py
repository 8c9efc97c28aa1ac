"""A ccxt program's current prices are current when its call returns, however long the call took."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from relay.protocol.v1 import market_pb2
from relay_client.ccxt import feeds, source
from relay_client.ccxt.patch import Attachment, state
from relay_client.common.fail_fast import FAILS_FAST
from relay_client.values.feed_events import FeedState
from relay_client.values.tick import Origin, Tick

ccxt = pytest.importorskip("ccxt")
TICKER = "BTC/USDT.BINANCE"
START_S = 1_704_067_230
SECOND_NS = 10**9
ORIGINS = {"live": Origin.LIVE, "backfill": Origin.LIVE, "repair": Origin.REPAIR}


class Rows(list):
    warning = ""
    missing = ()


class SlowRelay:
    """A client and its feeds. Time passes only in waits and fetches, and each live price is the second of its time."""

    def __init__(self):
        self.now_s = START_S
        self.state = FeedState.UP
        self.feeds = {}
        self.changed = self

    def __enter__(self):
        pass

    def __exit__(self, *_):
        pass

    def monotonic(self):
        return self.now_s

    def wait(self, seconds):
        self.now_s += seconds

    def get(self, topic, **_):
        if topic not in self.feeds:
            self.feeds[topic] = feeds.WatchedTopic(topic, SimpleNamespace(states={topic: self.state}))
        feed = self.feeds[topic]
        feed.running = SimpleNamespace(get=lambda _, start_ns: [start_ns // 10**6, 1, 1, 1, self.now_s, 1])
        if feed.is_state_topic and self.state is FeedState.UP:
            feed.live_rows.append((1, {"bid": str(self.now_s), "timestamp": self.now_s * 1_000}))
        return feed

    def probe(self, **_):
        return SimpleNamespace(is_simulated=False, manager_available=True, server_time_ns=int(self.now_s) * SECOND_NS)

    def symbols(self, **_):
        return []

    def ticks(self, ticker, *, start, **_):
        self.wait(14)
        return Rows([Tick(market_pb2.Tick(ticker=ticker, trade_id="1", timestamp=start, price=1, amount=1))])

    def history(self, _ticker, *, start, **_):
        self.wait(5)
        self.was_impatient = FAILS_FAST.get()
        prices = dict.fromkeys(("open", "high", "low", "close", "volume"), 1)
        return Rows([SimpleNamespace(start=datetime.fromtimestamp(start // SECOND_NS, UTC), **prices)])


@pytest.fixture
def relay(monkeypatch):
    relay = SlowRelay()
    monkeypatch.setattr(source, "Feeds", lambda _: relay)
    monkeypatch.setattr(source, "time", relay)
    monkeypatch.setattr(feeds, "time", relay)
    monkeypatch.setattr(state, "monotonic", relay.monotonic)
    day = dict.fromkeys(("open", "high", "low"), "1") | {"percentage": None}
    monkeypatch.setattr(source.RelaySource, "_statistics", lambda *_: {"BTC/USDT": dict(day), "ETH/USDT": dict(day)})
    return relay


def attached(relay, *, is_simulated=False):
    exchange = ccxt.binance()
    markets = [
        {"id": f"{base}USDT", "symbol": f"{base}/USDT", "base": base, "quote": "USDT", "type": "spot", "spot": True}
        for base in ("BTC", "ETH")
    ]
    exchange.set_markets([exchange.safe_market_structure(one) for one in markets])
    exchange.fetch = lambda *_: {"symbol": "BTCUSDT", "lastPrice": "5"}
    answer = source.RelaySource(relay, accepts_simulated=is_simulated).answer
    Attachment(exchange, answer, is_simulated=is_simulated).install()
    return exchange


def test_a_first_ticker_has_the_bid_and_the_time_of_its_return(relay):
    ticker = attached(relay).fetch_ticker("BTC/USDT")
    assert relay.now_s == START_S + 14
    assert (ticker["bid"], ticker["timestamp"]) == (relay.now_s, relay.now_s * 1_000)


def test_the_first_of_several_tickers_is_as_new_as_the_last(relay):
    tickers = attached(relay).fetch_tickers(["BTC/USDT", "ETH/USDT"])
    assert [one["bid"] for one in tickers.values()] == [START_S + 28] * 2


def test_the_running_candle_is_read_after_the_closed_ones(relay):
    exchange = attached(relay)
    for _ in range(5):
        candles = exchange.fetch_ohlcv("BTC/USDT", "1h", limit=2)
    assert candles[-1][4] == relay.now_s


def test_a_market_that_sends_no_quote_is_soon_left_to_the_exchange(relay):
    relay.state = FeedState.MUTE
    assert attached(relay).fetch_ticker("BTC/USDT")["last"] == 5
    assert relay.now_s == pytest.approx(START_S + 3, abs=0.2)


def test_with_simulated_prices_a_first_quote_is_awaited_longer(relay):
    relay.state = FeedState.MUTE
    with pytest.raises(ccxt.NetworkError, match="MUTE"):
        attached(relay, is_simulated=True).fetch_ticker("BTC/USDT")
    assert relay.now_s == pytest.approx(START_S + 30, abs=0.2)


def test_a_fetch_does_not_wait_for_an_exchange_that_keeps_failing(relay):
    attached(relay).fetch_ohlcv("BTC/USDT", "1h", limit=2)
    assert relay.was_impatient
    assert not FAILS_FAST.get()


def watched_ids(*arrivals):
    ticks = [
        Tick(market_pb2.Tick(trade_id=str(number), timestamp=1, backfill=how == "backfill"), ORIGINS[how])
        for number, how in arrivals
    ]
    feed = feeds.WatchedTopic(f"{TICKER}|tick", SimpleNamespace(items=lambda: ticks))
    feeds.Feeds(None)._read(feed)
    assert [int(row[1]) for row in feed.sorted_trades()] == sorted(number for number, _ in arrivals)
    return [int(row[1]) for _, row in feed.live_rows]


@pytest.mark.parametrize("how", ["repair", "backfill"])
def test_a_recovered_trade_is_watched_but_never_as_the_newest(how):
    arrivals = [(97, "live"), (98, how), (100, "live"), (99, how)]
    assert watched_ids(*arrivals) == [97, 98, 100]
    assert watched_ids(*arrivals, (101, "live")) == [97, 98, 100, 99, 101]
