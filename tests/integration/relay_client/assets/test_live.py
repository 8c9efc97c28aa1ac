"""The live form, through a real gateway. A value counts only while its feed is up."""

import asyncio
import time
from contextlib import aclosing, closing

import pytest

from relay.model.kinds.registry import QUOTE
from relay.protocol.deadlines import STALE_NS
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.market_pb2 import Heartbeat
from relay_client import AsyncClient
from relay_client.assets.live_sums import SUM_DELAY_NS
from tests.support.feeds.live_world import LiveWorld, tick
from tests.support.processes import wait_until
from tests.support.stored.assets import INVERSE, REFUNDED, THOUSAND

pytestmark = pytest.mark.filterwarnings("ignore::relay_client.AssetWarning")
TICKERS = (THOUSAND.ticker, REFUNDED.ticker)
TWO = {"include": dict.fromkeys(TICKERS, 1_000), "exclude": "*", "every": "100ms"}


@pytest.fixture
def live(world):
    with closing(LiveWorld(world)) as opened:
        opened.known = set(TICKERS)
        opened.count = 0
        yield opened


def publish_quotes(live, states):
    live.count += 1
    for bid, (ticker, state) in enumerate(zip(TICKERS, states, strict=True), 10):
        live.publish(Heartbeat(source="INGESTOR", ticker=ticker, feed="quote", state=state, attempt=1))
        if state == "UP":
            levels = {"bid_price": bid, "ask_price": bid + 5, "bid_amount": 2, "ask_amount": 3}
            times = {"timestamp": time.time_ns(), "received_at": time.time_ns()}
            live.publish(QUOTE.message(ticker=ticker, number=live.count, **times, **levels))


def test_the_best_quotes_lack_a_market_that_falls_mute(client, live):
    def row_with(absent, *states):
        publish_quotes(live, states)
        [row] = next(best).to_arrow().to_pylist()
        return row["absent"] == absent and row

    with closing(client.live_best_quotes("PEPE", **TWO)) as best:
        assert next(best).to_arrow()["absent"].to_pylist() == [list(TICKERS)]
        row = wait_until(lambda: row_with([], "UP", "UP"), what="both quotes")
        assert (row["bid_price"], row["bid_amount"], row["ask_price"]) == (0.011, 2_000, 0.015)
        row = wait_until(lambda: row_with([TICKERS[1]], "UP", "MUTE"), what="the mute feed")
        assert (row["bid_price"], row["partial_bid_price"]) == (None, 0.01)
    wait_until(lambda: f"{TICKERS[0]}|quote".encode() not in live.subscribed(), what="the end of the subscription")


def test_volume_is_summed_in_coins_and_a_silent_feed_is_missing(world, live):
    async def first_with_volume():
        async with (
            AsyncClient(settings=world.settings()) as client,
            aclosing(client.live_across("PEPE", **TWO)) as all_,
        ):
            async for samples in all_:
                [row] = samples.totals("volume").to_arrow().to_pylist()
                if row["partial"]:
                    return row
                live.count += 1
                trade = tick(live.count, ticker=TICKERS[0])
                trade.amount = 7 * 10**trade.amount_decimals
                trade.ClearField("quote_amount")
                trade.timestamp = time.time_ns()
                live.publish(Heartbeat(source="INGESTOR", ticker=TICKERS[0], attempt=1), trade)
        return None

    row = asyncio.run(first_with_volume())
    assert (row["total"], row["partial"] % 7_000, row["absent"]) == (None, 0, [TICKERS[1]])


def test_the_volume_is_null_from_the_start_of_an_outage_that_shows_only_seconds_later(client, live):
    def total():
        is_noticed = silent_ns is not None and time.time_ns() - silent_ns >= STALE_NS
        for ticker in TICKERS:
            live.publish(Heartbeat(source="INGESTOR", ticker=ticker, attempt=1, state="MUTE" if is_noticed else "UP"))
        [row] = next(samples).totals("volume").to_arrow().to_pylist()
        return row["time_ns"] - SUM_DELAY_NS, row["total"]

    silent_ns = None
    with closing(client.live_across("PEPE", **TWO)) as samples:
        wait_until(lambda: total()[1] == 0, what="quiet markets")
        silent_ns = time.time_ns()
        end_ns = 0
        while end_ns < silent_ns + STALE_NS:
            end_ns, volume = total()
            assert volume is None or end_ns <= silent_ns + 10**9


def test_the_volume_of_a_market_that_has_lost_its_states_is_missing_although_its_trades_seem_quiet(client, live):
    def row_with(absent, *states):
        publish_quotes(live, states)
        live.publish(*(Heartbeat(source="INGESTOR", ticker=ticker, attempt=1) for ticker in TICKERS))
        [row] = next(samples).totals("volume").to_arrow().to_pylist()
        return row["absent"] == absent and row

    with closing(client.live_across("PEPE", **TWO)) as samples:
        for _ in range(2):
            assert wait_until(lambda: row_with([], "UP", "UP"), what="both markets")["total"] == 0
            assert wait_until(lambda: row_with([TICKERS[1]], "UP", "MUTE"), what="the outage")["total"] is None


def test_depth_is_in_coins_within_the_known_range_and_missing_without_a_book(client, live):
    def depths_after(kind):
        live.count += 1
        levels = {
            "bid_prices": [9_995, -15],
            "bid_amounts": [9_995, 9_980],
            "ask_prices": [10_005],
            "ask_amounts": [20_010],
        }
        times = {"timestamp": time.time_ns(), "received_at": time.time_ns()}
        live.publish(
            BookUpdate(ticker=INVERSE.ticker, kind=kind, number=live.count, complete_to=10_020, **times, **levels)
        )
        [row] = next(samples).to_arrow().to_pylist()
        return [row[f"{side}_depth_{points}bp"] for points in (10, 50) for side in ("bid", "ask")]

    live.known = {INVERSE.ticker}
    only = {"include": {INVERSE.ticker: 1}, "exclude": "*", "every": "100ms"}
    with closing(client.live_across("PEPE", depth_bps=[10, 50], **only)) as samples:
        # A contract is 10 USD, so each of these bids is 10 coins.
        wait_until(lambda: depths_after("SNAPSHOT") == [10, 20, 20, None], what="the depth")
        wait_until(lambda: depths_after("INVALID") == [None] * 4, what="the unavailable book")
