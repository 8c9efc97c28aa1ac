"""The stand-ins' candles differ from the sums of their trades in the declared ways, and in no other."""

from decimal import Decimal

import pytest

from ingestors.simulation.candle_conventions import is_block, volume_with_float_noise
from ingestors.simulation.candle_pages import oldest_candles
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.markets.market import modelled_markets
from ingestors.simulation.records import VisibilityCutoff
from tests.support.feeds.fills import MINUTE, Fill, candles_of
from tests.unit.relay.tables.test_candle_rule import START_NS, compared


@pytest.mark.parametrize("api", ["binance-usdm", "bybit", "deribit", "coinbase"])
def test_a_day_of_simulated_candles_is_untidy_and_agrees_with_its_trades(api):
    exchange = api.partition("-")[0].upper()
    symbol, source = next(iter(modelled_markets(api, seed=1).items()))
    listing = source.listing
    price, size = (Decimal(1).scaleb(-one) for one in (listing.price_decimals, listing.size_decimals))
    end_ns = START_NS + 1_440 * MINUTE
    trades = [
        Fill(one.time_ns, one.price_units * price, one.size_units * size, one.taker_buy, is_block(listing, one))
        for one in source.trades(source.position_at(START_NS), source.position_at(end_ns))
    ]
    asked = {"start_ns": START_NS, "end_ns": end_ns, "limit": 1_440, "visible": VisibilityCutoff(end_ns), "flat": False}
    candles = {}
    for row in oldest_candles(source, FixedGrid(60), **asked, exchange=exchange):
        prices = {name: getattr(row, f"{name}_units") * price for name in ("open", "high", "low", "close")}
        noisy = volume_with_float_noise(listing, row) if api == "coinbase" else ""
        candles[row.start_ns] = prices | {"volume": Decimal(noisy or row.volume_units * size)}
    assert any(one["volume"] != candles[at]["volume"] for at, one in candles_of(trades).items() if at in candles)
    assert compared(f"{symbol}.{exchange}", trades, candles).differences == ()
