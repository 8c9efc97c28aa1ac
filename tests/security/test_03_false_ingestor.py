"""Only an ingestor offers slots, and only for its exchanges."""

import asyncio

import zmq

from ingestors.clock import system_clock
from ingestors.slots.engine.leases import ExchangeSlots, SlotEngine
from ingestors.slots.worker import Worker
from relay.observability import Counters
from relay.protocol.envelope import encode
from relay.protocol.v1 import work_pb2
from relay.transport import new_context
from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import submission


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


def test_a_refused_ingestor_says_why(relay):
    async def warning(key):
        engine = SlotEngine(ingestor_id="i", ingestor_epoch=1, slots=[ExchangeSlots("OWN", 1)])
        worker = Worker(engine, None, exchanges={}, clock=system_clock(), counters=Counters())
        with new_context(key=key) as context:
            task = asyncio.create_task(worker.run(context, relay.address("work"), message_bytes_max=2**20))
            try:
                return await asyncio.to_thread(wait_until, lambda: worker.status().get("warnings"), what="the reason")
            finally:
                worker.stop(within_ns=0)
                await task

    async def both():
        return await asyncio.gather(warning(None), warning(relay.user()))

    [without_key], [without_role] = asyncio.run(both())
    assert "set RELAY_KEYS" in without_key
    assert "lacks the role" in without_role
