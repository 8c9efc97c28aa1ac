"""The market of a new data folder: alive, like a market, and exact."""

from itertools import pairwise

import numpy as np
import pytest

from ingestors.simulation.answers import RefusedCall
from ingestors.simulation.archive_files import trades_of
from ingestors.simulation.candle_builder import candles_of_trades
from ingestors.simulation.contract_state import (
    funding_rate,
    mark_price,
    next_funding_ns,
    open_interest,
    predicted_funding_rate,
)
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.listings import MODEL_MARKETS
from ingestors.simulation.markets.busy_market import BusyMarket
from ingestors.simulation.markets.market import modelled_markets
from ingestors.simulation.markets.minute_shapes import CYCLE_MINUTES
from ingestors.simulation.records import VisibilityCutoff
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.supervisor.folder.data_folder import DataFolder, killed_parts, market_model_of

S, MINUTE, DAY = 10**9, 60 * 10**9, 86_400 * 10**9
TURN_NS = 215 * CYCLE_MINUTES * MINUTE
"""In August 2023, where the order of minutes begins again."""
MARKETS = {market.listing.symbol: BusyMarket(market, seed=1) for market in MODEL_MARKETS}


def between(market, start_ns, end_ns):
    return market.trades(market.position_at(start_ns), market.position_at(end_ns))


def closes(symbol, days, period=60):
    bounds = {"start_ns": TURN_NS, "end_ns": TURN_NS + days * DAY, "visible": VisibilityCutoff(2**62)}
    return np.array([candle.close_units for candle in MARKETS[symbol].candles(FixedGrid(period), **bounds)], float)


@pytest.mark.parametrize("symbol", MARKETS)
@pytest.mark.parametrize("period", [1, 45, 60, 300])
def test_bars_equal_their_trades_also_while_they_run(symbol, period):
    market, start_ns, now_ns = MARKETS[symbol], TURN_NS - 4 * MINUTE, TURN_NS + 3 * MINUTE + 17 * S
    edges = FixedGrid(period).edges_ns(start_ns, now_ns)
    trades = between(market, edges[0], now_ns)
    found = market.candles(FixedGrid(period), start_ns=start_ns, end_ns=now_ns, visible=VisibilityCutoff(now_ns))
    assert found == candles_of_trades(trades, edges)
    assert all(a.trade_id + 1 == b.trade_id and a.time_ns <= b.time_ns for a, b in pairwise(trades))
    assert all(edges[0] <= one.time_ns < now_ns and min(one.price_units, one.size_units) > 0 for one in trades)


def test_the_main_markets_trade_tens_of_times_a_second_in_bursts_and_others_stay_quiet():
    times = np.array([trade.time_ns for trade in between(MARKETS["BTC/USDT"], TURN_NS, TURN_NS + 60 * MINUTE)])
    each_second = np.bincount((times - TURN_NS) // S)
    assert 15 < each_second.mean() < 60
    assert each_second.max() > 4 * np.median(each_second)
    assert np.diff(times).max() < S
    assert 0 < len(between(MARKETS["XRP/ETH"], TURN_NS, TURN_NS + 60 * MINUTE)) < 400


def test_prices_walk_with_calm_and_wild_hours_and_agree_across_exchanges():
    returns = np.diff(np.log(closes("BTC/USDT", 30)))
    assert 0.015 < returns.std() * 1440**0.5 < 0.05
    assert abs(np.corrcoef(returns[1:], returns[:-1])[0, 1]) < 0.05
    assert np.corrcoef(abs(returns[10:]), abs(returns[:-10]))[0, 1] > 0.03
    assert abs(closes("BTC/USDT", 30) / closes("BTC/USD", 30) - 1).max() < 0.001
    assert abs(np.corrcoef(returns, np.diff(np.log(closes("ETH/USDT", 30))))[0, 1]) < 0.5
    assert abs(np.diff(np.log(closes("BTTC/USDT", 90, 86_400)))).max() < 0.25


def test_the_seed_alone_decides():
    def trades(seed):
        return between(BusyMarket(MODEL_MARKETS[0], seed=seed), TURN_NS, TURN_NS + S)

    assert trades(1) == between(MARKETS["BTC/USDT"], TURN_NS, TURN_NS + S) != trades(2)


def test_the_exchanges_of_the_third_model_differ_and_their_books_have_lasting_walls():
    names = ("binance-usdm", "okx", "bybit")
    markets = [modelled_markets(one, seed=1, model=BusyMarket, has_traits=True)["BTC/USDT:USDT"] for one in names]
    for value in (funding_rate, mark_price, open_interest):
        assert len({value(market, TURN_NS) for market in markets}) == len(names)
    assert between(markets[0], TURN_NS, TURN_NS + 9 * S) == between(MARKETS["BTC/USDT:USDT"], TURN_NS, TURN_NS + 9 * S)

    def walls(time_ns):
        book = markets[1].book.fetched(time_ns, 200)
        levels = book.bids | book.asks
        return {price for price, amount in levels.items() if amount > 10 * min(levels.values())}

    assert len(walls(TURN_NS) & walls(TURN_NS + 60 * S)) > len(walls(TURN_NS)) / 2 > 1


def third_model(name):
    return modelled_markets(name, seed=1, model=BusyMarket, has_traits=True)


@pytest.mark.parametrize("name", ["binance-usdm", "hyperliquid"])
def test_the_announced_funding_rate_drifts_to_the_settled_one(name):
    market = third_model(name)["BTC/USDC:USDC"]
    due_ns = next_funding_ns(market, TURN_NS)
    assert len({predicted_funding_rate(market, due_ns - left * MINUTE) for left in range(1, 30)}) > 20
    assert predicted_funding_rate(market, due_ns - 1) == funding_rate(market, due_ns)


@pytest.mark.parametrize(
    ("name", "symbol", "coins"),
    [
        ("okx", "BTC/USDT:USDT", 0.01),
        ("gate", "BTC/USDT:USDT", 0.01),
        ("bybit", "BTC/USD:BTC", 1 / 60_000),
        ("binance-coinm", "BTC/USD:BTC", 100 / 60_000),
    ],
)
def test_open_interest_is_alike_in_coins_whatever_a_contract_holds(name, symbol, coins):
    assert 3_000 < float(open_interest(third_model(name)[symbol], TURN_NS)) * coins < 90_000


def test_only_the_third_model_has_altcoin_perpetuals():
    assert "SOL/USDT:USDT" in third_model("okx").keys() - modelled_markets("okx", seed=1).keys()


def test_a_new_folder_gets_it_and_an_older_one_keeps_its_market(tmp_path):
    (tmp_path / "old" / "kafka").mkdir(parents=True)
    for name, model, killed in (("new", "3", ["history"]), ("new", "3", []), ("old", "1", [])):
        DataFolder(tmp_path / name).release(killed)
        assert (market_model_of(tmp_path / name), killed_parts(tmp_path / name)) == (model, killed)


def test_a_busy_day_has_no_file_of_trades_because_rendering_it_would_stop_the_simulation():
    market = MARKETS["BTC/USDT"]
    assert trades_of(market, Range(TURN_NS, TURN_NS + 60 * S))
    with pytest.raises(RefusedCall):
        trades_of(market, Range(TURN_NS, TURN_NS + DAY_NS))
