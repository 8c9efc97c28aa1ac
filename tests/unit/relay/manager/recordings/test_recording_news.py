"""What a recording's owner is told: real stalls, their end, and time that is lost for good."""

import json
from collections import defaultdict

import pytest

from relay.manager.reports import recording_failures
from relay.model.books.validity import DELISTED
from relay.model.ranges import Range, subtract
from relay.model.times import format_ns
from relay.protocol.recordings import snapshot_wait_notice
from relay.protocol.topics import split_feed
from relay.protocol.v1.user_event_pb2 import CUSTOM, EVENT_ERROR
from tests.unit.relay.manager.feeds.test_realtime import BTC, ETH
from tests.unit.relay.manager.recordings.test_recordings import DAY, Desk
from tests.unit.relay.manager.world import NOW, SECOND


class Feeds:
    """What the ingestors report."""

    def __init__(self):
        self.notice = ""
        self.log_error = ""
        self.own = {}

    def troubled(self, feeds):
        return feeds

    def problem_of(self, feed):
        return self.own.get(split_feed(feed)[0], self.notice)

    def log_error_of(self, _):
        return self.log_error

    def newest_of(self, _):
        return 0


class Owner(Desk):
    """Records books. The tables prove all time but ``holes``, and a fetch is answered with ``answer``."""

    def __init__(self):
        self.feeds = Feeds()
        self.holes = defaultdict(list)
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
            "cause": "the platform or its manager was stopped or paused",
            "not_fetched": "NOT_IMPLEMENTED: no",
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


@pytest.mark.parametrize("restarts", [1, 2])
def test_the_cause_of_a_loss_outlives_the_manager(restarts):
    owner = Owner()
    owner.wait(300)
    owner.wait(60, "no connection")
    owner.lose(BTC, 60)
    owner.lose(ETH, 60)
    for _ in range(restarts):
        assert owner.wait(30) == []
        owner.ask("ADD", "*/USDT.BINANCE", kinds=["book"])
        owner.restart()
    assert [one["cause"] for one in owner.wait(300)] == ["no connection"]
    assert not owner.ask("LIST").states[0].recording.faults


def test_a_restart_at_the_end_of_an_outage_is_not_its_cause():
    owner = Owner()
    owner.wait(300)
    owner.wait(1_800, "no connection")
    owner.restart()
    owner.wait(20, "no connection")
    owner.lose(BTC, 1_820)
    assert [one["cause"] for one in owner.wait(300) if "cause" in one] == ["no connection"]


def test_a_short_fault_before_a_long_stop_is_not_its_cause_even_after_another_restart():
    owner = Owner()
    owner.wait(300)
    owner.wait(60, "no connection")
    owner.now_ns += DAY
    owner.restart()
    owner.wait(10, "no connection")
    owner.lose(BTC, 86_470)
    owner.wait(50)
    owner.restart()
    assert [one["cause"] for one in owner.wait(300)] == ["the platform or its manager was stopped or paused"]


def test_a_long_outage_is_stored_ever_less_often():
    owner = Owner()
    owner.wait(3_600, "no connection")
    stored = set()
    for _ in range(60):
        owner.wait(60, "no connection")
        stored.add(owner.store.load().recordings[0].SerializeToString())
    assert 1 < len(stored) < 10


@pytest.mark.parametrize("has_restart", [False, True])
def test_an_outage_of_series_that_take_turns_is_one_notice(monkeypatch, has_restart):
    monkeypatch.setattr("relay.manager.recordings.engine.reconciler._TAILS_MIN", 1)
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


def notices(payloads):
    return [one for one in payloads if not one.get("is_repeat")]


def test_a_standing_alarm_hides_no_outage_of_other_feeds():
    owner = Owner()
    owner.feeds.own = {BTC: "the channel is mute"}
    assert names(owner.wait(600)) == ["stalled"]
    for _ in range(2):
        assert [(one["ticker"], one["reason"]) for one in owner.wait(300, "HTTP 503")] == [(ETH, "HTTP 503")]
        [failure] = recording_failures(owner.recorder, owner.now_ns)
        assert [one["reason"] for one in failure["reasons"]] == ["the channel is mute", "HTTP 503"]
        assert owner.wait(600) == []
    owner.feeds.own = {}
    assert names(owner.wait(300)) == ["recovered"]


def test_a_standing_alarm_hides_no_other_fault_of_the_same_feeds():
    owner = Owner()
    owner.feeds.log_error = "no right"
    assert names(owner.wait(300)) == ["stalled"]
    owner.feeds.log_error = ""
    assert owner.wait(60, "HTTP 503") == []
    assert [one["reason"] for one in owner.wait(300, "HTTP 503") + owner.wait(300, "starting")] == ["HTTP 503"]


def test_a_fault_that_reaches_quiet_feeds_one_by_one_is_told_again_only_after_an_hour():
    owner = Owner()
    owner.listed = [f"{letter}/USDT.BINANCE" for letter in "ABCDEFG"]
    owner.feeds.own = dict.fromkeys(owner.listed[:4], "no answer for 10 s")
    told = owner.wait(300)
    for ticker in owner.listed[4:]:
        owner.feeds.own[ticker] = "no answer for 20 s"
        told += owner.wait(300)
    assert [one["problems"] for one in told] == [4]
    assert [one["problems"] for one in owner.wait(3_600)] == [7]


def test_one_outage_is_told_once_to_each_user_however_many_recordings_it_hits():
    owner = Owner()
    owner.ask("ADD", BTC, kinds=["book"])
    owner.ask("ADD", "ETH/BTC.BINANCE", kinds=["book"])
    owner.ask("ADD", ETH, kinds=["book"], notify_user="ann")
    owner.wait(300)
    owner.feeds.own = {"ETH/BTC.BINANCE": ""}
    told = owner.wait(30, "HTTP 503")
    owner.feeds.own = {"ETH/BTC.BINANCE": "HTTP 503"}
    told += owner.wait(150, "HTTP 503") + owner.wait(30)
    owner.feeds.own = {}
    for ticker in owner.listed:
        owner.lose(ticker, 200)
    told += owner.wait(300)
    assert sorted(names(told)) == sorted(["stalled", "recovered", "incomplete"] * 4)
    assert sorted(names(notices(told))) == sorted(["stalled", "recovered", "incomplete"] * 2)
    [loss] = [one for one in notices(told) if "all_feeds" in one]
    assert (loss["all_feeds"], loss["all_seconds"], loss["other_recordings"]) == (3, 600, [BTC, "ETH/BTC.BINANCE"])


def test_each_of_a_row_of_faults_is_told_with_its_cause_within_five_minutes():
    owner = Owner()
    owner.wait(300)
    for reason in ("HTTP 503", "LEASE_LOST: silent", "the channel is mute", "HTTP 451", "closed"):
        told = owner.wait(20, reason) + owner.wait(40, snapshot_wait_notice(40))
        owner.lose(BTC, 60)
        owner.feeds.own = {ETH: snapshot_wait_notice(40)}
        told += owner.wait(50)
        owner.feeds.own = {}
        owner.lose(ETH, 110)
        told += owner.wait(240)
        assert [(one["cause"], one["total_seconds"]) for one in told] == [(reason, 170)]


def test_frequent_small_losses_do_not_delay_a_large_one():
    owner = Owner()
    for _ in range(25):
        owner.wait(120)
        owner.lose(BTC, 2)
    owner.lose(ETH, 90)
    assert [(one["ticker"], one["cause"]) for one in owner.wait(240)] == [(ETH, None)]


def test_a_delisting_is_listed_and_renews_the_markets_but_is_no_failure():
    owner = Owner()
    for notice in (DELISTED, "UNKNOWN_SYMBOL: it is not among the markets"):
        owner.feeds.own = {BTC: notice}
        assert owner.wait(300) == []
        assert recording_failures(owner.recorder, owner.now_ns) == []
        assert [one.reason for one in owner.ask("LIST").states[0].problems] == [DELISTED]
    assert owner.refreshed == ["BINANCE"]
