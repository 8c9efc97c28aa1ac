"""A manager with recordings, and the real slot engine of an ingestor that has one slot for fetches."""

from dataclasses import replace

from ingestors.slots.engine.job_state import CancelJob, ExchangeSlots, JobResult, SendToBroker, StartJob
from ingestors.slots.engine.leases import SlotEngine
from relay.access.owners import new_id
from relay.access.policy import authorize_request
from relay.access.table import Caller
from relay.manager.engine.model import JobKind
from relay.manager.fetch_list import FetchList
from relay.model.ranges import Range
from relay.protocol.fetches import RESERVED_SLOTS, FetchPriority
from relay.protocol.v1.fetch_pb2 import FetchRequest
from relay_client import Fetch
from tests.unit.relay.manager.recordings.test_reconciler import Lake
from tests.unit.relay.manager.recordings.test_recordings import DAY, Desk
from tests.unit.relay.manager.world import BTC, NOW, request


class Fetching(Desk):
    """The past trades of BTC are missing. A job runs until the test ends it."""

    def __init__(self, *, reserved=RESERVED_SLOTS, **options):
        super().__init__(**options)
        self.tables = Lake()
        self.tables.holes[BTC, "tick"] = [Range(0, NOW)]
        self.ingestor = SlotEngine(
            ingestor_id="one", ingestor_epoch=1, slots=[ExchangeSlots("BINANCE", 1, 0, reserved)]
        )
        self.started = {}

    def settle(self, seconds=0):
        for step in [0, *[5] * (seconds // 5)]:
            self.advance(step)
            self.turn()
            self.reconcile()
            self._exchange_messages()

    def _exchange_messages(self):
        while True:
            self.follow(self.ingestor.on_timer(self.now_ns))
            self.run(self.work.assign(self.now_ns))
            if not self.sent:
                return
            while self.sent:
                self.follow(self.ingestor.on_message(self.sent.pop(0).message, self.now_ns))

    def follow(self, commands):
        for command in commands:
            if isinstance(command, SendToBroker):
                self.tell(command.message)
            elif isinstance(command, StartJob):
                self.started[command.key] = command.request
            elif isinstance(command, CancelJob):
                self.follow(self.ingestor.on_finished(command.key, JobResult(False, 0, command.code), self.now_ns))

    def running(self):
        return [FetchPriority(self.started[key].priority).name for key in self.ingestor.running]

    def key_of(self, priority):
        return list(self.ingestor.running)[self.running().index(priority)]

    def finish(self, priority):
        key = self.key_of(priority)
        job = self.table.jobs[key.job_id]
        self.follow(self.ingestor.on_finished(key, JobResult(True, 1), self.now_ns))
        self.tables.fill(job.ticker, job.data_kind, job.fetch)
        covered = [job.fetch] if job.period_seconds else []
        self.show(
            self.started[key], *covered, ticker=job.ticker, period_seconds=job.period_seconds, rows=1, total_rows=1
        )
        self.settle(5)

    def backfill(self, name=BTC, user=None, days=30):
        self.ask("ADD", name, user, since=NOW - days * DAY)
        self.settle(5)

    def bars(self, first=0, last=60, mark=""):
        return self._request(request(first, last, request_id=new_id(mark), client_id=new_id(mark)))

    def trades(self, within):
        asked = request(kind=JobKind.PAST, data_kind="tick", start_ns=within.start_ns, end_ns=within.end_ns)
        return self._request(replace(asked, period_seconds=0))

    def _request(self, asked):
        self.run(self.table.submit(asked, now_ns=self.now_ns))
        self.settle()
        return asked

    def answer(self, user=None, **fields):
        message = FetchRequest(**fields)
        if user:
            authorize_request(Caller(user, self.access.users[user]), message)
        commands = FetchList(self.table, self.recorder).handle(message, (b"client",), now_ns=self.now_ns)
        self.run(commands)
        return commands[-1].message

    def fetches(self, user=None):
        return [Fetch.of(one) for one in self.answer(user).fetches]

    def cancel(self, *ids, user=None):
        reply = self.answer(user, action="CANCEL", fetch_ids=ids)
        self.settle(5)
        return reply

    def reason_of(self, asked, user=None):
        return next(one.reason for one in self.fetches(user) if asked.request_id in one.request_ids)
