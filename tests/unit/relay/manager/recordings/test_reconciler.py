"""A recording comes back to its holes: what is asked for, when, and what users are told."""

from collections import defaultdict

import pytest

from relay.errors import AccessError
from relay.model.ranges import Range, intersect, subtract, union
from relay.protocol.recordings import no_history_error_prefix
from relay.protocol.v1.recording_pb2 import RecordingHole
from relay.protocol.v1.work_pb2 import WorkComplete, WorkHeartbeat
from tests.support.stored.tables import MemoryTables
from tests.unit.relay.manager.feeds.test_realtime import BTC, ETH
from tests.unit.relay.manager.recordings.test_recordings import DAY, Desk, user
from tests.unit.relay.manager.world import MINUTE, NOW, SECOND

HOUR = 60 * MINUTE
MIDNIGHT = (NOW // DAY + 1) * DAY
PERPETUAL = "BTC/USDT:USDT.BINANCE"
ALL_TIME = Range(0, 2**62)


class Lake(MemoryTables):
    """All time is proved, except the holes of each ticker and kind."""

    def __init__(self):
        super().__init__()
        self.holes = defaultdict(list)
        self.deleted = defaultdict(list)
        self.reads = []

    def proved_of(self, wanted):
        self.reads += wanted
        return [subtract(one.within, self.holes[one.ticker, one.kind]) for one in wanted]

    def deleted_of(self, wanted):
        return [intersect(one.within, self.deleted[one.ticker, getattr(one, "kind", "ohlc")]) for one in wanted]

    def fill(self, ticker, kind, span):
        self.holes[ticker, kind] = [rest for hole in self.holes[ticker, kind] for rest in subtract(hole, [span])]


class Recording(Desk):
    """Attributes:
    source: is given a job, and returns the error code (empty if it has the rows) and the expected time.
    """

    def __init__(self, name=BTC, *, users=None, owner=None, **fields):
        super().__init__(users=users)
        self.tables = Lake()
        self.source = lambda _job: ("", 0)
        self.text = ""
        self.asked = []
        self.ask("ADD", name, owner, **fields)

    def run_for(self, duration_ns, step_s=60):
        """Return the ranges that the sources were asked for."""
        before = len(self.asked)
        for _ in range(max(1, duration_ns // (step_s * SECOND))):
            self.turn(step_s)
            self.reconcile()
            while any(job.state == "queued" and job.not_before_ns <= self.now_ns for job in self.table.jobs.values()):
                self._answer(self.dispatch())
                self.turn()
                self.reconcile()
        return [job.fetch for job in self.asked[before:]]

    def holes(self):
        found = self.ask("LIST").states[0].holes.newest
        return [(Range(one.start, one.end), RecordingHole.State.Name(one.state), one.expected_at) for one in found]

    def fetch_problems(self):
        problems = self.ask("LIST").states[0].problems
        return [one.reason for one in problems if not one.reason.startswith("waiting for a slot")]

    def _answer(self, data):
        job = self.table.jobs[data.job_id]
        self.asked.append(job)
        code, expected_ns = self.source(job)
        is_success = code in ("", "NO_DATA", "BEFORE_LISTING")
        result = {"success": is_success, "error_code": code, "error_message": self.text, "expected_at": expected_ns}
        self.tell(WorkComplete(job_id=data.job_id, attempt=data.attempt, **result))
        if not code:
            self.tables.fill(job.ticker, job.data_kind, job.fetch)
        rows = 0 if code else 1
        self.show(data, ticker=job.ticker, period_seconds=0, rows=rows, total_rows=rows, error_code=code)


def hole(start_ns, length_ns=MINUTE):
    return Range(start_ns, start_ns + length_ns)


def test_a_whole_recording_starts_no_job_and_reads_little():
    desk = Recording(kinds=["tick", "book"], since=NOW - 400 * DAY)
    assert not desk.ask("LIST").states[0].holes.compared_at, "its holes are unknown"
    assert desk.run_for(3 * HOUR) == []
    lengths = [one.within.end_ns - one.within.start_ns for one in desk.tables.reads if one.kind == "book"]
    assert sum(length > 2 * HOUR for length in lengths) == 3
    assert desk.ask("LIST").states[0].holes.compared_at
    assert desk.holes() == []


@pytest.mark.parametrize("kind", ["tick", "book"])
def test_holes_are_fetched_newest_first_with_one_job_for_a_day(kind):
    desk = Recording(kinds=[kind])
    desk.now_ns = MIDNIGHT + 3 * DAY
    desk.tables.holes[BTC, kind] = [hole(MIDNIGHT + DAY - MINUTE, 2 * MINUTE), hole(MIDNIGHT + DAY + HOUR)]
    desk.turn()
    assert {state for _, state, _ in desk.holes()} == {"FETCHING"}
    assert desk.run_for(HOUR) == [hole(MIDNIGHT + DAY, HOUR + MINUTE), hole(MIDNIGHT + DAY - MINUTE)]
    assert {(job.data_kind, job.is_refetch) for job in desk.asked} == {(kind, True)}
    assert desk.holes() == []


def test_a_hole_that_appears_in_old_time_is_found_within_an_hour():
    desk = Recording(since=NOW - 30 * DAY)
    desk.run_for(MINUTE)
    desk.tables.holes[BTC, "tick"] = [hole(NOW - 20 * DAY)]
    assert desk.run_for(HOUR) == [hole(NOW - 20 * DAY)]


def test_a_hole_waits_until_its_source_is_expected_and_backs_off_while_that_is_late():
    desk = Recording(kinds=["book"])
    gap = hole(NOW + 2 * MINUTE)
    expected_ns = MIDNIGHT + HOUR
    desk.tables.holes[BTC, "book"] = [gap]
    desk.source = lambda _: ("NO_DATA" if desk.now_ns < expected_ns + HOUR else "", expected_ns)
    assert desk.run_for(expected_ns - NOW - MINUTE) == [gap]
    assert desk.holes() == [(gap, "WAITING", expected_ns)]
    assert 4 <= len(desk.run_for(HOUR)) <= 7
    assert desk.run_for(HOUR) == [gap]
    assert desk.holes() == []


def test_what_no_source_has_is_lost_and_hardly_asked_for_again_unless_the_recording_is_added_again():
    desk = Recording(since=NOW - 30 * DAY)
    gap = hole(NOW - 20 * DAY)
    desk.tables.holes[BTC, "tick"] = [gap]
    desk.source = lambda _: ("NO_DATA", 0)
    assert desk.run_for(10 * DAY, step_s=3_600) == [gap]
    assert desk.holes() == [(gap, "LOST", 0)]
    [total] = desk.ask("LIST").states[0].holes.totals
    assert (total.count, total.seconds, desk.fetch_problems()) == (1, 60, [])
    desk.ask("ADD", BTC)
    assert desk.run_for(MINUTE) == [gap]


def test_a_hole_that_has_not_settled_is_not_given_up():
    desk = Recording()
    gap = hole(NOW + MINUTE, 10 * SECOND)
    desk.tables.holes[BTC, "tick"] = [gap]
    desk.source = lambda _: ("NO_DATA", 0)
    desk.run_for(3 * MINUTE)
    assert desk.holes()[0][:2] == (gap, "WAITING")
    desk.run_for(30 * MINUTE)
    assert desk.holes() == [(gap, "LOST", 0)]


def test_a_kind_without_a_source_costs_one_request_a_day_and_is_no_problem():
    desk = Recording(kinds=["quote"], since=NOW - 30 * DAY)
    desk.tables.holes[BTC, "quote"] = [hole(NOW + day * DAY + HOUR) for day in range(-9, 2)]
    desk.source = lambda _: ("NOT_IMPLEMENTED", 0)
    assert len(desk.run_for(36 * HOUR, step_s=600)) == 2
    assert [state for _, state, _ in desk.holes()] == ["LOST"] * 11
    assert desk.fetch_problems() == []


@pytest.mark.parametrize(
    ("text", "is_shared"), [(no_history_error_prefix("BINANCE", "quotes"), True), ("not this one", False)]
)
def test_that_an_exchange_has_no_source_is_not_asked_for_each_market(text, is_shared):
    other = "Z/EUR.BINANCE"
    desk = Recording("*.BINANCE", kinds=["quote"], since=NOW - DAY)
    desk.listed = [*(f"A{number}/USDT.BINANCE" for number in range(40)), other]
    for ticker in desk.listed:
        desk.tables.holes[ticker, "quote"] = [hole(NOW - HOUR)]
    desk.source = lambda job: ("" if job.ticker == other else "NOT_IMPLEMENTED", 0)
    desk.text = text
    asked = desk.run_for(5 * MINUTE)
    assert len(asked) <= 9 if is_shared else len(asked) == 41
    assert [(one.state, one.count) for one in desk.ask("LIST").states[0].holes.totals] == [(RecordingHole.LOST, 40)]
    assert desk.tables.holes[other, "quote"] == []


def test_an_outage_costs_few_requests_however_much_is_missing_and_all_is_fetched_afterwards():
    desk = Recording(since=NOW - 300 * DAY)
    desk.tables.holes[BTC, "tick"] = [Range(0, NOW)]
    desk.source = lambda _: ("EXCHANGE_ERROR", 0)
    desk.run_for(2 * HOUR)
    assert len({job.job_id for job in desk.asked}) < 15
    assert {state for _, state, _ in desk.holes()} <= {"WAITING", "FETCHING"}
    assert "EXCHANGE_ERROR" in desk.ask("LIST").states[0].holes.newest[-1].reason
    desk.source = lambda _: ("", 0)
    desk.run_for(2 * HOUR)
    assert desk.tables.holes[BTC, "tick"] == [Range(0, NOW - 300 * DAY)]
    assert desk.holes() == []


def test_a_day_that_is_always_refused_holds_no_other_up_and_is_lost_in_the_end():
    desk = Recording(since=MIDNIGHT - 4 * DAY)
    refused = Range(MIDNIGHT - 2 * DAY, MIDNIGHT - DAY)
    desk.tables.holes[BTC, "tick"] = [Range(0, refused.end_ns)]
    desk.source = lambda job: ("REQUEST_CONFLICT" if job.fetch == refused else "", 0)
    assert desk.run_for(3 * HOUR).count(refused) == 6
    assert desk.holes() == [(refused, "LOST", 0)]


def test_deleted_time_of_that_kind_is_no_hole():
    desk = Recording(kinds=["tick", "book"], since=NOW - DAY)
    gap = hole(NOW - HOUR)
    desk.tables.holes[BTC, "tick"] = [gap]
    desk.tables.holes[BTC, "book"] = [gap]
    desk.tables.deleted[BTC, "tick"] = [gap]
    assert desk.run_for(HOUR) == [gap]
    assert (desk.asked[0].data_kind, desk.holes()) == ("book", [])


def test_a_delisted_market_is_fetched_to_its_end_and_then_left_alone():
    desk = Recording("*/USDT.BINANCE", since=NOW - 10 * DAY)
    desk.listed = [BTC]
    desk.delisted = {ETH: NOW - 8 * DAY, "OLD/USDT.BINANCE": NOW - 11 * DAY}
    for ticker in desk.delisted:
        desk.tables.holes[ticker, "tick"] = [ALL_TIME]
    assert union(desk.run_for(DAY, step_s=600)) == [Range(NOW - 10 * DAY, NOW - 8 * DAY)]
    assert {job.ticker for job in desk.asked} == {ETH}
    assert desk.list.feeds == {BTC}


def test_years_before_a_listing_take_few_jobs():
    desk = Recording(since=NOW - 1_000 * DAY)
    desk.tables.holes[BTC, "tick"] = [Range(0, NOW - DAY)]
    desk.source = lambda _: ("BEFORE_LISTING", 0)
    assert len(desk.run_for(HOUR)) < 60
    assert desk.holes() == [(Range(NOW - 1_000 * DAY, NOW - DAY), "LOST", 0)]


def test_the_newest_time_is_fetched_only_while_the_feed_receives_nothing():
    desk = Recording(kinds=["book"])
    desk.turn()
    desk.slot()
    [feed] = desk.started()
    desk.tables.holes[BTC, "book"] = [Range(NOW + MINUTE, ALL_TIME.end_ns)]
    desk.tell(WorkHeartbeat(job_id=feed.job_id, attempt=feed.attempt, last_event_at=NOW + 2 * MINUTE))
    assert desk.run_for(HOUR) == [], "its rows are on their way"
    desk.restart()
    assert desk.run_for(MINUTE) == [Range(NOW + MINUTE, desk.now_ns - MINUTE)]
    assert len(desk.run_for(HOUR)) == 4


@pytest.mark.parametrize(("kind", "requests"), [("funding", 6), ("openinterest", 24), ("mark", 24)])
def test_a_kind_without_a_feed_is_kept_fetched(kind, requests):
    desk = Recording(PERPETUAL, kinds=[kind], since=NOW - 2 * DAY)
    desk.tables.holes[PERPETUAL, kind] = [ALL_TIME]
    assert desk.run_for(MINUTE) == [Range(NOW - 2 * DAY, desk.now_ns)]
    assert len(desk.run_for(6 * HOUR)) == requests
    assert (desk.list.feeds, desk.holes(), desk.fetch_problems()) == (set(), [], [])


def test_a_month_of_funding_and_bars_does_not_wait_for_one_of_open_interest():
    desk = Recording(PERPETUAL, kinds=["funding", "openinterest"], since=NOW - 30 * DAY)
    for kind in ("funding", "openinterest"):
        desk.tables.holes[PERPETUAL, kind] = [ALL_TIME]
    desk.run_for(MINUTE)
    assert [(job.data_kind, job.priority.name) for job in desk.asked[:2]] == [
        ("funding", "UPDATE"),
        ("openinterest", "BACKFILL"),
    ]


def test_such_a_kind_without_a_source_is_a_problem():
    desk = Recording(PERPETUAL, kinds=["mark"])
    desk.tables.holes[PERPETUAL, "mark"] = [ALL_TIME]
    desk.source = lambda _: ("NOT_IMPLEMENTED", 0)
    assert len(desk.run_for(HOUR)) == 1
    assert desk.fetch_problems() == ["NOT_IMPLEMENTED: "]


def test_such_a_kind_needs_the_role_submit_and_follows_its_owner_s_limit():
    users = {"ann": user("a", roles=["submit"], rows_per_day=1_000), "bob": user("b", roles=["subscribe"])}
    desk = Recording(PERPETUAL, users=users, owner="ann", kinds=["mark"], since=NOW - 30 * DAY)
    with pytest.raises(AccessError):
        desk.ask("ADD", PERPETUAL, "bob", kinds=["mark"])
    desk.tables.holes[PERPETUAL, "mark"] = [ALL_TIME]
    [fetched] = desk.run_for(HOUR)
    assert fetched.end_ns - fetched.start_ns == 1_000 * MINUTE
    assert "rows_per_day" in desk.fetch_problems()[0]
    assert {state for _, state, _ in desk.holes()} == {"WAITING"}


def test_a_hole_without_a_source_is_lost_although_the_jobs_lag():
    desk = Recording(kinds=["quote"], since=NOW - DAY)
    desk.tables.holes[BTC, "quote"] = [hole(NOW - HOUR)]
    desk.source = lambda _: ("NOT_IMPLEMENTED", 0)
    desk.show = lambda *_, **__: None
    assert len(desk.run_for(10 * SECOND, step_s=1)) == 1
    assert [state for _, state, _ in desk.holes()] == ["LOST"]


def test_many_series_take_turns_and_each_hole_is_found(monkeypatch):
    monkeypatch.setattr("relay.manager.recordings.engine.reconciler._TAILS_MIN", 4)
    desk = Desk()
    desk.tables = Lake()
    desk.listed = [f"A{number}/USDT.BINANCE" for number in range(30)]
    desk.ask("ADD", "*/USDT.BINANCE")
    desk.turn(60)
    assert len(desk.tables.reads) == 30
    desk.tables.reads.clear()
    for ticker in desk.listed:
        desk.tables.holes[ticker, "tick"] = [Range(desk.now_ns + SECOND, desk.now_ns + 2 * SECOND)]
    began_ns = desk.now_ns
    for minute in range(1, 6):
        assert desk.ask("LIST").states[0].holes.compared_at == began_ns
        desk.turn(60)
        assert len({one.ticker for one in desk.tables.reads}) == len(desk.tables.reads) == 6 * minute
    assert sum(one.count for one in desk.ask("LIST").states[0].holes.totals) == 30
