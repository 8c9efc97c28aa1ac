"""One behaviour over all job tables."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from relay.errors import SettingsError, StorageError
from relay.manager.engine.commands import (
    AcknowledgeEvents,
    AddEvent,
    AddJob,
    AddRequest,
    DropEvents,
    DropRecording,
    DropTrigger,
    EndJob,
    MarkPublished,
    RememberExchange,
    SaveJob,
    SaveRecording,
    SaveTrigger,
)
from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import (
    Assignment,
    HistoryRequest,
    Job,
    JobKind,
    JobState,
    StoredOutcome,
    StoredTrigger,
    TriggerState,
)
from relay.manager.ports import JobStore
from relay.manager.store_sqlite import SCHEMA_VERSION, SqliteJobStore
from relay.model.ranges import Range
from relay.protocol.v1 import trigger_pb2
from relay.protocol.v1.market_pb2 import OHLC
from relay.protocol.v1.recording_pb2 import Recording
from relay.protocol.v1.user_event_pb2 import InboxQuery
from tests.support.accelerator import accelerator
from tests.support.processes import free_port
from tests.support.store_memory import MemoryJobStore

BIG = 2**62 + 1
JOB = Job(
    job_id="job",
    kind=JobKind.HISTORICAL,
    ticker="BTC/USDT.BINANCE",
    exchange="BINANCE",
    created_ns=BIG,
    period_seconds=60,
    fetch=Range(BIG, BIG + 60),
    limit=3,
    state=JobState.DISPATCHED,
    attempt=2,
    stored=(Range(1, 2),),
    logged=(Range(3, 4), Range(5, 6)),
    deadline_ns=BIG + 7,
    assignment=Assignment("one", 2**63, 1, 4, "BINANCE", 1),
)


def request(request_id: str = "request", job_id: str = "job") -> HistoryRequest:
    return HistoryRequest(request_id, job_id, None, "BTC/USDT.BINANCE", 60, BIG, BIG + 60, 3, BIG)


def outcome(request_id: str = "request", completed_ns: int = 10) -> StoredOutcome:
    return StoredOutcome(request_id, f"HISTORY_READY:{request_id}", b"\x00\xff", completed_ns)


def end(job: Job = JOB, *outcomes: StoredOutcome, ended_ns: int = 10) -> EndJob:
    return EndJob(replace(job, state=JobState.ENDED), outcomes, ended_ns)


@pytest.fixture(params=["memory", "sqlite", "replicated"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[JobStore]:
    if request.param == "replicated":
        accelerator()
        from relay.manager.cluster.replica import Replica, ReplicatedJobStore
        from relay_accel.raft import Node

        address = f"127.0.0.1:{free_port()}"
        with (
            closing(Replica(tmp_path / "replica")) as replica,
            Node(replica, tmp_path / "raft", address, bootstrap=True, election_timeout=30, background=False) as node,
        ):
            node.wait_ready()
            yield ReplicatedJobStore(node, replica)
        return
    opened: JobStore = MemoryJobStore() if request.param == "memory" else SqliteJobStore(tmp_path / "jobs.sqlite")
    yield opened
    opened.close()


def test_an_empty_store_has_nothing(store: JobStore) -> None:
    assert (store.load().jobs, store.load().requests, store.find("request")) == ((), (), None)
    assert list(store.outbox(published_since_ns=0)) == []


def test_jobs_and_requests_come_back_as_they_were(store: JobStore) -> None:
    store.commit([AddJob(JOB), AddRequest(request()), RememberExchange("BINANCE"), RememberExchange("BINANCE")])
    state = store.load()
    assert (state.jobs, state.requests, state.exchanges) == ((JOB,), (request(),), {"BINANCE"})
    found = store.find("request")
    assert found is not None
    assert (found.request, found.outcome) == (request(), None)


def test_a_jobs_new_state_replaces_the_old_one(store: JobStore) -> None:
    store.commit([AddJob(JOB)])
    changed = replace(JOB, state=JobState.DELIVERED, assignment=None, deadline_ns=None, error_code="X")
    store.commit([SaveJob(changed)])
    assert store.load().jobs == (changed,)


def test_an_end_gives_each_request_its_outcome_and_leaves_the_unfinished(store: JobStore) -> None:
    store.commit([AddJob(JOB), AddRequest(request("a")), AddRequest(request("b"))])
    store.commit([end(JOB, outcome("a"), outcome("b"))])
    assert store.load().jobs == store.load().requests == ()
    found = store.find("b")
    assert found is not None
    assert found.outcome == outcome("b")


def test_a_request_cannot_join_a_job_that_has_ended(store: JobStore) -> None:
    store.commit([AddJob(JOB), end()])
    with pytest.raises(StorageError):
        store.commit([AddRequest(request())])
    assert store.find("request") is None


def test_a_job_ends_once(store: JobStore) -> None:
    store.commit([AddJob(JOB), end()])
    with pytest.raises(StorageError):
        store.commit([end()])
    with pytest.raises(StorageError):
        store.commit([SaveJob(JOB)])


def test_ids_are_used_once(store: JobStore) -> None:
    store.commit([AddJob(JOB), AddRequest(request())])
    with pytest.raises(StorageError):
        store.commit([AddJob(JOB)])
    with pytest.raises(StorageError):
        store.commit([AddRequest(request())])


def test_a_commit_is_all_or_nothing(store: JobStore) -> None:
    with pytest.raises(StorageError):
        store.commit([AddJob(JOB), AddRequest(request()), SaveJob(replace(JOB, job_id="missing"))])
    assert store.load().jobs == ()
    store.commit([AddJob(JOB)])


def test_the_outbox_holds_the_unpublished_and_the_lately_published(store: JobStore) -> None:
    store.commit([AddJob(JOB), AddRequest(request("a")), AddRequest(request("b")), AddRequest(request("c"))])
    store.commit([end(JOB, outcome("c", 30), outcome("b", 20), outcome("a", 10))])
    store.commit([MarkPublished(("a",), 100), MarkPublished(("b",), 200), MarkPublished(("unknown",), 1)])
    assert [o.request_id for o in store.outbox(published_since_ns=200)] == ["b", "c"]
    assert [o.request_id for o in store.outbox(published_since_ns=201)] == ["c"]
    assert [o.published_ns for o in store.outbox(published_since_ns=0)] == [100, 200, 0]


def test_pruning_forgets_old_published_ends_only(store: JobStore) -> None:
    for name, ended_ns in (("old", 10), ("unpublished", 10), ("new", 20)):
        job = replace(JOB, job_id=name)
        store.commit([AddJob(job), AddRequest(request(name, name)), end(job, outcome(name), ended_ns=ended_ns)])
    store.commit([MarkPublished(("old", "new"), 30), AddJob(replace(JOB, job_id="running"))])
    assert store.prune(ended_before_ns=20) == 1
    assert [store.find(name) is None for name in ("old", "unpublished", "new")] == [True, False, False]
    assert [job.job_id for job in store.load().jobs] == ["running"]


def trigger(trigger_id: str = "trigger") -> StoredTrigger:
    definition = trigger_pb2.CEPTriggerRequest(trigger_id=trigger_id, cooldown_ms=BIG, one_shot=True)
    return StoredTrigger(trigger_id, definition.SerializeToString(), BIG)


def test_triggers_come_back_as_they_were_in_the_order_of_their_ids(store: JobStore) -> None:
    store.commit([SaveTrigger(trigger("b")), SaveTrigger(trigger("a"))])
    assert store.load().triggers == (trigger("a"), trigger("b"))


def test_a_triggers_end_replaces_what_was_stored_and_dropping_it_forgets_it(store: JobStore) -> None:
    store.commit([SaveTrigger(trigger())])
    for state in TriggerState:
        ended = replace(trigger(), state=state, ended_ns=BIG + 1)
        store.commit([SaveTrigger(ended)])
        assert store.load().triggers == (ended,)
    store.commit([DropTrigger("trigger"), DropTrigger("unknown")])
    assert store.load().triggers == ()


def test_recordings_are_replaced_and_dropped_by_key(store: JobStore) -> None:
    first, second = Recording(name="A/B.X", since=BIG), Recording(name="*.X", periods=[60])
    store.commit([SaveRecording("a", b""), SaveRecording("b", second.SerializeToString())])
    store.commit([SaveRecording("a", first.SerializeToString())])
    assert store.load().recordings == (first, second)
    store.commit([DropRecording("a"), DropRecording("unknown")])
    assert store.load().recordings == (second,)


def test_a_trigger_is_stored_with_the_other_changes_or_not_at_all(store: JobStore) -> None:
    with pytest.raises(StorageError):
        store.commit([SaveTrigger(trigger()), SaveJob(JOB)])
    assert store.load().triggers == ()


def test_a_database_of_the_version_before_triggers_is_opened_and_keeps_its_jobs(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    store = SqliteJobStore(path)
    store.commit([AddJob(JOB)])
    store.close()
    connection = sqlite3.connect(path)
    connection.executescript("DROP TABLE triggers; DROP TABLE events; DROP TABLE recordings")
    connection.execute("PRAGMA user_version=2")
    connection.close()
    store = SqliteJobStore(path)
    store.commit([SaveTrigger(trigger())])
    assert (store.load().jobs, store.load().triggers) == ((JOB,), (trigger(),))
    store.close()


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE triggers SET definition = x'ff'",
        "UPDATE triggers SET definition = x''",
        "UPDATE triggers SET definition = 'text'",
        "UPDATE triggers SET state = 'unheard of'",
        "UPDATE triggers SET ended_ns = 'soon'",
    ],
)
def test_a_trigger_that_cannot_be_understood_is_told_with_its_id(tmp_path: Path, statement: str) -> None:
    path = tmp_path / "jobs.sqlite"
    store = SqliteJobStore(path)
    store.commit([SaveTrigger(trigger())])
    store.close()
    connection = sqlite3.connect(path)
    connection.execute(statement)
    connection.commit()
    connection.close()
    store = SqliteJobStore(path)
    with pytest.raises(StorageError, match="the row trigger of triggers cannot be understood"):
        store.load()
    store.close()


def test_what_was_committed_is_there_after_a_kill(tmp_path: Path) -> None:
    store = SqliteJobStore(tmp_path / "jobs.sqlite")
    store.commit([AddJob(JOB), AddRequest(request()), end(JOB, outcome())])
    copies = tmp_path / "after the kill"
    copies.mkdir()
    for file in tmp_path.glob("jobs.sqlite*"):
        (copies / file.name).write_bytes(file.read_bytes())
    store.close()
    reopened = SqliteJobStore(copies / "jobs.sqlite")
    assert list(reopened.outbox(published_since_ns=0)) == [outcome()]
    reopened.close()


def test_a_newer_schema_is_refused_by_name(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    SqliteJobStore(path).close()
    connection = sqlite3.connect(path)
    connection.execute(f"PRAGMA user_version={SCHEMA_VERSION + 1}")
    connection.close()
    with pytest.raises(SettingsError, match=f"schema version {SCHEMA_VERSION}, got {SCHEMA_VERSION + 1}"):
        SqliteJobStore(path)


def test_a_second_process_on_the_same_file_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    store = SqliteJobStore(path)
    store.commit([AddJob(JOB)])
    with pytest.raises(SettingsError, match="another process holds it"):
        SqliteJobStore(path)
    store.close()


def test_a_file_that_is_no_database_is_a_storage_error(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    path.write_bytes(b"not a database" * 100)
    with pytest.raises(StorageError):
        SqliteJobStore(path)


def test_a_full_disk_is_a_storage_error_and_changes_nothing(
    tmp_path: Path, fill_disk: Callable[[SqliteJobStore], None]
) -> None:
    store = SqliteJobStore(tmp_path / "jobs.sqlite")
    store.commit([AddJob(JOB)])
    fill_disk(store)
    with pytest.raises(StorageError, match="free some space"):
        store.commit([AddRequest(replace(request(str(n)), ticker="T" * 4096)) for n in range(200)])
    assert store.load().requests == ()
    store.close()


@pytest.fixture
def fill_disk() -> Callable[[SqliteJobStore], None]:
    """SQLite itself says SQLITE_FULL when a database may not grow."""

    def limit(store: SqliteJobStore) -> None:
        connection = store._connection
        pages = connection.execute("PRAGMA page_count").fetchone()[0]
        connection.execute(f"PRAGMA max_page_count={pages}")

    return limit


def test_a_replica_applies_a_long_batch_whole_or_not_at_all(tmp_path: Path) -> None:
    accelerator()
    from relay.manager.cluster.codec import encode_batch
    from relay.manager.cluster.replica import Replica

    first, *rest = encode_batch([AddJob(replace(JOB, job_id=f"ü\n{n}")) for n in range(3000)])
    with closing(Replica(tmp_path / "replica")) as replica:
        replica.apply(first)
        halfway = replica.snapshot()
        replica.apply(*encode_batch([AddJob(JOB)]))
        assert replica.table.load().jobs == (JOB,)
        replica.restore(halfway)
        for command in rest:
            replica.apply(command)
        assert len(replica.table.load().jobs) == 3000
        for newer in (b"\2\3", b"\1\3Unknown []"):
            with pytest.raises(ValueError, match="upgrade this manager"):
                replica.apply(newer)


def test_the_inbox_keeps_one_row_for_each_user_and_id(store: JobStore) -> None:
    def times(**fields) -> list[int]:
        return [entry.stored_at for entry in store.inbox.page(InboxQuery(user_id="a", **{"limit": 2} | fields))]

    store.commit([AddEvent(n, *key, b"") for n, key in enumerate(["ax", "ax", "bx", "ay", "az"], 1)])
    with pytest.raises(StorageError):
        store.commit([AddEvent(9, "a", "lost", b""), end()])
    store.commit([AcknowledgeEvents("a", ("x", "unknown"))])
    assert (times(), times(after=4), times(acknowledged_after=0), times(newest_first=True)) == (
        [4, 5],
        [5],
        [1, 4],
        [5, 4],
    )
    assert times(limit=None) == times(limit=100) != times(limit=0) == []
    store.commit([DropEvents("a", 4, only_acknowledged=True)])
    assert store.inbox.usage() == [("a", 2, 0, 4), ("b", 1, 0, 3)]


def test_a_table_of_version_4_gains_an_inbox_and_keeps_its_jobs(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    with closing(SqliteJobStore(path)) as old:
        old.commit([AddJob(JOB)])
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("DROP TABLE events; DROP TABLE recordings; PRAGMA user_version=4")
    with closing(SqliteJobStore(path)) as migrated:
        migrated.commit([AddEvent(1, "a", "x", b"")])
        assert (migrated.load().jobs, migrated.inbox.newest_event_ns()) == ((JOB,), 1)


def test_the_evidence_of_an_ended_job_is_not_replicated():
    accelerator()
    from relay.manager.cluster.codec import decode_batch, encode_batch

    [command] = encode_batch([replace(end(), evidence=JobEvidence("j", 1, (), bar=OHLC()))])
    assert b"evidence" not in command
    assert decode_batch(command[2:]) == [end()]
