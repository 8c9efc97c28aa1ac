"""A market's last 24 hours equal the sums of its trades."""

import pytest

from ingestors.simulation.day_window import day_window
from ingestors.simulation.markets.driven_market import RateControlledMarket
from ingestors.simulation.markets.market import modelled_markets
from relay.model.periods import DAY_NS
from relay.model.times import parse_iso_ns

MINUTE_NS = 60 * 10**9


@pytest.mark.parametrize("time", ["00:00:00", "00:00:30", "13:00:00", "13:27:41", "23:59:59"])
def test_the_window_sums_its_trades_at_any_time_of_day(time):
    now_ns = parse_iso_ns(f"2024-03-02T{time}Z")
    market = RateControlledMarket(modelled_markets("binance", seed=1)["BTC/USDT"], seed=1)
    market.drive(1, from_ns=now_ns - 70 * MINUTE_NS)
    start_ns = (now_ns - DAY_NS) // MINUTE_NS * MINUTE_NS
    trades = market.trades(market.position_at(start_ns), market.position_at(now_ns))
    prices = [trade.price_units for trade in trades]
    today = [trade.price_units for trade in trades if trade.time_ns >= now_ns // DAY_NS * DAY_NS]

    window = day_window(market, now_ns=now_ns)

    assert (window.open_units, window.high_units, window.low_units) == (prices[0], max(prices), min(prices))
    assert window.today_open_units == (today[0] if today else prices[-1])
    assert window.volume_units == sum(trade.size_units for trade in trades)
    assert (window.first_id, window.last_id) == (trades[0].trade_id, trades[-1].trade_id)
