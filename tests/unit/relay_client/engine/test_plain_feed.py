"""A topic without trade ids, when another ingestor takes it over."""

from relay.protocol.v1.contract_pb2 import Liquidation
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.plain_feed import PlainFeed
from relay_client.engine.feeds.rules import FeedRules


def test_messages_that_a_standby_repeats_are_delivered_once():
    numbers = []
    feed = PlainFeed(
        "BTC/USDT:USDT.BYBIT|liquidation",
        rules=FeedRules(is_repairing=False),
        out=[],
        counters=FeedCounters(),
        deliver=lambda message, _: numbers.append(message.number),
    )
    for epoch, published in ((1, (7, 8, 9)), (2, (8, 9, 10))):
        for sequence, number in enumerate(published, 1):
            feed.take(Liquidation(number=number, stamp={"publisher_epoch": epoch, "topic_sequence": sequence}), 0)
    assert numbers == [7, 8, 9, 10]
