"""A running feed and a market list that changes its contract's size."""

from dataclasses import replace
from decimal import Decimal

from relay.model.contracts import AmountUnit
from tests.support.exchanges.limited_binance import LimitedBinance
from tests.support.feeds.limited_ingestor import Recorder
from tests.support.virtual_time import elapse, virtually


@virtually(0.25)
async def test_only_the_feed_whose_size_has_changed_ends():
    async def find(_ticker):
        return replace(changed.feed.market.listing, unit=AmountUnit(Decimal(10)))

    with LimitedBinance(2, is_usdm=True).serving() as server:
        async with Recorder(server, {"book": 2}) as recorder:
            await elapse(5)
            changed, unchanged = recorder.service.attempts.values()
            changed.market = replace(changed.market, find=find)
            await elapse(65)
            assert list(recorder.service.attempts.values()) == [unchanged]
            reason = recorder.service.tickers()[changed.feed.output.feed_name]["reason"]
    assert reason == "the contract's size has changed"
