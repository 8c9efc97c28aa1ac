"""Running candles from live trades are exact, or unknown."""

from decimal import Decimal

from relay_client.ccxt.running import RunningCandles

S = 10**9


def test_a_candle_is_known_from_the_trade_before_it_until_one_is_missed():
    candles = RunningCandles()

    def after(*trades, start):
        for second, price in trades:
            candles.add(second * S, Decimal(price), Decimal("0.1"))
        return candles.get(60, start * S)

    assert after(start=60) is after((61, 5), (70, 6), start=60) is None
    assert after((120, 7), (121, 9), (121, 4), start=120) == [120_000, 7, 9, 4, 4, 0.3]
    assert after(start=180) is None
    candles.forget()
    assert after((130, 5), start=120) is None
    assert after((185, 5), start=180) == [180_000, 5, 5, 5, 5, 0.1]
    assert after((184, 5), start=180) is None
