"""Live records on their way to the log: straight, over the spill, and in order whatever the log does."""

from __future__ import annotations

import random
from collections.abc import Sequence
from concurrent.futures import Future
from pathlib import Path

import pytest

from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.spill import LogEntry, Spill
from relay.errors import RetryableError, StorageError
from relay.eventlog import LogPosition
from relay.eventlog.bundles import BUNDLE_BYTES_MAX, unbundle
from relay.eventlog.spill_folder import transfer_segments
from relay.observability import Counters
from relay.protocol.record_batch import encode_record_batch
from tests.support.memory_log import MemoryEventLog


class ScriptedLog(MemoryEventLog):
    """A log that is away, refuses, or acknowledges late, as a test says."""

    def __init__(self) -> None:
        super().__init__()
        self.is_away = False
        self.refusals = 0
        self.values: list[bytes] = []
        self.late: list[Future[LogPosition]] | None = None

    def append(self, topic: str, *, key: bytes, value: bytes) -> Future[LogPosition]:
        if self.is_away:
            raise RetryableError("away")
        done: Future[LogPosition] = Future()
        if self.refusals:
            self.refusals -= 1
            done.set_exception(StorageError("refused"))
            return done
        self.values.append(value)
        if self.late is not None:
            self.late.append(done)
        else:
            done.set_result(LogPosition(topic, 0, len(self.values)))
        return done


class World:
    def __init__(self, folder: Path, *, bytes_max: int = 1 << 20, is_bundled: bool = False) -> None:
        self.log, self.counters = ScriptedLog(), Counters()
        self.acknowledged: list[int] = []
        self.seconds = 0
        self.spill = Spill(folder, bytes_max=bytes_max)
        self.forwarder = LogForwarder(
            self.log,
            self.spill,
            acknowledged=lambda e: self.acknowledged.append(e.first),
            counters=self.counters,
            monotonic_ns=lambda: self.seconds * 10**9,
            is_bundled=is_bundled,
        )
        self.forwarder.partitions = {"market-tick": 2, "market-quote": 1}
        self.forwarder.is_prepared = True

    def put(self, numbers: Sequence[int]) -> list[bool]:
        return [self.forwarder.append(LogEntry("market-tick", b"k", b"%d" % n, n, n)) for n in numbers]

    def put_keyed(self, numbers: Sequence[int], *, keys: int) -> None:
        for n in numbers:
            assert self.forwarder.append(LogEntry("market-tick", b"%d" % (n % keys), b"%d" % n, n, n))

    def logged(self) -> list[int]:
        return [int(value) for record in self.log.values for _, value in unbundle(b"", record)]


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


@pytest.fixture
def bundling(tmp_path: Path) -> World:
    return World(tmp_path, is_bundled=True)


def test_records_go_straight_and_acknowledgements_come_in_the_next_turn(world: World) -> None:
    assert all(world.put(range(5)))
    assert world.acknowledged == []
    world.forwarder.turn()
    assert world.logged() == world.acknowledged == list(range(5))
    assert world.forwarder.outstanding == 0


def test_the_spill_of_an_ingestor_that_has_ended_is_forwarded_by_one_that_runs(tmp_path: Path) -> None:
    running = World(tmp_path / "spill")
    running.put([9])
    for numbers in ([0, 1], [2]):
        ended = World(tmp_path / "spill-spare")
        ended.log.is_away = True
        ended.put(numbers)
        ended.forwarder.close()
        transfer_segments(tmp_path / "spill-spare", tmp_path / "spill")
    running.seconds = 5
    for _ in range(4):
        running.forwarder.turn()
    assert sorted(running.logged()) == [0, 1, 2, 9]
    assert list(tmp_path.rglob("*.spill")) == []


def test_while_the_log_is_away_records_wait_and_then_come_in_order(world: World) -> None:
    world.put([0, 1])
    world.forwarder.turn()
    world.log.is_away = True
    world.put([2, 3])
    world.forwarder.turn()
    assert not world.forwarder.is_direct
    world.log.is_away = False
    world.put([4])
    assert world.logged() == [0, 1]
    world.forwarder.turn()
    world.put([5])
    world.forwarder.turn()
    assert world.logged() == list(range(6))
    world.forwarder.turn()
    assert world.acknowledged == list(range(6))
    assert world.forwarder.is_direct


def test_before_the_topic_is_known_nothing_is_asked_of_the_log(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.forwarder.is_prepared = False
    world.put([1, 2])
    world.forwarder.turn()
    assert world.logged() == []
    world.forwarder.is_prepared = True
    world.forwarder.turn()
    assert world.logged() == [1, 2]


def test_what_the_log_refused_goes_again_before_anything_newer_from_the_spill(world: World) -> None:
    world.log.refusals = 1
    world.put([1])
    world.forwarder.turn()
    assert world.logged() == [1]
    world.forwarder.turn()
    assert world.acknowledged == [1]
    assert world.counters.get("live.log.refused") == 1


def test_over_the_bound_a_record_is_told_as_lost(tmp_path: Path) -> None:
    world = World(tmp_path, bytes_max=200)
    world.log.is_away = True
    outcomes = world.put(range(20))
    kept = outcomes.index(False)
    assert 0 < kept < 20
    assert not any(outcomes[kept:])
    world.log.is_away = False
    world.forwarder.turn()
    assert world.logged() == list(range(kept))


def test_late_acknowledgements_are_counted_as_outstanding(world: World) -> None:
    world.log.late = []
    world.put([1, 2])
    world.forwarder.turn()
    assert (world.forwarder.outstanding, world.acknowledged) == (2, [])
    for future in world.log.late:
        future.set_result(LogPosition("t", 0, 0))
    world.forwarder.turn()
    assert (world.forwarder.outstanding, world.acknowledged) == (0, [1, 2])


def test_refused_books_are_given_up_and_hold_up_no_trade(world: World) -> None:
    world.log.refusals = 1
    world.forwarder.append(LogEntry("books", b"k", encode_record_batch(0x31, [b""])))
    world.forwarder.turn()
    world.put([1])
    world.forwarder.turn()
    assert world.logged() == [1]


def test_a_topic_that_refuses_records_is_reported_for_their_feed_and_holds_up_no_trade(world: World) -> None:
    world.log.refusals = 1
    world.forwarder.append(LogEntry("market-quote", b"k", b"0"))
    world.forwarder.turn()
    world.put([1])
    world.forwarder.turn()
    assert world.logged() == [1]
    assert world.forwarder.refusal_of("market-quote", b"k") == "refused"
    assert world.forwarder.refusal_of("market-tick", b"k") == ""
    world.forwarder.append(LogEntry("market-quote", b"k", b"2"))
    world.forwarder.turn()
    assert world.forwarder.refusal_of("market-quote", b"k") == ""


@pytest.mark.parametrize(
    ("answers", "replayed"),
    [([], [1, 2]), ([True], [1, 2]), ([True, False], [1, 2]), ([True, True], []), ([True, False, True], [])],
)
def test_spilled_records_outlast_a_crash_until_the_log_has_them_all(world, tmp_path, answers, replayed):
    world.log.is_away = True
    world.put([1, 2])
    world.forwarder.turn()
    world.log.is_away = False
    world.log.late = []
    world.forwarder.turn()
    for index, is_logged in enumerate(answers):
        if is_logged:
            world.log.late[index].set_result(LogPosition("t", 0, index))
        else:
            world.log.late[index].set_exception(StorageError("refused"))
        world.forwarder.turn()
    world.spill.close()
    successor = World(tmp_path)
    successor.forwarder.turn()
    assert successor.logged() == replayed


def _put_one_a_second(world, numbers):
    for number in numbers:
        world.seconds = number
        world.forwarder.turn()
        world.put([number])
        world.forwarder.turn()


def test_a_crash_during_a_silence_of_the_log_loses_only_its_first_seconds(world, tmp_path):
    world.log.late = []
    _put_one_a_second(world, range(60))
    world.spill.close()
    successor = World(tmp_path)
    successor.forwarder.turn()
    assert successor.logged() == list(range(5, 60))


@pytest.mark.parametrize("seconds", [3, 60])
def test_a_stop_during_a_silence_of_the_log_loses_nothing(world, tmp_path, seconds):
    world.log.late = []
    _put_one_a_second(world, range(seconds))
    world.forwarder.close()
    successor = World(tmp_path)
    successor.forwarder.turn()
    assert set(successor.logged()) == set(range(seconds))


def test_a_stop_keeps_a_record_that_the_log_has_given_back(world, tmp_path):
    world.log.late = []
    world.put([1])
    world.forwarder.turn()
    world.log.is_away = True
    world.log.late.pop().set_exception(RetryableError("timed out"))
    world.forwarder.close()
    successor = World(tmp_path)
    successor.forwarder.turn()
    assert successor.logged() == [1]


def test_a_stop_beside_a_log_that_answers_leaves_no_spill(world, tmp_path):
    world.log.late = []
    world.put([1])
    world.forwarder.close()
    assert not list(tmp_path.glob("*.spill"))


def test_one_silent_partition_does_not_hold_up_the_others(world):
    world.log.late = []
    _put_one_a_second(world, range(7))
    assert not world.forwarder.is_direct
    world.log.late = None
    _put_one_a_second(world, range(7, 20))
    assert world.logged() == list(range(20))
    assert world.forwarder.is_direct


def test_records_wait_in_memory_when_the_disk_is_full_and_the_log_silent(world, monkeypatch):
    world.log.late = []
    _put_one_a_second(world, range(8))
    monkeypatch.setattr(world.spill, "_has_room", lambda: False)
    _put_one_a_second(world, range(8, 20))
    world.log.late = None
    _put_one_a_second(world, range(20, 30))
    assert world.logged() == list(range(30))
    assert world.counters.get("live.spill.dropped") == 0


def test_a_quote_is_retried_after_a_refusal_that_may_pass(world):
    world.log.late = []
    world.forwarder.append(LogEntry("market-quote", b"k", b"7"))
    world.forwarder.turn()
    world.log.late.pop().set_exception(RetryableError("no such topic"))
    world.forwarder.turn()
    assert world.logged() == [7, 7]


def test_a_spilled_quote_that_the_log_refuses_stays_for_the_next_start(world, tmp_path):
    world.log.is_away = True
    world.forwarder.append(LogEntry("market-quote", b"k", b"7"))
    world.forwarder.turn()
    world.log.is_away = False
    world.log.refusals = 1
    for _ in range(3):
        world.forwarder.turn()
    assert (world.logged(), world.forwarder.is_direct) == ([], True)
    world.forwarder.close()
    successor = World(tmp_path)
    for _ in range(3):
        successor.forwarder.turn()
    assert successor.logged() == [7]
    assert not list(tmp_path.glob("*.spill"))


def test_on_a_slow_machine_a_turn_forwards_little_more_than_has_arrived(world, monkeypatch):
    world.log.is_away = True
    world.put(range(1_000))
    world.forwarder.turn()
    world.log.is_away = False
    append = world.log.append

    def slowly(*arguments, **options):
        world.seconds += 0.001
        return append(*arguments, **options)

    monkeypatch.setattr(world.log, "append", slowly)
    world.put(range(1_000, 1_100))
    world.forwarder.turn()
    assert world.logged() == list(range(120))


def test_a_flush_of_many_feeds_makes_one_record_for_each_partition(bundling):
    bundling.put_keyed(range(150), keys=150)
    assert bundling.forwarder.outstanding == bundling.forwarder.appended == 150
    assert not bundling.forwarder.has_logged(1)
    bundling.forwarder.turn()
    assert len(bundling.log.values) == 2
    assert sorted(bundling.acknowledged) == list(range(150))
    assert bundling.forwarder.has_logged(150)


def test_bundles_are_bounded_and_entries_without_trade_ids_are_not_acknowledged(bundling):
    large = b"x" * 100_000
    for number, value in enumerate([*[b"x" * 900] * 40, large, *[b"x"] * 1_000]):
        bundling.forwarder.append(LogEntry("market-quote", b"%d" % number, value))
    bundling.forwarder.turn()
    assert [value for value in bundling.log.values if len(value) > BUNDLE_BYTES_MAX] == [large]
    assert sum(len(unbundle(b"", value)) for value in bundling.log.values) == 1_041
    assert bundling.acknowledged == []


def test_a_refused_bundle_is_reported_for_each_of_its_feeds(bundling):
    bundling.log.refusals = 1
    for refusal in ("refused", ""):
        for key in (b"a", b"b"):
            bundling.forwarder.append(LogEntry("market-quote", key, b"1"))
        bundling.forwarder.turn()
        assert bundling.forwarder.refusal_of("market-quote", b"b") == refusal
    assert bundling.forwarder.take_recovery("market-quote", b"b")


def test_accepted_entries_outlast_a_stop_without_the_log(tmp_path):
    world = World(tmp_path, is_bundled=True)
    world.put_keyed(range(50), keys=50)
    world.log.is_away = True
    world.forwarder.close()
    successor = World(tmp_path, is_bundled=True)
    successor.forwarder.turn()
    assert sorted(successor.logged()) == list(range(50))
    assert len(successor.log.values) == 3


@pytest.mark.parametrize("seed", range(20))
def test_with_a_failing_log_each_key_stays_in_order_and_nothing_counts_as_logged_too_early(bundling, seed, monkeypatch):
    rng = random.Random(seed)
    log = bundling.log
    log.late = []
    append = log.append

    def unreliably(*arguments, **options):
        log.is_away = rng.random() < 0.05
        return append(*arguments, **options)

    monkeypatch.setattr(log, "append", unreliably)
    marks = {}
    for first in range(0, 6_000, 20):
        if first < 600:
            bundling.put_keyed(range(first, first + 20), keys=9)
            marks[first + 20] = bundling.forwarder.appended
        while log.late and rng.random() < 0.9:
            log.late.pop(rng.randrange(len(log.late))).set_result(None)
        bundling.forwarder.turn()
        logged = max((count for count, mark in marks.items() if bundling.forwarder.has_logged(mark)), default=0)
        assert set(bundling.acknowledged) >= set(range(logged))
    assert logged == 600
    assert sorted(bundling.logged(), key=lambda n: n % 9) == sorted(range(600), key=lambda n: n % 9)
    members = [unbundle(b"", value) for value in log.values]
    assert all(len(dict(one)) == len(one) for one in members)
