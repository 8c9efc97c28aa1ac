"""A perpetual's funding rates and mark candles begin at ``since``, or at the listing, and are never silently short."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from relay_client.ccxt.patch import Attachment
from relay_client.ccxt.source import RelaySource

ccxt = pytest.importorskip("ccxt")
SYMBOL = "BTC/USDT:USDT"
HOUR_MS = 3_600_000
LISTED_MS = 1_704_067_200_000
NOW_MS = LISTED_MS + 2_400 * HOUR_MS
SETTLEMENTS = list(range(LISTED_MS, NOW_MS, 8 * HOUR_MS))
PRICES = dict.fromkeys(("open", "high", "low", "close"), 1)


class Rows(list):
    warning = ""
    missing = ()


class StoredContract:
    """A client whose tables hold all of a perpetual since its listing."""

    def probe(self, **_):
        return SimpleNamespace(is_simulated=True, manager_available=True, server_time_ns=NOW_MS * 10**6)

    def symbols(self, **_):
        return []

    def funding(self, _ticker, *, start, end, **_):
        return Rows(SimpleNamespace(time_ns=ms * 10**6, rate=1) for ms in SETTLEMENTS if start <= ms * 10**6 < end)

    def history(self, _ticker, *, start, **_):
        first = datetime.fromtimestamp(max(start // 10**9, LISTED_MS // 1_000), UTC)
        return Rows([SimpleNamespace(start=first, volume=1, **PRICES)])

    def mark_candles(self, _ticker, *, start, end, **_):
        starts = range(max(start, LISTED_MS * 10**6), end, HOUR_MS * 10**6)
        return Rows(SimpleNamespace(time_ns=one, **PRICES) for one in starts)


def attached(client, *, is_simulated=True):
    exchange = ccxt.binance()
    market = {"id": "BTCUSDT", "symbol": SYMBOL, "base": "BTC", "quote": "USDT", "type": "swap", "swap": True}
    exchange.set_markets([exchange.safe_market_structure(market)])
    Attachment(exchange, RelaySource(client, accepts_simulated=True).answer, is_simulated=is_simulated).install()
    return exchange


def times(rates):
    return [rate["timestamp"] for rate in rates]


@pytest.mark.parametrize("since", [1, LISTED_MS - 1_000 * HOUR_MS, LISTED_MS])
def test_funding_begins_with_the_first_rate_whatever_the_limit(since):
    exchange = attached(StoredContract())
    for limit in (10, 100, 200):
        assert times(exchange.fetch_funding_rate_history(SYMBOL, since, limit)) == SETTLEMENTS[:limit]


def test_pages_of_funding_join_and_equal_ccxts_own_pagination():
    exchange = attached(StoredContract())
    paged = []
    while page := exchange.fetch_funding_rate_history(SYMBOL, paged[-1] + 1 if paged else LISTED_MS, 70):
        paged += times(page)
    assert paged == SETTLEMENTS
    assert times(exchange.fetch_funding_rate_history(SYMBOL, LISTED_MS, params={"paginate": True})) == SETTLEMENTS


def test_a_parameter_of_the_exchange_is_not_ignored():
    with pytest.raises(ccxt.NotSupported, match="fetch_funding_rate_history"):
        attached(StoredContract()).fetch_funding_rate_history(SYMBOL, params={"startTime": LISTED_MS})


def test_mark_candles_from_before_the_listing_begin_with_the_first():
    candles = attached(StoredContract()).fetch_mark_ohlcv(SYMBOL, "1h", LISTED_MS - 1_000 * HOUR_MS, 3)
    assert [candle[0] for candle in candles] == [LISTED_MS + hour * HOUR_MS for hour in range(3)]


def test_mark_candles_that_could_not_be_fetched_raise():
    class Failing(StoredContract):
        def mark_candles(self, _ticker, *, start, end, **_):
            found = Rows()
            found.missing = [(start, end)]
            found.warning = "ATTEMPTS_EXHAUSTED: HTTP 503"
            return found

    with pytest.raises(ccxt.NetworkError, match="HTTP 503"):
        attached(Failing()).fetch_mark_ohlcv(SYMBOL, "1h", LISTED_MS, 3)


class Paused(StoredContract):
    """The exchange has nothing of sixteen hours of the last day."""

    warning = "NO_DATA: the exchange returned only part of the range"
    pause = range(NOW_MS - 24 * HOUR_MS, NOW_MS - 8 * HOUR_MS)

    def funding(self, ticker, **bounds):
        found = Rows(one for one in super().funding(ticker, **bounds) if one.time_ns // 10**6 not in self.pause)
        found.missing = [self.pause]
        found.warning = self.warning
        return found

    def history(self, _ticker, *, start, end, limit, **_):
        starts = range(start, NOW_MS * 10**6 + 1 if end is None else end, HOUR_MS * 10**6)
        kept = [datetime.fromtimestamp(ns // 10**9, UTC) for ns in starts if ns // 10**6 not in self.pause]
        return Rows(SimpleNamespace(start=one, volume=1, **PRICES) for one in kept[:limit])


def test_the_newest_rates_and_candles_are_as_many_as_asked_for_despite_a_pause():
    exchange = attached(Paused())
    settlements = [ms for ms in SETTLEMENTS if ms not in Paused.pause]
    assert times(exchange.fetch_funding_rate_history(SYMBOL, limit=10)) == settlements[-10:]
    hours = [ms for ms in range(LISTED_MS, NOW_MS + 1, HOUR_MS) if ms not in Paused.pause]
    assert [candle[0] for candle in exchange.fetch_ohlcv(SYMBOL, "1h", limit=30)] == hours[-30:]


@pytest.mark.parametrize("since", [None, LISTED_MS])
def test_stored_rates_do_not_pass_for_all_when_the_rest_could_not_be_fetched(since):
    failing = Paused()
    failing.warning = "ATTEMPTS_EXHAUSTED: HTTP 503"
    with pytest.raises(ccxt.NetworkError, match="HTTP 503"):
        attached(failing).fetch_funding_rate_history(SYMBOL, since, 500)


def test_a_range_of_binances_candles_without_a_limit_has_up_to_a_thousand():
    assert len(attached(Paused()).fetch_ohlcv(SYMBOL, "1h", LISTED_MS, params={"until": NOW_MS})) == 1_000


def test_the_rates_of_all_markets_come_from_the_exchange():
    exchange = attached(StoredContract(), is_simulated=False)
    exchange.fetch = lambda *_: [{"symbol": "BTCUSDT", "fundingTime": NOW_MS, "fundingRate": "0.0001"}]
    assert times(exchange.fetch_funding_rate_history()) == [NOW_MS]


def test_the_newest_simulated_mark_candles_are_as_many_as_asked_for():
    candles = attached(StoredContract()).fetch_mark_ohlcv(SYMBOL, "1h", limit=3)
    assert [candle[0] for candle in candles] == [NOW_MS - hours * HOUR_MS for hours in (4, 3, 2)]


def test_a_refusal_blames_the_arguments_only_if_others_would_be_served():
    exchange = attached(StoredContract())
    with pytest.raises(ccxt.NotSupported, match=r"fetch_balance\(\); that call needs the exchange"):
        exchange.fetch_balance()
    with pytest.raises(ccxt.NotSupported, match=r"fetch_ohlcv\(\) with these arguments"):
        exchange.fetch_ohlcv(SYMBOL, "1M")
