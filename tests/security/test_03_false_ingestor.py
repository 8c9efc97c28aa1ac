"""Only an ingestor offers slots, and only for its exchanges."""

import zmq

from relay.protocol.envelope import encode
from relay.protocol.v1 import work_pb2
from tests.support.keyed_relay import submission


def test_the_work_port_admits_only_ingestors(relay):
    keys = None, relay.user(), relay.keys.part("ingestor")
    assert [relay.is_admitted(zmq.DEALER, "work", key) for key in keys] == [False, False, True]


def test_an_offer_for_a_foreign_exchange_is_dropped(relay):
    key, client = relay.user(roles=["ingest"], tickers=["*.OWN"]), relay.user()
    worker = relay.socket(zmq.DEALER, "work", key)
    for slot, exchange in enumerate(["FOREIGN", "OWN"]):
        offer = work_pb2.WorkerReady(
            exchange=exchange, ingestor_id="i", ingestor_epoch=1, slot_id=slot, offer_sequence=1
        )
        worker.send_multipart(encode(offer))
    worker.recv_multipart()
    codes = [relay.ask(client, submission(client, ticker)).error_code for ticker in ("A/B.FOREIGN", "A/B.OWN")]
    assert codes == ["UNKNOWN_EXCHANGE", ""]
    relay.keys.revoke(key.user)
