"""``trades_per_day`` counts the trades that were fetched, whatever time they span."""

from dataclasses import replace

import pytest

from relay.access.owners import new_id
from relay.access.table import CLIENT_ROLES, AccessTable, User, UserLimits
from relay.errors import AccessError
from relay.manager.engine.model import JobKind
from relay.manager.engine.quotas import Quotas
from relay.manager.work import WorkEngine
from relay.protocol.v1 import work_pb2
from tests.unit.relay.manager.world import NOW, SECOND, World, request

ANN, BOB = "a" * 15, "b" * 15
TABLE = AccessTable(
    users={
        "ann": User(mark=ANN, roles=CLIENT_ROLES, limits=UserLimits(trades_per_day=100)),
        "bob": User(mark=BOB, roles=CLIENT_ROLES),
    }
)
DAY = 86_400 * SECOND


class KeyedWorld(World):
    def restart(self):
        super().restart()
        self.quotas = Quotas(lambda: TABLE)
        self.work = WorkEngine(
            self.broker,
            self.table,
            self.realtime,
            epoch=5,
            lease_ms=15_000,
            exchanges=self.exchanges,
            quotas=self.quotas,
        )

    def progress(self, data, rows):
        self.tell(work_pb2.WorkHeartbeat(job_id=data.job_id, attempt=data.attempt, progress_rows=rows))

    @property
    def is_cancelled(self):
        return any(isinstance(one.message, work_pb2.IngestorControl) for one in self.sent)


def trades(mark):
    return replace(request(request_id=new_id(mark)), kind=JobKind.PAST, data_kind="tick", period_seconds=0)


def test_a_running_fetch_stops_at_the_limit():
    world = KeyedWorld()
    asked = world.submit(trades(ANN))
    data = world.dispatch()
    world.progress(data, 60)
    world.progress(data, 60)
    assert not world.is_cancelled
    world.progress(data, 120)
    world.look()
    assert world.is_cancelled
    outcome = world.published[asked.request_id]
    assert outcome.error_code == "QUOTA"
    assert "relay keys limit ann trades_per_day=200" in outcome.error_message


def test_a_quick_fetch_beyond_the_limit_is_a_debt_that_stops_only_trades():
    world = KeyedWorld()
    world.submit(trades(ANN))
    data = world.dispatch()
    world.tell(work_pb2.WorkComplete(job_id=data.job_id, attempt=data.attempt, success=True, rows=300))
    with pytest.raises(AccessError, match="trades_per_day=100"):
        world.quotas.admit_request(trades(ANN), [], now_ns=NOW + 2 * DAY - SECOND)
    world.quotas.admit_request(request(request_id=new_id(ANN)), [], now_ns=NOW + 2 * DAY)
    world.quotas.admit_request(trades(ANN), [], now_ns=NOW + 3 * DAY)


def test_a_fetch_goes_on_for_a_colleague_who_waits_for_it_too():
    world = KeyedWorld()
    world.submit(trades(ANN))
    world.submit(trades(BOB))
    data = world.dispatch()
    world.progress(data, 120)
    world.progress(data, 5_000)
    assert not world.is_cancelled
    world.quotas.admit_request(trades(ANN), [], now_ns=NOW + DAY)
