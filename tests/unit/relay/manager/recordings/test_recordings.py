"""Standing recordings: the list, the feeds and jobs that follow from it, and stalls."""

import json
import uuid
from collections import deque

import pytest
from pydantic import ValidationError

from relay.access.policy import authorize_request
from relay.access.table import AccessTable, Caller, User, UserLimits
from relay.config.recordings import RecordingSetting
from relay.errors import AccessError, RetryableError
from relay.manager.engine.commands import SaveRecording, SendReply
from relay.manager.engine.quotas import Quotas
from relay.manager.recordings.engine.listings import first_listings
from relay.manager.recordings.engine.reconciler import Reconciler
from relay.manager.recordings.engine.recordings import RecordingList
from relay.manager.recordings.engine.required_ranges import RecordedSeries, required_ranges_of
from relay.manager.recordings.recorder import Recorder, RecorderReads
from relay.manager.reports import engine_gauges, recording_failures
from relay.model.id_series import SERIES_STEP
from relay.model.ranges import Range, union
from relay.protocol.recordings import STARTING_NS
from relay.protocol.topics import feed_name
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.recording_pb2 import Recording, RecordingRequest
from relay.protocol.v1.work_pb2 import WorkHeartbeat
from relay_client import Recording as ListedRecording
from relay_client.common.times import from_ns
from tests.unit.relay.manager.feeds.test_realtime import BTC, ETH, LiveWorld
from tests.unit.relay.manager.world import MINUTE, NOW, SECOND

DAY = 1_440 * MINUTE


class Desk(LiveWorld):
    """The recorder as the service drives it. It stands for its own queue, whose tasks run when the test says so."""

    def __init__(self, *, users=None, configured=()):
        self.listed, self.tasks, self.task_queue, self.configured = (
            [BTC, "ETH/BTC.BINANCE", ETH],
            deque(),
            self,
            configured,
        )
        self.access, self.refreshed, self.events = AccessTable(users=users or {}), [], []
        self.polled = []
        self.stored_ns = 0
        self.unserved = {}
        self.delisted = {}
        self.listed_ns = {}
        super().__init__()

    def restart(self):
        super().restart()
        quotas = Quotas(lambda: self.access)
        stored, running = self.store.load().recordings, self.realtime.active_feeds
        self.list = RecordingList(stored, exchanges=self.exchanges, quotas=quotas, running=running)
        self.run(self.list.configure([one.message() for one in self.configured], now_ns=self.now_ns))
        self.reconciler = Reconciler(self.table, quotas, lambda: str(uuid.uuid4()), self.realtime.newest_of)
        self.recorder = Recorder(
            self.list,
            self.reconciler,
            self,
            sample_reads=self,
            feeds=self.realtime,
            lag_max_ns=60 * SECOND,
            fetch_symbols=lambda exchange, _: self.refreshed.append(exchange) or [],
            poll_symbols=lambda exchange, _: self.polled.append(exchange) or [],
            now_ns=self.now_ns,
        )

    def submit(self, work, done):
        self.tasks.append((work, done))

    def markets(self):
        if isinstance(self.listed, Exception):
            return self.listed
        return {ticker: self.unserved.get(ticker, {}) for ticker in self.listed}, self.delisted

    def stored(self, questions):
        return RecorderReads(self, lambda: self.tables).stored(questions)

    def versions(self, kinds, since_ns):
        return RecorderReads(self, lambda: self.tables).versions(kinds, since_ns)

    def having_rows(self, wanted):
        if isinstance(self.stored_ns, Exception):
            return self.stored_ns
        return [one for one in wanted if one.within.start_ns <= self.stored_ns]

    def ask(self, action, name="", user=None, offset=0, **fields):
        request = RecordingRequest(action=action, recording=Recording(name=name, **fields), offset=offset)
        if user:
            authorize_request(Caller(user, self.access.users[user]), request)
        self.run(commands := self.recorder.handle(request, (b"client",), now_ns=self.now_ns))
        return next(one.message for one in commands if isinstance(one, SendReply))

    def turn(self, seconds=0):
        self.now_ns += seconds * SECOND
        for end in self.ends:
            self.recorder.ended(end, now_ns=self.now_ns)
        self.ends.clear()
        self.run(self.recorder.tick(self.now_ns))
        while self.tasks:
            work, done = self.tasks.popleft()
            done(work(), self.now_ns)
        self.run(self.recorder.tick(self.now_ns))
        while self.reconciler.is_busy:
            self.run(self.recorder.tick(self.now_ns))
        if self.recorder.take_demand_change():
            self.want(*self.list.feeds)
        self.events += self.recorder.news(self.now_ns)
        self.run(self.recorder.take_unsaved())

    def fetch_all(self, code=""):
        """Let an ingestor answer every job that is due; return their ranges in the order in which they ran."""
        fetched = []
        self.turn()
        self.reconcile()
        while self.broker.queued_count:
            data = self.dispatch()
            job = self.table.jobs[data.job_id]
            fetched.append((job.ticker, job.fetch))
            self.complete(data, code, "no")
            failure = {"status": "ERROR", "error_code": code} if code else {}
            self.show(data, *([] if code else [job.fetch]), ticker=job.ticker, **failure)
            self.turn()
            self.reconcile()
        return fetched


def user(mark, roles=("subscribe", "submit"), tickers=("*",), **limits):
    return User(mark=mark * 15, roles=roles, tickers=tickers, limits=UserLimits(**limits))


def test_a_pattern_follows_listings_and_survives_a_restart():
    desk = Desk()
    assert list(desk.ask("ADD", "*/USDT.BINANCE").states[0].recording.kinds) == ["tick"]
    desk.turn()
    assert set(desk.states()) == {BTC, ETH}
    desk.listed = [BTC, "NEW/USDT.BINANCE"]
    desk.turn(3_600)
    assert (desk.list.feeds, desk.refreshed) == ({BTC, "NEW/USDT.BINANCE"}, ["BINANCE"])
    desk.restart()
    desk.turn()
    assert desk.list.feeds == {BTC, "NEW/USDT.BINANCE"}
    assert len(desk.ask("REMOVE", "*/USDT.BINANCE").states) == 1
    assert (desk.list.feeds, desk.store.load().recordings) == (set(), ())


@pytest.mark.parametrize(("name", "polls"), [("*/USDT.BINANCE", 3), (BTC, 0)])
def test_the_exchange_of_a_pattern_is_asked_for_new_markets_each_minute(name, polls):
    desk = Desk()
    desk.ask("ADD", name)
    for _ in range(18):
        desk.turn(10)
    assert (desk.polled, desk.refreshed) == (["BINANCE"] * polls, [])


def test_a_pattern_keeps_its_feeds_after_a_restart_while_the_markets_cannot_be_read():
    desk = Desk()
    desk.unserved = {ETH: {"book": "routed"}}
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["tick", "book"])
    desk.turn()
    feeds = {BTC, ETH, feed_name(BTC, "book")}
    assert desk.list.feeds == feeds
    desk.listed = RetryableError("the catalog is away")
    desk.restart()
    [state] = desk.ask("LIST").states
    assert list(state.tickers) == [BTC, ETH]
    assert state.problems[0].reason == "waiting for the list of markets"
    for _ in range(10):
        desk.turn()
        desk.pass_seconds(30)
    assert set(desk.realtime.active_feeds) == feeds
    desk.listed = [BTC]
    desk.turn(60)
    assert desk.list.feeds == {BTC, feed_name(BTC, "book")}


def test_a_market_leaves_and_another_joins_while_the_others_keep_their_jobs():
    desk = Desk()
    for ticker in (BTC, ETH):
        desk.ask("ADD", ticker)
    desk.turn()
    [kept] = [job.job_id for job in desk.realtime.jobs.values() if job.ticker == BTC]
    desk.ask("REMOVE", ETH)
    desk.ask("ADD", "ETH/BTC.BINANCE")
    desk.turn(60)
    assert desk.list.feeds == {BTC, "ETH/BTC.BINANCE"}
    assert [job.job_id for job in desk.realtime.jobs.values() if job.ticker == BTC] == [kept]


def test_a_pattern_skips_what_a_market_does_not_serve_and_records_the_rest():
    desk = Desk()
    desk.unserved = {ETH: {"tick": "routed", "ohlc": "routed"}}
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["tick"], periods=[3_600], since=NOW - DAY)
    desk.turn()
    assert list(desk.ask("LIST").states[0].tickers) == [BTC]
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["book"], since=NOW - DAY)
    desk.turn()
    assert desk.list.feeds == {BTC, feed_name(BTC, "book"), feed_name(ETH, "book")}
    assert {job.data_kind for job in desk.table.jobs.values() if job.ticker == ETH} == {"book"}
    assert [one.kind for one in desk.ask("LIST").states[0].problems if one.ticker == ETH] == ["book"]
    desk.unserved = {}
    desk.turn(60)
    assert ETH in desk.list.feeds


def test_a_pattern_of_which_nothing_is_served_says_why_and_a_named_ticker_is_not_skipped():
    desk = Desk()
    desk.unserved = {ETH: {"tick": "routed"}}
    desk.ask("ADD", "ETH/USD*.BINANCE")
    desk.turn()
    [problem] = desk.ask("LIST").states[0].problems
    assert problem.reason.startswith("no matching market is served")
    assert problem.reason.endswith("routed")
    desk.ask("ADD", ETH)
    assert desk.list.feeds == {ETH}, "the ingestor refuses it, and the reason becomes the recording's problem"


def test_adding_again_extends_and_keeps_the_start():
    desk = Desk()
    desk.ask("ADD", BTC)
    desk.turn(60)
    desk.ask("ADD", BTC, periods=[60], since=NOW - DAY)
    [state] = desk.ask("ADD", "BINANCE:BTC/USDT", periods=[3_600]).states
    state.recording.ClearField("additions")
    state.recording.ClearField("starts")
    assert state.recording == Recording(name=BTC, kinds=["tick"], periods=[60, 3_600], since=NOW - DAY, added_at=NOW)


@pytest.mark.parametrize(("name", "refreshed"), [(BTC, []), ("BTC/USDT:USDT.BINANCE", ["BINANCE"])])
def test_the_market_list_is_fetched_hourly_for_a_contract_whose_size_may_change(name, refreshed):
    desk = Desk()
    desk.listed = [name]
    desk.ask("ADD", name)
    desk.turn()
    desk.turn(3_600)
    assert desk.refreshed == refreshed


@pytest.mark.parametrize(("since", "start"), [(0, NOW + DAY), (NOW - DAY, NOW - DAY)], ids=["live", "back-fill"])
def test_a_pattern_requires_a_new_market_from_its_stated_listing_on(since, start):
    desk = Desk()
    desk.listed = [ETH]
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["tick", "quote"], periods=[60], since=since)
    desk.turn()
    desk.listed = [ETH, BTC]
    desk.listed_ns = first_listings([Market(market_id=BTC, listed_at=NOW + days * DAY) for days in (1, 2)])
    desk.turn(3 * 86_400)
    for series in (RecordedSeries(BTC, "tick"), RecordedSeries(BTC, "ohlc", 60)):
        assert desk.reconciler.series_holes(series).required.within.start_ns == start


def required_starts(desk):
    required = required_ranges_of(desk.list.entries.values(), now_ns=desk.now_ns)
    return {series[1:]: one.within.start_ns for series, one in required.items() if series.ticker == BTC}


def test_a_series_that_is_added_later_is_required_from_then_on_also_after_a_restart():
    desk = Desk()
    desk.ask("ADD", BTC)
    desk.now_ns = NOW + DAY
    desk.ask("ADD", BTC, kinds=["book"])
    desk.now_ns = NOW + 2 * DAY
    desk.ask("ADD", BTC, kinds=["book", "tick"], periods=[1])
    desk.now_ns += MINUTE
    desk.restart()
    expected = {("tick", 0): NOW + STARTING_NS, ("book", 0): NOW + DAY + STARTING_NS, ("ohlc", 1): NOW + 2 * DAY}
    assert required_starts(desk) == expected
    desk.ask("ADD", BTC, since=NOW - DAY)
    assert required_starts(desk) == expected | {("tick", 0): NOW - DAY}


def test_since_belongs_to_the_series_that_are_named_with_it():
    desk = Desk()
    desk.ask("ADD", BTC, kinds=["tick"])
    desk.ask("ADD", BTC, periods=[60], since=NOW - 3_000 * DAY)
    desk.ask("ADD", BTC, kinds=["book"], periods=[60], since=NOW - DAY)
    # So many bars of a second would be refused.
    desk.ask("ADD", BTC, periods=[1])
    desk.now_ns += MINUTE
    desk.restart()
    expected = {
        ("tick", 0): NOW + STARTING_NS,
        ("book", 0): NOW - DAY,
        ("ohlc", 60): NOW - 3_000 * DAY,
        ("ohlc", 1): NOW,
    }
    assert required_starts(desk) == expected
    seen = ListedRecording.of(desk.ask("LIST").states[0])
    assert (seen.since_of("tick"), seen.since_of("book")) == (None, from_ns(NOW - DAY))
    assert seen.since == seen.since_of("ohlc", 60) == from_ns(NOW - 3_000 * DAY)


def test_the_since_of_a_recording_of_0_6_0_holds_for_all_that_it_had():
    desk = Desk()
    old = Recording(name=BTC, kinds=["book", "tick"], since=NOW - 9 * DAY, added_at=NOW - 2 * DAY)
    old.additions.add(kind="book", added_at=NOW - DAY)
    desk.run([SaveRecording(f"{BTC} ", old.SerializeToString())])
    desk.restart()
    desk.ask("ADD", BTC, kinds=["quote", "tick"])
    desk.now_ns += MINUTE
    expected = {("tick", 0): NOW - 9 * DAY, ("book", 0): NOW - 9 * DAY, ("quote", 0): NOW + STARTING_NS}
    assert required_starts(desk) == expected


def test_a_kind_that_is_added_to_the_settings_is_required_from_that_start_on():
    desk = Desk(configured=[RecordingSetting(ticker=BTC)])
    desk.configured = [RecordingSetting(ticker=BTC, kinds=["trades", "books"])]
    for desk.now_ns in (NOW + DAY, NOW + 2 * DAY):
        desk.restart()
    assert required_starts(desk) == {("tick", 0): NOW + STARTING_NS, ("book", 0): NOW + DAY + STARTING_NS}


def test_a_series_of_two_recordings_is_required_from_its_own_first_addition():
    desk = Desk()
    desk.ask("ADD", BTC)
    desk.now_ns = NOW + DAY
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["book"])
    desk.now_ns = NOW + 2 * DAY
    desk.ask("ADD", BTC, kinds=["book"])
    desk.turn(60)
    assert required_starts(desk)["book", 0] == NOW + DAY + STARTING_NS


@pytest.mark.parametrize(
    ("name", "fields", "code"),
    [
        ("BTC", {}, "INVALID_TICKER"),
        ("[A-Z]*", {}, "INVALID_TICKER"),
        ("*A*A*A*A*B", {}, "INVALID_TICKER"),
        ("*/USDT.BINANC", {}, "UNKNOWN_EXCHANGE"),
        (BTC, {"kinds": ["trades"]}, "INVALID_TOPIC"),
        (BTC, {"periods": [0]}, "INVALID_PERIOD"),
        (BTC, {"since": NOW + DAY}, "INVALID_RANGE"),
        (BTC, {"periods": [60], "since": NOW + DAY}, "INVALID_RANGE"),
        (BTC, {"periods": [1], "since": NOW - 3_000 * DAY}, "TOO_MANY_ROWS"),
        (BTC, {"owner_mark": "settings"}, "INVALID_REQUEST"),
    ],
)
def test_a_wrong_entry_is_refused_and_not_stored(name, fields, code):
    desk = Desk()
    assert desk.ask("ADD", name, **fields).error_code == code
    assert not desk.store.load().recordings


def test_bars_given_as_a_kind_are_refused_with_the_option_for_them():
    assert "--bars" in str(Desk().ask("ADD", BTC, kinds=["ohlc"]))
    assert "--bars" not in str(Desk().ask("ADD", BTC, kinds=["trades"]))


def test_bars_are_fetched_newest_first_once_and_after_a_downtime():
    desk = Desk()
    desk.ask("ADD", "*/USDT.BINANCE", periods=[60], since=NOW - 30 * DAY)
    fetched = desk.fetch_all()
    assert not desk.list.feeds
    for ticker in (BTC, ETH):
        ranges = [span for name, span in fetched if name == ticker]
        assert union(ranges) == [Range(NOW - 30 * DAY, NOW)]
        assert sum(span.end_ns - span.start_ns for span in ranges) == 30 * DAY
        assert ranges == sorted(ranges, key=lambda span: -span.end_ns)
    desk.turn(600)
    assert desk.fetch_all() == []
    desk.now_ns = NOW + 2 * DAY
    desk.restart()
    assert sorted(desk.fetch_all()) == [(ticker, Range(NOW, NOW + 2 * DAY)) for ticker in (BTC, ETH)]


def test_a_refused_period_is_reported_and_not_asked_for_again_that_day():
    desk = Desk()
    desk.ask("ADD", BTC, periods=[60], since=NOW - 1_000 * DAY)
    assert len(desk.fetch_all("UNSUPPORTED_PERIOD")) <= 8
    desk.turn(600)
    assert desk.fetch_all() == []
    [problem] = desk.ask("LIST").states[0].problems
    assert (problem.kind, problem.period_seconds, problem.reason) == ("ohlc", 60, "UNSUPPORTED_PERIOD: no")


def test_the_years_after_a_delisting_take_few_jobs_and_leave_none_behind():
    desk = Desk()
    desk.listed = [BTC]
    desk.delisted = {ETH: NOW - 3 * DAY}
    desk.ask("ADD", ETH, periods=[60], since=NOW - 1_000 * DAY)
    assert len(desk.fetch_all("NO_DATA")) < 30
    assert not desk.table.jobs
    [hole] = desk.ask("LIST").states[0].holes.newest
    assert (hole.start, hole.end, hole.state) == (NOW - 1_000 * DAY, NOW - 3 * DAY, hole.LOST)


def test_what_waits_is_named_and_each_stall_is_reported_once():
    desk = Desk()
    desk.ask("ADD", "*/USDT.BINANCE", notify_user="ann")
    desk.turn()
    desk.slot()
    [running] = desk.started()
    assert desk.ask("LIST").states[0].problems[-1].reason == "starting"
    desk.heartbeat(running)
    [state] = desk.ask("LIST").states
    assert [(one.ticker, one.reason[:18]) for one in state.problems] == [(ETH, "waiting for a slot")]
    for seconds in (100, 30, 30):
        assert not state.is_stalled
        desk.turn(seconds)
    [event] = desk.events
    assert (event.user_id, json.loads(event.payload)["ticker"]) == ("ann", ETH)
    assert desk.ask("LIST").states[0].is_stalled
    desk.slot(1)
    desk.heartbeat(*desk.started())
    desk.turn(5)
    assert not desk.recorder.health.stalled
    desk.tell(WorkHeartbeat(job_id=running.job_id, attempt=running.attempt, notice="no connection"))
    desk.turn(5)
    desk.turn(120)
    assert desk.recorder.health.stalled
    assert [json.loads(one.payload)["ticker"] for one in desk.events] == [ETH, BTC]


def test_entries_of_the_settings_follow_the_settings():
    both = [
        RecordingSetting(ticker=BTC.lower()),
        RecordingSetting(ticker=BTC, bars=["1h"]),
        RecordingSetting(ticker=ETH),
    ]
    desk = Desk(configured=both)
    assert "setting" in desk.ask("REMOVE", BTC).error_message
    desk.configured, desk.now_ns = both[:2], NOW + DAY
    desk.restart()
    kept = Recording(name=BTC, kinds=["tick"], periods=[3_600], added_at=NOW, owner_mark="settings")
    assert desk.store.load().recordings == (kept,)
    with pytest.raises(ValidationError, match="expected a period"):
        RecordingSetting(ticker=BTC, bars=["1 minute"])


def test_roles_ticker_lists_and_limits_apply():
    users = {"ann": user("a", tickers=["ETH/*"], live_tickers=1), "bob": user("b", roles=["read"])}
    desk = Desk(users=users | {"root": user("c", roles=["admin"])})
    for name, fields, caller in ((BTC, {}, "ann"), (BTC, {}, "bob"), (BTC, {"periods": [60]}, "bob")):
        with pytest.raises(AccessError):
            desk.ask("ADD", name, caller, **fields)
    desk.ask("ADD", "*.BINANCE", "ann", owner_mark="b" * 15, notify_user="bob")
    desk.turn()
    [state] = desk.ask("LIST", user="ann").states
    assert (list(state.tickers), state.recording.notify_user) == (["ETH/BTC.BINANCE"], "ann")
    assert f"1 tickers are left out, from {ETH}" in state.problems[0].reason
    assert not desk.ask("LIST", user="bob").states
    assert not desk.ask("REMOVE", "*.BINANCE", "bob", owner_mark="a" * 15).states
    assert desk.ask("REMOVE", "*.BINANCE", "root").states


def test_the_daily_limit_of_bars_paces_the_past():
    desk = Desk(users={"ann": user("a", rows_per_day=1_000)})
    desk.ask("ADD", BTC, "ann", periods=[60], since=NOW - 30 * DAY)
    assert desk.fetch_all() == [(BTC, Range(NOW - 1_000 * MINUTE, NOW))]
    assert "rows_per_day" in desk.ask("LIST").states[0].problems[0].reason


def test_a_long_list_comes_in_pages_that_fit_a_frame():
    desk = Desk()
    desk.listed = [f"{'A' * 100}{number}/USDT.BINANCE" for number in range(6_000)]
    for name in ("*", "*.BINANCE", "*/USDT.BINANCE"):
        desk.ask("ADD", name, periods=[60])
    desk.turn()
    pages = [desk.ask("LIST", offset=offset) for offset in range(3)]
    assert [page.next_offset for page in pages] == [1, 2, 0]
    assert max(page.ByteSize() for page in pages) < 2**20
    assert "6000 markets match" in pages[0].states[0].problems[0].reason


def _recording_books():
    desk = Desk()
    desk.ask("ADD", BTC, kinds=["book"])
    desk.turn()
    desk.slot()
    [data] = desk.started()
    return desk, data


def _receive(desk, data, seconds, *, lag_s=None, **fields):
    """Let the feed receive for a while, with its rows stored after a lag or never; return the reasons then."""
    for _ in range(seconds // 5):
        desk.tell(WorkHeartbeat(job_id=data.job_id, attempt=data.attempt, last_event_at=desk.now_ns, **fields))
        if lag_s is not None:
            desk.stored_ns = desk.now_ns - lag_s * SECOND
        desk.turn(5)
    return [one.reason for one in desk.ask("LIST").states[0].problems]


def test_a_feed_whose_rows_lag_is_one_stall_until_they_catch_up():
    desk, data = _recording_books()
    assert _receive(desk, data, 600, lag_s=10) == []
    [reason] = _receive(desk, data, 1_800, lag_s=300)
    assert reason.startswith("received, but not stored since 2023-")
    assert [json.loads(one.payload)["kind"] for one in desk.events] == ["book"]
    [failing] = recording_failures(desk.recorder, desk.now_ns)
    assert (failing["ticker"], failing["cause"]) == (BTC, "behind")
    assert dict(engine_gauges(desk.table, desk.broker, desk.realtime, desk.recorder))["manager.recorded.book.behind"]
    assert _receive(desk, data, 25, lag_s=10) == []
    assert recording_failures(desk.recorder, desk.now_ns) == []


def test_a_quiet_feed_whose_last_row_is_stored_has_no_problem():
    desk, data = _recording_books()
    _receive(desk, data, 5, lag_s=0)
    for _ in range(100):
        desk.turn(20)
    assert not desk.ask("LIST").states[0].problems


def test_a_feed_that_the_log_refuses_fails_at_once():
    desk, data = _recording_books()
    reasons = _receive(desk, data, 10, log_error="not authorized")
    assert reasons == ["the event log does not take its records: not authorized"]
    assert [one["cause"] for one in recording_failures(desk.recorder, desk.now_ns)] == ["refused"]


def test_tables_that_cannot_be_read_prove_no_health():
    desk, data = _recording_books()
    desk.stored_ns = RetryableError("the catalog is away")
    assert _receive(desk, data, 120) == ["whether it is stored is unknown: the catalog is away"]


def test_the_owner_is_told_when_trade_ids_start_again():
    desk = Desk()
    desk.ask("ADD", BTC, notify_user="ann")
    desk.turn()
    desk.slot()
    [data] = desk.started()
    desk.heartbeat(data, "900")
    assert not desk.realtime.new_series
    desk.heartbeat(data, str(SERIES_STEP + 3))
    [event] = desk.recorder.restarts(desk.realtime.new_series, desk.now_ns)
    assert (event.user_id, json.loads(event.payload)["ticker"]) == ("ann", BTC)


def test_a_kind_that_no_market_of_a_pattern_serves_is_a_problem_while_the_others_are_recorded():
    desk = Desk()
    desk.unserved = {BTC: {"tick": "routed"}, ETH: {"tick": "routed"}}
    desk.ask("ADD", "*/USDT.BINANCE", kinds=["tick", "quote"])
    desk.turn()
    [whole] = [one for one in desk.ask("LIST").states[0].problems if not one.ticker]
    assert whole.reason.endswith("routed")
    assert desk.list.feeds == {f"{BTC}|quote", f"{ETH}|quote"}


def test_a_standby_is_kept_when_a_recording_is_extended_and_needs_a_live_kind():
    desk = Desk()
    desk.ask("ADD", BTC, standby=True)
    [state] = desk.ask("ADD", BTC, kinds=["book"]).states
    assert (state.recording.standby, state.feeds_without_standby, state.is_stalled) == (True, 2, False)
    desk.restart()
    desk.turn()
    assert desk.list.standby_feeds == {BTC, f"{BTC}|book"}
    assert "expected a kind with a live feed" in desk.ask("ADD", ETH, periods=[60], standby=True).error_message


@pytest.mark.parametrize(("ticker", "refreshed"), [(BTC, []), (ETH, ["BINANCE"])])
def test_the_markets_are_fetched_every_hour_while_a_recorded_one_is_delisted(ticker, refreshed):
    desk = Desk()
    desk.ask("ADD", ticker)
    desk.listed = [BTC]
    desk.delisted = {ETH: NOW + SECOND}
    desk.turn(60)
    desk.turn(3_600)
    assert desk.refreshed == refreshed
