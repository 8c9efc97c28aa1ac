"""One sequence of pages of trades comes from one source, as freqtrade's ``--dl-trades`` asks for them."""

from types import SimpleNamespace

import pytest

from relay_client.ccxt.patch import Attachment
from relay_client.ccxt.source import RelaySource

ccxt = pytest.importorskip("ccxt")
SYMBOL, START_MS, COUNT = "ETH/USDT", 1_709_294_400_000, 50
FIRST_TRADE, FIRST_AGGREGATE = 5_000, 100
TIMES = [START_MS + at // 3 for at in range(COUNT)]


class Ticks(list):
    warning = ""


class StoredTrades:
    """A client whose tables hold the trades, three in each millisecond."""

    def probe(self, **_):
        return SimpleNamespace(is_simulated=False, manager_available=True, server_time_ns=(START_MS + 60_000) * 10**6)

    def symbols(self, **_):
        return []

    def ticks(self, _ticker, *, start, end, limit, **_):
        fields = {"taker_buy": True, "price_text": "1", "amount_text": "1"}
        ticks = [
            SimpleNamespace(time_ns=ms * 10**6, trade_id=str(FIRST_TRADE + at), **fields) for at, ms in enumerate(TIMES)
        ]
        return Ticks([tick for tick in ticks if start <= tick.time_ns < end][:limit])


class Binance(ccxt.binance):
    def request(self, path, _api, _method, query, **_):
        assert path == "aggTrades"
        rows = [{"a": FIRST_AGGREGATE + at, "p": "1", "q": "1", "T": ms, "m": False} for at, ms in enumerate(TIMES)]
        first_id = int(query.get("fromId", 0))
        return [row for row in rows if row["a"] >= first_id and row["T"] >= query.get("startTime", 0)][: query["limit"]]


class Kraken(ccxt.kraken):
    def request(self, path, _api, _method, query, **_):
        assert path == "Trades"
        row = ["1", "1", START_MS / 1_000, "b", "l", "", FIRST_TRADE]
        return {"result": {query["pair"]: [row], "last": f"{START_MS}000000"}}


def attached(kind, *, is_simulated=False, client=None):
    exchange = kind()
    exchange.fetch = lambda url, *_: pytest.fail(f"{url} would be requested")
    market = {"id": "ETHUSDT", "symbol": SYMBOL, "base": "ETH", "quote": "USDT", "type": "spot", "spot": True}
    exchange.set_markets([exchange.safe_market_structure(market)])
    source = RelaySource(client or StoredTrades(), accepts_simulated=True)
    Attachment(exchange, source.answer, is_simulated=is_simulated).install()
    return exchange


def paged_ids(exchange, page):
    trades = page
    while len(page) > 1:
        page = exchange.fetch_trades(SYMBOL, limit=8, params={"fromId": page[-1]["id"]})
        trades = trades + page[1:]
    return [int(trade["id"]) for trade in trades]


def test_binances_pages_are_all_its_aggregates_also_when_another_run_continues_them():
    first = attached(Binance).fetch_trades(SYMBOL, since=START_MS, limit=8)
    assert paged_ids(attached(Binance), first) == list(range(FIRST_AGGREGATE, FIRST_AGGREGATE + COUNT))


def test_a_page_of_the_relay_is_continued_by_the_relay():
    exchange = attached(Binance)
    page = exchange.fetch_trades(SYMBOL, limit=4, params={"until": START_MS + 4})
    assert paged_ids(exchange, page) == list(range(FIRST_TRADE + 11, FIRST_TRADE + COUNT))


def test_with_simulated_prices_the_relay_serves_the_whole_sequence():
    exchange = attached(Binance, is_simulated=True)
    first = exchange.fetch_trades(SYMBOL, since=START_MS, limit=8)
    assert paged_ids(exchange, first) == list(range(FIRST_TRADE, FIRST_TRADE + COUNT))


def test_krakens_first_page_has_its_cursor():
    [trade] = attached(Kraken).fetch_trades(SYMBOL, since=START_MS, limit=8)
    assert trade["info"][-1] == f"{START_MS}000000"


def test_a_symbol_means_the_market_that_ccxt_means_whatever_the_relay_calls_it():
    class Renamed(StoredTrades):
        def symbols(self, **_):
            names = {"ETH/USDT.BINANCE": "OLDER", "ETH-2/USDT.BINANCE": "ETHUSDT"}
            return [SimpleNamespace(ticker=one, native_symbol=names[one], settle=None, alias_of=None) for one in names]

        def ticks(self, ticker, **bounds):
            assert ticker == "ETH-2/USDT.BINANCE"
            return super().ticks(ticker, **bounds)

    assert attached(Binance, client=Renamed()).fetch_trades(SYMBOL, limit=1, params={"until": START_MS})


def test_pages_by_time_ask_for_whole_minutes_so_that_none_is_fetched_twice():
    ends = set()

    class Noting(StoredTrades):
        def probe(self, **_):
            return SimpleNamespace(is_simulated=False, manager_available=True, server_time_ns=2 * START_MS * 10**6)

        def ticks(self, ticker, **bounds):
            ends.add(bounds["end"])
            return super().ticks(ticker, **bounds)

    exchange = attached(Binance, is_simulated=True, client=Noting())
    for since in range(START_MS, START_MS + 10):
        assert exchange.fetch_trades(SYMBOL, since=since, limit=3)[0]["timestamp"] == since
    assert ends == {(START_MS + 60_000) * 10**6}


def test_pages_from_the_last_trades_time_lose_no_trade_of_its_millisecond():
    exchange = attached(Binance, is_simulated=True)
    seen = set()
    since = START_MS
    while new := {trade["id"]: trade["timestamp"] for trade in exchange.fetch_trades(SYMBOL, since, 8)}.items() - seen:
        seen |= new
        since = max(at for _, at in new)
    assert sorted(int(number) for number, _ in seen) == list(range(FIRST_TRADE, FIRST_TRADE + COUNT))


def test_the_id_after_a_page_of_the_relay_continues_it_also_when_nothing_is_new():
    exchange = attached(Binance)
    ids = [int(trade["id"]) for trade in exchange.fetch_trades(SYMBOL, limit=4, params={"until": START_MS + 4})]
    while page := exchange.fetch_trades(SYMBOL, limit=8, params={"fromId": ids[-1] + 1}):
        ids += [int(trade["id"]) for trade in page]
    assert ids == list(range(FIRST_TRADE + 11, FIRST_TRADE + COUNT))
    assert exchange.fetch_trades(SYMBOL, limit=8, params={"fromId": ids[-1]})


@pytest.mark.parametrize(("since", "first"), [(START_MS + 4, FIRST_TRADE + 12), (START_MS + 5, FIRST_TRADE + 15)])
def test_the_last_time_of_a_page_of_the_relay_continues_it_without_aggregates(since, first):
    exchange = attached(Binance)
    exchange.fetch_trades(SYMBOL, limit=4, params={"until": START_MS + 4})
    assert int(exchange.fetch_trades(SYMBOL, since, 8)[0]["id"]) == first


def test_ccxts_pagination_of_trades_is_not_cut_to_one_page():
    options = {"paginate": True, "paginationDirection": "forward", "maxEntriesPerRequest": 9}
    assert len(attached(Binance, is_simulated=True).fetch_trades(SYMBOL, START_MS, params=options)) == COUNT


def test_okxs_pagination_of_trades_needs_no_cursor():
    options = {"paginate": True}
    exchange = attached(ccxt.okx)
    exchange.options["maxEntriesPerRequest"] = 9
    assert len(exchange.fetch_trades(SYMBOL, START_MS, COUNT, options)) == COUNT
