"""The model's mark and index candles."""

from decimal import Decimal

import pytest

from ingestors.simulation.contract_state import mark_price, price_candles
from ingestors.simulation.listings import MODEL_MARKETS
from ingestors.simulation.markets.market import ModelledMarket

START_MS = 1_704_067_200_000
HOUR = (START_MS, START_MS + 3_599_999)
NOW_NS = (START_MS + 7_200_000) * 10**6
CONTRACTS = [ModelledMarket(one, seed=1) for one in MODEL_MARKETS if one.listing.symbol.endswith("/USDT:USDT")]


@pytest.mark.parametrize("market", CONTRACTS, ids=lambda market: market.listing.symbol)
@pytest.mark.parametrize(("is_index", "steps"), [(False, 1), (True, 2)])
def test_they_close_just_above_the_live_mark_price(market, is_index, steps):
    candles = price_candles(market, HOUR, now_ns=NOW_NS, is_index=is_index)
    assert len(candles) == 60
    for start_ms, *_, close in candles:
        live = mark_price(market, (start_ms + 60_000) * 10**6 - 1)
        assert Decimal(close) - Decimal(live) == Decimal(steps).scaleb(-market.listing.price_decimals)


def test_an_hour_equals_its_minutes():
    minutes = price_candles(CONTRACTS[0], HOUR, now_ns=NOW_NS, is_index=False)
    _, opens, highs, lows, closes = zip(*minutes, strict=True)
    hours = price_candles(CONTRACTS[0], HOUR, now_ns=NOW_NS, is_index=False, period_ms=3_600_000)
    assert hours == [(START_MS, opens[0], max(highs, key=Decimal), min(lows, key=Decimal), closes[-1])]
