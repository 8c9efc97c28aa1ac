"""The event log lost what it had acknowledged: the job is fetched again instead of waiting for what never comes."""

from __future__ import annotations

import pytest

from relay.eventlog import HISTORY_TOPIC, platform_topics
from relay.manager.engine.evidence import LogEnds
from relay.manager.engine.model import Job, JobKind
from relay.manager.fetches.log_watch import LogEndsPoller
from relay.manager.fetches.lookups import JobsLookup, TableLookups
from relay.model.ranges import from_wire, to_wire
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import work_pb2
from tests.support.memory_log import MemoryEventLog
from tests.support.stored.tables import MemoryTables
from tests.unit.relay.manager.world import NOW, SECOND, Notification, World, minutes, request

OLD, NEW = ("cluster", "old"), ("cluster", "new")


@pytest.fixture
def world() -> World:
    return World()


def ends(log: tuple[str, str], *offsets: int, asked_ns: int = NOW + SECOND, oldest: int = 0) -> LogEnds:
    return LogEnds(*log, (oldest,) * len(offsets), offsets, asked_ns)


def test_a_delivered_attempt_is_fetched_again_when_a_new_and_empty_log_has_taken_the_old_ones_place(world):
    asked = world.submit(request())
    world.complete(world.dispatch())
    world.tables.reached[OLD] = {0: 40}
    world.log_ends = ends(NEW, 0, 0)
    world.reconcile()
    again = world.dispatch()
    assert (again.attempt, from_wire(again.covered)) == (2, [])
    world.complete(again)
    world.show(again, minutes(0, 10))
    assert world.published[asked.request_id].status == Notification.OK


def test_an_identical_request_that_comes_meanwhile_ends_with_the_new_attempt(world):
    first = world.submit(request())
    world.complete(world.dispatch())
    second = world.submit(request())
    world.log_ends = ends(NEW, 0)
    world.reconcile()
    again = world.dispatch()
    world.complete(again)
    world.show(again, minutes(0, 10))
    assert set(world.published) == {first.request_id, second.request_id}


@pytest.mark.parametrize(
    ("reached", "seen"),
    [
        ({OLD: {0: 40}}, ends(OLD, 41)),
        ({OLD: {0: 40}}, ends(OLD, 40, 1)),
        ({OLD: {0: 40}}, ends(NEW, 1)),
        ({OLD: {0: 40}}, ends(OLD, 40, asked_ns=NOW)),
        ({}, None),
    ],
    ids=["behind", "behind in another partition", "new log unread", "asked before the delivery", "log unknown"],
)
def test_a_delivered_attempt_is_waited_for_while_its_records_may_still_come(world, reached, seen):
    world.submit(request())
    world.complete(world.dispatch())
    world.tables.reached |= reached
    world.log_ends = seen
    world.reconcile()
    assert world.broker.queued_count == 0


def test_records_that_retention_has_deleted_do_not_come_any_more(world):
    world.submit(request())
    world.complete(world.dispatch())
    world.tables.reached[OLD] = {0: 40}
    world.log_ends = ends(OLD, 50, oldest=50)
    world.reconcile()
    assert world.dispatch().attempt == 2


def test_records_that_are_lost_again_and_again_end_the_request_with_the_reason(world):
    asked = world.submit(request())
    world.log_ends = ends(NEW, 0)
    for _ in range(3):
        world.complete(world.dispatch())
        world.reconcile()
    told = world.published[asked.request_id]
    assert (told.status, told.error_code) == (Notification.ERROR, ErrorCode.ATTEMPTS_EXHAUSTED)
    assert "no longer holds" in told.error_message


def test_what_an_earlier_part_of_the_attempt_had_logged_is_fetched_again_when_only_the_rest_arrives(world):
    asked = world.submit(request())
    data = world.dispatch()
    world.tell(
        work_pb2.WorkHeartbeat(
            job_id=data.job_id, attempt=data.attempt, progress_rows=4, covered=to_wire([minutes(0, 4)])
        )
    )
    world.complete(data)
    world.show(data, minutes(4, 10))
    again = world.dispatch()
    assert from_wire(again.covered) == [minutes(4, 10)]
    world.complete(again)
    world.show(again, minutes(0, 4))
    assert world.published[asked.request_id].status == Notification.OK


def test_the_watch_tells_which_log_it_is_and_where_it_ends(new_pool):
    log = MemoryEventLog()
    log.ensure_topics(platform_topics(prefix="p.", partitions=2, retention_hours=1))
    log.append("p." + HISTORY_TOPIC, key=b"k", value=b"v")
    pool = new_pool(log)
    watch = LogEndsPoller(pool, topic_prefix="p.")
    assert watch.latest is None
    watch.ask()
    pool.finish()
    seen = watch.latest
    assert isinstance(seen, LogEnds)
    assert (sum(seen.ends), seen.topic_id) == (1, log.identity("p." + HISTORY_TOPIC).topic_id)


def test_where_records_never_cease_ends_that_were_seen_earlier_count_once_the_tables_reach_them(new_pool):
    """Bars made from ticks are committed together every few seconds: the newest ends are never reached."""
    tables, pool = MemoryTables(), new_pool()
    lookups = TableLookups(pool, lambda: tables, lambda found, _: found.evidence)
    job = Job("a", JobKind.HISTORICAL, "BTC/USDT.BINANCE", "BINANCE", 1, period_seconds=60, fetch=minutes(0, 10))

    def read_ns(log, *, reached, end, asked_ns):
        tables.reached[log] = {0: reached}
        lookups.ask(JobsLookup((job,), ends(log, end, asked_ns=asked_ns)))
        [evidence] = pool.finish()
        return evidence.log_read_ns

    read = [read_ns(NEW, reached=n, end=10 * (turn + 1), asked_ns=NOW + turn) for turn, n in enumerate((0, 9, 12, 19))]
    # The ends of turn 0 (10) are reached in turn 2; those of turn 2 (30) are remembered then.
    assert read == [0, 0, NOW, 0]
    assert read_ns(NEW, reached=30, end=99, asked_ns=NOW + 9) == NOW + 2
    # The ends of a log that no longer exists are never reached, so they are dropped.
    read_ns(OLD, reached=0, end=5, asked_ns=NOW + 10)
    assert read_ns(OLD, reached=5, end=6, asked_ns=NOW + 11) == NOW + 10
