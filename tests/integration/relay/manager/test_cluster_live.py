"""A live feed and a trigger through a failover and a lost majority, with an ingestor's real loop and leases."""

from __future__ import annotations

import asyncio
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
import zmq

from ingestors.clock import system_clock
from ingestors.slots.engine.job_state import ExchangeSlots
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.engine.log_watermark import LoggedPosition
from ingestors.slots.worker import Worker
from relay.observability import Counters
from relay.protocol.envelope import decode
from relay.protocol.registry import Channel
from relay.protocol.topics import market_topic
from relay.protocol.v1 import trigger_pb2
from relay.transport import new_context
from relay_client import when
from spark_jobs.runtime.notifier import ManagerNotifier
from tests.integration.relay.manager.test_cluster import ask_once, connect
from tests.support.processes import wait_until
from tests.support.servers.manager import BTC
from tests.support.servers.manager_cluster import ManagerCluster

Request = trigger_pb2.CEPTriggerRequest
ETH = "ETH/USDT.BINANCE"


class Feeds:
    """An ingestor whose exchange sends one trade for each ticker. ``running`` holds where each feed resumed."""

    has_unlogged = False
    changes = ()

    def __init__(self):
        self.running, self.is_over = {}, False
        self.engine = SlotEngine(ingestor_id="one", ingestor_epoch=1, slots=[ExchangeSlots("BINANCE", 0, 2)])

    def leases_ns(self, jobs):
        """Return when the leases end. One renewal for the whole ingestor extends them, and not the jobs' own times."""
        return [self.engine._reports.lease_until_ns(job) for job in jobs]

    def problem(self, request):
        return ""

    def log_error(self, request):
        return ""

    def attempt_of(self, key):
        return None

    async def run(self, request, progress, lease_end_ns, is_confirmed, report_state):
        self.running[request.ticker] = request.realtime.resume_after_trade_id
        progress(1, 1, LoggedPosition("7", 1))
        try:
            await asyncio.Future()
        finally:
            del self.running[request.ticker]

    async def serve(self, context, endpoints):
        worker = Worker(self.engine, None, live=self, exchanges={}, clock=system_clock(), counters=Counters())
        task = asyncio.create_task(worker.run(context, endpoints, message_bytes_max=2**20))
        while not (self.is_over or task.done()):
            await asyncio.wait([task], timeout=0.1)
        worker.stop(within_ns=0)
        await task

    def close(self):
        self.is_over = True


@pytest.mark.timeout(600)
def test_feeds_and_triggers_outlive_a_leader_and_a_lost_majority(tmp_path):
    def expect_event(number):
        def has_arrived():
            notifier.send(topic, trigger_pb2.CEPTriggerEvent(trigger_id=trigger.trigger_id, fired_at=number))
            while listener.poll(200):
                name, *frames = listener.recv_multipart()
                if name == topic and decode(frames, Channel.MARKET_DATA).message.fired_at == number:
                    return True
            return False

        wait_until(has_arrived, what="the trigger's event")
        assert list(ask_triggers(Request(action=Request.LIST)).active) == [trigger.trigger_id]

    def ask_triggers(request):
        def acknowledgement():
            reply = ask_once(cluster, request)
            return isinstance(reply, trigger_pb2.CEPTriggerAck) and reply

        return wait_until(acknowledgement, what="an answer")

    with ExitStack() as stack:
        cluster, context = stack.enter_context(closing(ManagerCluster(tmp_path))), new_context()
        for n in range(3):
            cluster.start(n)
        cluster.leader()
        stack.callback(context.term)
        notifier = stack.enter_context(closing(ManagerNotifier(context, cluster.endpoints("notification"), Counters())))
        listener = stack.enter_context(connect(zmq.SUB, f"tcp://127.0.0.1:{cluster.ports['subscribe']}"))
        pool, feeds = stack.enter_context(ThreadPoolExecutor(1)), Feeds()
        stack.callback(pool.submit(asyncio.run, feeds.serve(context, cluster.endpoints("work"))).result)
        stack.callback(feeds.close)
        trigger = Request(trigger_id=str(uuid.uuid4()), pattern=when(BTC).crosses_above("50000").build())
        listener.subscribe(topic := ask_triggers(trigger).topic.encode())
        listener.subscribe(market_topic(ETH, "tick"))
        wait_until(lambda: len(feeds.running) == 2, what="both feeds")
        expect_event(1)

        cluster.processes.pop(first := cluster.leader()).kill()
        expect_event(2)
        jobs = list(feeds.engine.running.values())
        for _ in range(2):
            until_ns = max(feeds.leases_ns(jobs))
            wait_until(lambda old=until_ns: min(feeds.leases_ns(jobs)) > old, what="renewed leases")
        assert (feeds.running, feeds.engine.counts.started) == ({BTC: "", ETH: ""}, 2)

        cluster.processes.pop(cluster.leader()).kill()
        wait_until(lambda: max(feeds.leases_ns(jobs)) < time.monotonic_ns(), what="the leases to end")
        cluster.start(first)
        expect_event(3)
        wait_until(lambda: min(feeds.leases_ns(jobs)) > time.monotonic_ns(), what="new leases")
        assert (feeds.running, feeds.engine.counts.started) == ({BTC: "", ETH: ""}, 2)
