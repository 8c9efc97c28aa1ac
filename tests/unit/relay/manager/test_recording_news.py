"""What a recording's owner is told: real stalls, their end, and time that is lost for good."""

import json

import pytest

from relay.protocol.ranges import Range, subtract
from relay.protocol.recordings import snapshot_wait_notice
from relay.protocol.times import format_ns
from relay.protocol.v1.user_event_pb2 import CUSTOM, EVENT_ERROR
from tests.unit.relay.manager.test_realtime import BTC, ETH
from tests.unit.relay.manager.test_recordings import DAY, Desk
from tests.unit.relay.manager.world import NOW, SECOND


class Feeds:
    """What the ingestors report."""

    notice = ""

    def troubled(self, feeds):
        return feeds

    def problem_of(self, _):
        return self.notice

    def log_error_of(self, _):
        return ""

    def newest_of(self, _):
        return 0


class Owner(Desk):
    """Records books. The tables prove all time but ``holes``, and a fetch is answered with ``answer``."""

    def __init__(self):
        self.feeds = Feeds()
        self.holes = {BTC: [], ETH: []}
        self.answer = {"code": "NOT_IMPLEMENTED"}
        super().__init__()
        self.tables.proved_of = lambda wanted: [subtract(one.within, self.holes[one.ticker]) for one in wanted]
        self.ask("ADD", "*/USDT.BINANCE", kinds=["book"])

    def restart(self):
        super().restart()
        self.recorder.health._feeds = self.feeds

    def want(self, *_):
        """No ingestor runs the feeds."""

    def wait(self, seconds, notice=""):
        """Return the payloads of the events of that time."""
        self.feeds.notice = notice
        self.events.clear()
        for _ in range(seconds // 10):
            self.turn(10)
            if self.table.jobs:
                self.fetch_all(**self.answer)
        return [json.loads(one.payload) for one in self.events]

    def lose(self, ticker, seconds):
        """Let a feed lack the last seconds."""
        self.holes[ticker].append(hole := Range(self.now_ns - seconds * SECOND, self.now_ns))
        return hole


def names(payloads):
    return [next(iter(one)).removesuffix("_recording") for one in payloads]


def test_books_that_wait_for_their_turn_raise_no_alarm():
    owner = Owner()
    owner.holes[BTC] = [Range(NOW, NOW + 100 * SECOND)]
    owner.holes[ETH] = [Range(NOW, NOW + 300 * SECOND)]
    told = owner.wait(10, "starting")
    for minutes in (4, 3, 2, 1):
        told += owner.wait(70, snapshot_wait_notice(60 * minutes))
    told += owner.wait(30, "no book: connecting")
    assert not owner.ask("LIST").states[0].is_stalled
    assert told + owner.wait(900) == []


def test_a_planned_wait_has_a_deadline_and_hides_no_other_fault():
    slow = Owner()
    assert slow.wait(470, snapshot_wait_notice(180)) == []
    assert names(slow.wait(30, snapshot_wait_notice(180))) == ["stalled"]
    cut = Owner()
    cut.wait(60, snapshot_wait_notice(1_800))
    assert [one["reason"] for one in cut.wait(130, "no connection")] == ["no connection"]


def test_a_problem_that_comes_and_goes_is_one_alarm_and_one_all_clear():
    owner = Owner()
    told = []
    for _ in range(3):
        told += owner.wait(150, "no connection")
        ended_ns = owner.now_ns + 10 * SECOND
        told += owner.wait(100)
    assert names(told) == ["stalled"]
    assert owner.wait(3_000) == [
        {"recovered_recording": "*/USDT.BINANCE", "since": told[0]["since"], "until": format_ns(ended_ns)}
    ]
    assert owner.events[0].event_type == CUSTOM


def test_after_each_relapse_the_all_clear_takes_longer():
    owner = Owner()
    told = []
    for _ in range(5):
        told += owner.wait(150, "no connection") + owner.wait(250)
    assert names(told) == ["stalled", "recovered", "stalled"]


@pytest.mark.parametrize(("notice", "expected"), [("", ["recovered"]), ("no connection", [])])
def test_a_new_manager_ends_the_alarm_of_the_old_one_and_does_not_repeat_it(notice, expected):
    owner = Owner()
    assert names(owner.wait(150, "no connection")) == ["stalled"]
    owner.ask("ADD", "*/USDT.BINANCE", kinds=["book"])
    owner.restart()
    assert names(owner.wait(600, notice)) == expected


def test_time_without_any_process_is_one_notice_that_no_restart_repeats():
    owner = Owner()
    owner.wait(300)
    owner.now_ns += 10 * DAY
    hole = owner.lose(BTC, 864_010)
    owner.lose(ETH, 864_000)
    owner.restart()
    assert owner.wait(300) == [
        {
            "incomplete_recording": "*/USDT.BINANCE",
            "start": format_ns(hole.start_ns),
            "end": format_ns(hole.end_ns),
            "feeds": 2,
            "kinds": ["book"],
            "total_seconds": 1_728_010,
            "ticker": BTC,
            "kind": "book",
            "seconds": 864_010,
        }
    ]
    assert owner.events[0].event_type == EVENT_ERROR
    assert owner.wait(900) == []
    owner.restart()
    assert owner.wait(900) == []
    owner.lose(ETH, 12)
    assert [one["total_seconds"] for one in owner.wait(300)] == [12]


def test_a_loss_that_was_not_told_before_a_crash_is_told_after_it():
    owner = Owner()
    owner.wait(300)
    owner.lose(BTC, 20)
    assert owner.wait(70) == []
    owner.restart()
    assert [one["seconds"] for one in owner.wait(300)] == [20]


@pytest.mark.parametrize("has_restart", [False, True])
def test_an_outage_of_series_that_take_turns_is_one_notice(monkeypatch, has_restart):
    monkeypatch.setattr("relay.manager.engine.reconciler._TAILS_MIN", 1)
    owner = Owner()
    owner.wait(300)
    owner.lose(BTC, 20)
    owner.lose(ETH, 20)
    told = owner.wait(130)
    if has_restart:
        owner.restart()
    told += owner.wait(600)
    assert [(one["feeds"], one["total_seconds"]) for one in told] == [(2, 40)]


def test_a_hole_is_told_only_when_no_source_is_left():
    owner = Owner()
    owner.wait(300)
    owner.answer = {"code": "NO_DATA"}
    owner.lose(BTC, 20)
    assert owner.wait(300) == []
    assert [one["seconds"] for one in owner.wait(1_500)] == [20]


def test_frequent_losses_are_joined_and_none_is_left_out():
    owner = Owner()
    told = owner.wait(300)
    for _ in range(30):
        owner.lose(BTC, 2)
        told += owner.wait(120)
    told += owner.wait(3_600)
    assert len(told) <= 5
    assert sum(one["seconds"] for one in told) == 60
