"""The witnesses of many markets, whose REST polls compare only the channels that are due."""

from types import SimpleNamespace

from ingestors.exchanges.definition import BestPrices
from ingestors.feeds.engine.witness import BestLevels
from ingestors.feeds.witnesses.channel import WatchedChannel
from ingestors.feeds.witnesses.monitor import MuteChannelMonitor
from relay.observability import Counters
from relay.protocol.v1.book_pb2 import Quote
from tests.support.feeds.live import listing
from tests.support.virtual_time import CLOCK, elapse, virtually


class SilentFeed:
    best = BestLevels.of((1, 1, 2, 1), (0, 0))
    lag = SimpleNamespace(age_ms=0)
    is_stale = False
    is_waiting = False
    is_doubted = False

    def heard(self):
        return 1

    def on_witnessed(self, _wall_ns, *, is_doubted, **_):
        self.is_doubted |= is_doubted

    def on_mute(self):
        self.is_doubted = True


def ignore(*_):
    pass


@virtually(0.05)
async def test_a_mute_book_does_not_outweigh_rest_with_what_the_quotes_have_confirmed_to_it():
    amounts = {f"C{number}/USD.X": 1 for number in range(300)}

    async def fetch(_listings):
        return [Quote(ticker=name, bid_price=1, bid_amount=n, ask_price=2, ask_amount=1) for name, n in amounts.items()]

    witnesses = MuteChannelMonitor(lambda _: None, CLOCK, Counters())
    feeds = {(ticker, kind): SilentFeed() for ticker in amounts for kind in ("quote", "book")}
    calls = ignore, ignore, CLOCK.wall_ns, int, ignore
    for (ticker, kind), feed in feeds.items():
        witnesses.add(WatchedChannel(listing(ticker), kind, feed, "X", BestPrices(fetch), False, *calls))
    noticed_s = {}
    for second in range(90):
        if 30 <= second < 60:
            amounts[f"C{second}/USD.X"] = 2
        await witnesses.check_due()
        for number in range(300):
            if feeds[f"C{number}/USD.X", "quote"].is_doubted:
                noticed_s.setdefault(number, second - number)
        await elapse(1)
    witnesses.close()
    assert sorted(noticed_s) == list(range(30, 60))
    assert max(noticed_s.values()) <= 11


@virtually(0.05)
async def test_an_answer_without_amounts_is_compared_by_price_and_never_becomes_a_quote():
    bids = {"WAITING/USD.X": 1, "QUIET/USD.X": 1, "MUTE/USD.X": 3}

    async def fetch(_listings):
        return [
            Quote(ticker=name, bid_price=bid, bid_amount=9, ask_price=2, ask_amount=9) for name, bid in bids.items()
        ]

    witnesses = MuteChannelMonitor(lambda _: None, CLOCK, Counters())
    feeds = {ticker: SilentFeed() for ticker in bids}
    feeds["WAITING/USD.X"].best = None
    feeds["WAITING/USD.X"].is_waiting = True
    delivered = []
    calls = delivered.append, ignore, CLOCK.wall_ns, int, ignore
    prices = BestPrices(fetch, is_price_only=True)
    for ticker, feed in feeds.items():
        witnesses.add(WatchedChannel(listing(ticker), "quote", feed, "X", prices, True, *calls))
    for _ in range(60):
        await witnesses.check_due()
        await elapse(1)
    witnesses.close()
    assert {event.ticker for event in delivered} == {"MUTE/USD.X"}
    assert not feeds["QUIET/USD.X"].is_doubted


@virtually(0.05)
async def test_equal_prices_without_amounts_do_not_confirm_the_silence_of_a_market_that_trades():
    feeds = {"QUIET/USD.X": SilentFeed(), "TRADING/USD.X": SilentFeed()}
    trades = {ticker: SimpleNamespace(output=SimpleNamespace(newest_ns=1)) for ticker in feeds}

    async def fetch(_listings):
        return [Quote(ticker=name, bid_price=1, bid_amount=9, ask_price=2, ask_amount=9) for name in feeds]

    witnesses = MuteChannelMonitor(trades.get, CLOCK, Counters())
    calls = ignore, ignore, CLOCK.wall_ns, int, ignore
    prices = BestPrices(fetch, is_price_only=True)
    for ticker, feed in feeds.items():
        witnesses.add(WatchedChannel(listing(ticker), "quote", feed, "X", prices, True, *calls))
    for second in range(60):
        if second == 8:
            trades["TRADING/USD.X"].output.newest_ns = 2
            witnesses.activate("TRADING/USD.X")
        await witnesses.check_due()
        await elapse(1)
    witnesses.close()
    assert [ticker for ticker, feed in feeds.items() if feed.is_doubted] == ["TRADING/USD.X"]
