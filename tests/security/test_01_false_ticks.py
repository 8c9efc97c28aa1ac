"""Only an ingestor publishes ticks, and only for its exchanges."""

import zmq

from tests.support.servers.keyed_relay import BTC, ETH, tick


def test_the_fast_path_admits_only_ingestors(relay):
    keys = None, relay.user(), relay.keys.part("job"), relay.keys.part("ingestor")
    assert [relay.is_admitted(zmq.PUB, "fast_path", key) for key in keys] == [False, False, False, True]


def test_a_tick_of_a_foreign_exchange_is_dropped_even_on_a_known_topic(relay):
    relay.stream()()
    kraken = relay.user(roles=["ingest"], tickers=["*.KRAKEN"])
    sub, _ = relay.subscribe(relay.user(), f"{BTC}|tick", f"{ETH}|tick")
    pub = relay.publisher(BTC, ETH, key=kraken)
    pub.send_multipart(tick(BTC))
    pub.send_multipart(tick(ETH))
    assert sub.recv_multipart() == tick(ETH)
    assert BTC in relay.audited("refused", who=kraken.name)["detail"]
    relay.keys.revoke(kraken.user)
