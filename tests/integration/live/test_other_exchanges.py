"""OKX, Bybit, Deribit and Hyperliquid from stand-in to client, while connections break and the ingestor is killed."""

import json
import time
from decimal import Decimal
from itertools import pairwise

import pytest

from ingestors.simulation.plain_rest import contract_state_texts, trade_texts
from relay_client import DerivativeTicker, Gap, Liquidation, Quote
from tests.integration.live.world import ExchangeThread, LivePath, control, watching
from tests.support.processes import wait_until

pytest.importorskip("ccxt")
pytestmark = [pytest.mark.kafka, pytest.mark.timeout(600)]

MARKETS = {
    "okx": "BTC/USDT:USDT",
    "deribit": "BTC/USD:BTC",
    "bybit": "BTC/USDT:USDT",
    "hyperliquid": "BTC/USDC:USDC",
}
TICKERS = {api: f"{symbol}.{api.upper()}" for api, symbol in MARKETS.items()}
SPOT = "BTC/USDT.BYBIT"
RATE, HOUR_NS = 20, 3_600 * 10**9


@pytest.fixture(scope="module")
def exchange():
    running = ExchangeThread()
    yield running
    running.close()


@pytest.fixture(scope="module")
def path(kafka, exchange, tmp_path_factory):
    opened = LivePath(tmp_path_factory.mktemp("live"), kafka, tickers=[*TICKERS.values(), SPOT])
    try:
        opened.serve(exchange.url, simulation_url=exchange.url, exchanges=json.dumps([one.upper() for one in MARKETS]))
        for api, symbol in MARKETS.items():
            control(exchange.url, "/control/drive", {"exchange": api, "symbols": [symbol], "per_second": RATE})
        yield opened
    finally:
        opened.close()


def flow(watcher, count=RATE):
    """Wait for that many trades of every ticker that happen from now on."""
    since_ns = time.time_ns()
    wait_until(
        lambda: all(sum(tick.time_ns > since_ns for tick in watcher.of(one)) >= count for one in TICKERS.values()),
        what="trades of every exchange",
        deadline_s=180,
    )


def numbered(exchange, api, ticks):
    """Return each tick's number with the id of the model's trade that it equals."""
    source = exchange.server.markets(api)[MARKETS[api]]
    own, times = source.listing, [tick.time_ns for tick in ticks]
    truth = {
        (
            one.time_ns // 10**6 * 10**6,
            Decimal(one.price_units).scaleb(-own.price_decimals),
            Decimal(one.size_units).scaleb(-own.size_decimals),
            one.taker_buy,
        ): one.trade_id
        for one in source.trades(source.position_at(min(times)), source.position_at(max(times) + 10**6))
    }
    return sorted((int(tick.trade_id), truth[tick.time_ns, tick.price, tick.amount, tick.taker_buy]) for tick in ticks)


def unreported(exchange, api, watcher):
    """Check that no trade is doubled, and return the places where some are missing without a final gap."""
    found = numbered(exchange, api, watcher.of(TICKERS[api]))
    assert all(early[1] < late[1] for early, late in pairwise(found))
    gaps = {
        (one.from_trade_id, one.to_trade_id)
        for one in list(watcher.events)
        if isinstance(one, Gap) and (one.ticker, one.state) == (TICKERS[api], "UNFILLABLE")
    }
    assert all(late[1] == early[1] + 1 for early, late in pairwise(found) if late[0] == early[0] + 1)
    return [
        (early, late)
        for early, late in pairwise(found)
        if late[0] > early[0] + 1 and not any(last == str(late[0] - 1) for _, last in gaps)
    ], gaps


def test_no_trade_is_doubled_and_every_missed_one_is_fetched_or_reported(path, exchange):
    with path.client() as client, watching(client, *TICKERS.values()) as watcher:
        flow(watcher)
        for kind in ("disconnect", "truncated"):
            for api in MARKETS:
                control(exchange.url, "/control/socket-faults", [{"kind": kind, "exchange": api, "count": 1}])
            flow(watcher, 2 * RATE)
        # These keep enough trades to repair a short interruption.
        for api in ("okx", "deribit", "bybit"):
            wait_until(lambda api=api: unreported(exchange, api, watcher) == ([], set()), what=f"{api} to be whole")
            assert any(tick.backfill for tick in watcher.of(TICKERS[api]))
        path.kill("ingestor")
        path.wait_ready()
        flow(watcher)
        for api in MARKETS:
            wait_until(lambda api=api: not unreported(exchange, api, watcher)[0], what=f"{api} to be accounted for")
        assert [bool(unreported(exchange, api, watcher)[1]) for api in MARKETS] == [False, False, True, True]
        tick = watcher.of(TICKERS["okx"])[0]
        assert tick.quote_amount == tick.price * tick.amount / 100
        tick = watcher.of(TICKERS["deribit"])[0]
        assert tick.quote_amount == tick.amount


@pytest.mark.parametrize("ticker", [*TICKERS.values(), SPOT])
def test_books_and_quotes_are_the_models(path, exchange, ticker):
    symbol, _, name = ticker.rpartition(".")
    model = exchange.server.markets(name.lower())[symbol].book

    def true_levels(time_ns, depth):
        step = model.state(model.position_at(time_ns + 10**6 - 1)).best(depth)
        prices, amounts = step.decimals
        return [
            [(Decimal(price).scaleb(-prices), Decimal(amount).scaleb(-amounts)) for price, amount in side.items()]
            for side in (step.bids, step.asks)
        ]

    with path.client() as client:
        book = client.book(ticker, depth=20)
        sides = [[(one.price, one.amount) for one in side] for side in (book.bids, book.asks)]
        assert sides == true_levels(book.time_ns, 20)
        with client.subscribe(f"{ticker}|quote", timeout=60) as quotes:
            quote = next(one for one in quotes if isinstance(one, Quote))
    best = [[(quote.bid_price, quote.bid_amount)], [(quote.ask_price, quote.ask_amount)]]
    assert best == true_levels(quote.time_ns, 1)


@pytest.mark.parametrize("api", MARKETS)
def test_a_contracts_state_has_one_meaning_at_every_exchange(path, exchange, api):
    source = exchange.server.markets(api)[MARKETS[api]]
    with path.client() as client, client.subscribe(f"{TICKERS[api]}|derivative", timeout=60) as states:
        state = next(
            one for one in states if isinstance(one, DerivativeTicker) and one.index_price and one.funding_rate
        )
    true = contract_state_texts(source, state.time_ns)
    assert state.funding_rate == Decimal(true.rate)
    assert abs(state.open_interest / Decimal(true.open_interest) - 1) < Decimal("0.01")
    assert abs(state.mark_price / Decimal(true.price) - 1) < Decimal("0.01")
    hourly = (state.time_ns // HOUR_NS + 1) * HOUR_NS
    expected = {"deribit": (28_800, None), "hyperliquid": (3_600, hourly)}.get(
        api, (28_800, true.settlement_ms * 10**6)
    )
    assert (state.funding_interval_seconds, state.funding_time_ns) == expected


@pytest.mark.parametrize(("api", "is_sample"), [("okx", True), ("bybit", False)])
def test_a_liquidation_names_the_side_of_the_position(path, exchange, api, is_sample):
    source = exchange.server.markets(api)[MARKETS[api]]
    with path.client() as client, client.subscribe(f"{TICKERS[api]}|liquidation", timeout=60) as events:
        found = next(one for one in events if isinstance(one, Liquidation))
    trades = source.trades(source.position_at(found.time_ns), source.position_at(found.time_ns + 10**6))
    [trade] = [one for one in (trade_texts(source.listing, trade) for trade in trades) if one.is_liquidation]
    assert (found.price, found.amount, found.is_sample) == (Decimal(trade.price), Decimal(trade.amount), is_sample)
    assert found.position_side == ("short" if trade.taker_buy else "long")
