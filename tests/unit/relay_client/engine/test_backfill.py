"""Backfill in a subscription: what happened before it is not delivered, and a Loss names what it stands for."""

import pytest

from relay.protocol.v1.market_pb2 import Gap, Tick
from relay_client import Loss
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.rules import FeedRules
from relay_client.engine.feeds.tick_feed import TickFeed

BTC, SECOND = "BTC/USDT.BINANCE", 10**9
NOW = 1_700_000_000 * SECOND


class Subscriber:
    def __init__(self, **options):
        self.out, self.counters = [], FeedCounters()
        self.feed = TickFeed(f"{BTC}|tick", rules=FeedRules(), out=self.out, counters=self.counters, **options)

    def tick(self, sequence, number, *, age_s=0, backfill=False):
        stamp = {"publisher_epoch": 7, "topic_sequence": sequence, "published_at": NOW}
        message = Tick(ticker=BTC, trade_id=str(number), timestamp=NOW - age_s * SECOND, backfill=backfill, stamp=stamp)
        self.feed.take(message, 0)

    def gap(self, first, last, state=Gap.OPEN):
        self.feed.on_gap(Gap(ticker=BTC, state=state, from_trade_id=str(first), to_trade_id=str(last)), 0)

    def ids(self):
        return [int(item.trade_id) for item in self.out]

    def losses(self):
        """Let every repair fail."""
        for now_ns in range(SECOND, 60 * SECOND, SECOND):
            if question := self.feed.next_request(now_ns):
                self.feed.on_records(question, [], 0, now_ns)
            self.feed.on_timer(now_ns)
        return [(one.count, one.from_trade_id, one.to_trade_id) for one in self.out if isinstance(one, Loss)]


@pytest.mark.parametrize("is_strict", [False, True])
def test_a_snapshot_is_not_delivered(is_strict):
    one = Subscriber(is_strict=is_strict)
    for number in (1, 2, 3):
        one.tick(number, number, age_s=600, backfill=True)
    one.tick(4, 4)
    assert (one.ids(), one.counters.late, one.counters.received) == ([4], 3, 4)


def test_of_an_earlier_outage_only_the_trades_since_the_subscription_are_delivered():
    one = Subscriber()
    one.feed.on_published(NOW - 10 * SECOND)
    one.gap(1, 2)
    one.tick(1, 3)
    one.tick(2, 1, age_s=3_600, backfill=True)
    one.tick(3, 2, age_s=5, backfill=True)
    assert one.ids() == [3, 2]


def test_backfill_after_a_live_tick_is_delivered_whatever_the_exchanges_clock_says():
    one = Subscriber()
    one.tick(1, 1, age_s=10**6)
    one.gap(2, 2)
    one.tick(2, 3, age_s=10**6)
    one.tick(3, 2, age_s=10**6, backfill=True)
    assert one.ids() == [1, 3, 2]


@pytest.mark.parametrize(
    ("then", "expected"),
    [
        ([(3 + 1000 + 112, 2113, False)], (1112, "1000", "2112")),
        ([(3 + 1000, 2001, False)], (1000, "1000", "1999")),
        ([(3 + 999 + 5, 1999, True), (3 + 1000 + 5, 2006, False)], (1004, "1000", "2005")),
    ],
    ids=["backfill and live", "backfill alone", "ended by backfill"],
)
def test_a_loss_names_lost_backfill_too(then, expected):
    one = Subscriber()
    one.tick(1, 999)
    one.gap(1000, 1999)
    one.tick(2, 2000)
    for sequence, number, backfill in then:
        one.tick(sequence, number, backfill=backfill)
    assert one.losses() == [expected]


def test_a_loss_does_not_name_trades_that_were_never_published():
    one = Subscriber()
    one.tick(1, 999)
    one.gap(1000, 1999)
    one.gap(1000, 1999, Gap.UNFILLABLE)
    one.tick(2, 2000)
    one.tick(5, 2003)
    assert one.losses() == [(2, "2001", "2002")]
