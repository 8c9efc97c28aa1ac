"""Fetches are listed with their progress, and end when they are cancelled or nobody wants them."""

from dataclasses import replace

import pytest

from relay.config.recordings import RecordingSetting
from relay.errors import SettingsError
from relay.model.ranges import Range
from relay.protocol.recordings import since_by_series
from relay_client.fetches.flows import backfills_including, select
from tests.unit.relay.manager.fetches.fetching import Fetching
from tests.unit.relay.manager.recordings.test_recordings import DAY, user
from tests.unit.relay.manager.world import BTC, MINUTE, NOW, minutes, request


def test_a_request_shows_its_progress_and_the_time_left():
    desk = Fetching()
    desk.bars(0, 100)
    [fetch] = desk.fetches()
    assert (fetch.purpose, fetch.state, fetch.progress, fetch.seconds_left) == ("request", "running", 0, None)
    desk.ingestor.on_progress(desk.key_of("REQUEST"), rows=25, covered=[minutes(0, 25)], last_event_ns=0)
    desk.settle(20)
    [fetch] = desk.fetches()
    assert (fetch.progress, fetch.seconds_left) == (0.25, 60)


def test_a_backfill_is_one_fetch_whose_progress_covers_all_its_days():
    desk = Fetching()
    desk.ask("ADD", BTC, since=NOW - 10 * DAY)
    [fetch] = desk.fetches()
    assert (fetch.purpose, fetch.state, fetch.progress) == ("backfill", "waiting", None)
    desk.settle(50)
    desk.finish("BACKFILL")
    key = desk.key_of("BACKFILL")
    rest_of_a_day = Range(NOW - DAY, desk.table.jobs[key.job_id].fetch.end_ns)
    desk.ingestor.on_progress(key, rows=1, covered=[rest_of_a_day], last_event_ns=0)
    desk.settle(45)
    [fetch] = desk.fetches()
    assert (fetch.state, fetch.progress, fetch.seconds_left) == ("running", pytest.approx(0.1), 900)
    while desk.running():
        desk.finish("BACKFILL")
    assert desk.fetches() == []


def test_a_cancelled_request_ends_with_what_is_stored():
    desk = Fetching()
    asked = desk.bars()
    desk.show(desk.started[desk.key_of("REQUEST")], minutes(0, 20), is_last=False)
    assert len(desk.cancel(asked.job_id, asked.job_id).fetches) == 1
    end = desk.published[asked.request_id]
    assert (end.status, end.error_code, end.missing[0].start) == (end.PARTIAL, "CANCELLED", minutes(20, 60).start_ns)
    assert not desk.cancel(asked.job_id).fetches
    assert (desk.running(), desk.table.jobs) == ([], {})


def test_a_cancelled_backfill_stays_cancelled_until_it_is_asked_for_again():
    desk = Fetching()
    desk.backfill()
    desk.finish("BACKFILL")
    desk.ask("ADD", BTC, periods=[3_600], since=NOW - 9 * DAY)
    desk.cancel(*(one.fetch_id for one in desk.fetches() if one.kind == "tick"))
    desk.restart()
    desk.settle(300)
    assert (desk.running(), desk.list.feeds) == (["UPDATE"], {BTC})
    desk.backfill()
    assert desk.running() == ["UPDATE", "BACKFILL"]


def test_a_finished_backfill_keeps_its_since_if_it_is_cancelled_just_after_a_restart():
    desk = Fetching()
    desk.backfill(days=1)
    while desk.running():
        desk.finish("BACKFILL")
    desk.restart()
    [fetch] = desk.fetches()
    assert "may have ended" in fetch.reason
    assert "may have ended" in desk.cancel(fetch.fetch_id).refusals[0]
    desk.settle(120)
    assert (desk.fetches(), desk.ask("LIST").states[0].recording.since) == ([], NOW - DAY)


def test_a_since_after_a_series_was_added_does_not_narrow_its_recording():
    desk = Fetching()
    desk.ask("ADD", BTC)
    desk.settle(600)
    desk.ask("ADD", BTC, kinds=["tick"], periods=[60], since=NOW + 5 * MINUTE)
    recording = desk.ask("LIST").states[0].recording
    assert since_by_series(recording) == {("tick", 0): 0, ("ohlc", 60): NOW + 5 * MINUTE}


def test_a_cancelled_repair_waits_and_its_time_is_still_reported():
    desk = Fetching()
    desk.ask("ADD", BTC)
    desk.tables.holes[BTC, "tick"] = [Range(NOW + MINUTE, NOW + 2 * MINUTE)]
    desk.settle(240)
    [fetch] = desk.fetches()
    assert fetch.purpose == "repair"
    desk.cancel(fetch.fetch_id)
    desk.settle(600)
    [hole] = desk.ask("LIST").states[0].holes.newest
    assert (len(desk.started), hole.state, "cancelled" in hole.reason) == (1, hole.WAITING, True)
    desk.now_ns += DAY
    desk.settle(10)
    assert desk.running() == ["REPAIR"]


@pytest.mark.parametrize("restarts", [0, 1])
def test_removing_a_recording_cancels_only_what_nobody_else_wants(restarts):
    desk = Fetching()
    desk.backfill()
    desk.backfill("BTC/*.BINANCE", days=2)
    desk.ask("ADD", BTC, periods=[60], since=NOW - 9 * DAY)
    desk.finish("BACKFILL")
    desk.trades(Range(NOW - 20 * DAY, NOW - 10 * DAY))
    shared = desk.key_of("BACKFILL")
    for _ in range(restarts):
        desk.restart()
    desk.ask("REMOVE", BTC)
    desk.settle(120)
    assert (set(desk.running()), desk.key_of("BACKFILL")) == ({"BACKFILL", "LONG_REQUEST"}, shared)
    desk.finish("BACKFILL")
    assert [job.fetch.start_ns for job in desk.table.jobs.values() if job.is_refetch] == [NOW - 2 * DAY]
    desk.ask("REMOVE", "BTC/*.BINANCE")
    desk.settle(120)
    assert (desk.running(), len(desk.table.jobs)) == (["LONG_REQUEST"], 1)


def test_a_recording_that_is_removed_and_added_at_once_fetches_its_past():
    desk = Fetching()
    desk.backfill(days=1)
    desk.ask("REMOVE", BTC)
    desk.backfill(days=1)
    while desk.running():
        desk.finish("BACKFILL")
    assert desk.tables.holes[BTC, "tick"] == [Range(0, NOW - DAY)]


def test_the_backfill_of_a_recording_in_the_settings_is_not_cancelled():
    desk = Fetching(configured=[RecordingSetting(ticker=BTC, since="2023-11-01")])
    desk.settle(5)
    [refusal] = desk.cancel(desk.fetches()[0].fetch_id).refusals
    assert "remove its since there" in refusal
    assert desk.running() == ["BACKFILL"]


def test_users_see_and_cancel_only_their_own_fetches():
    desk = Fetching(reserved=0, users={"ann": user("a"), "bob": user("b"), "root": user("c", roles=["admin"])})
    desk.backfill(user="ann")
    [backfill] = desk.fetches("ann")
    assert not desk.answer("bob", owner_mark="a" * 15).fetches
    assert not desk.cancel(backfill.fetch_id, user="bob").fetches
    of_ann = desk.bars(mark="a" * 15)
    of_bob = desk.bars(mark="b" * 15)
    assert desk.reason_of(of_ann, "ann") == f"it waits behind a recording's trades of {BTC}"
    [shared] = desk.fetches("bob")
    assert (shared.reason, shared.request_ids) == ("it waits behind a fetch of another user", (of_bob.request_id,))
    assert "another user waits" in desk.cancel(shared.fetch_id, user="bob").refusals[0]
    assert len(desk.cancel(shared.fetch_id, backfill.fetch_id, user="root").fetches) == 2


def test_a_long_list_is_paged_and_bad_requests_are_refused():
    desk = Fetching()
    for minute in range(250):
        desk.run(desk.table.submit(request(minute, minute + 1), now_ns=NOW))
    first = desk.answer()
    second = desk.answer(after_id=first.fetches[-1].fetch_id)
    assert (first.has_more, second.has_more) == (True, False)
    assert [one.fetch_id for one in (*first.fetches, *second.fetches)] == sorted(desk.table.jobs)
    assert "at most 200 ids" in desk.answer(action="CANCEL", fetch_ids=desk.table.jobs).error_message
    assert "got 7" in desk.answer(action=7).error_message


def test_a_fetch_is_named_by_its_id_its_request_or_its_market():
    desk = Fetching()
    asked = desk.bars()
    listed = desk.fetches()
    for name in (listed[0], asked.job_id[:8].upper(), asked.request_id, BTC.lower(), "*.BINANCE", "*"):
        assert select(listed, name) == listed
    assert select(listed, "ETH/*") == []
    contracts = [replace(listed[0], name="BTC/USDT:USDT.BINANCE")]
    assert [select(contracts, name) for name in ("*.BINANCE", "*:USDT.BINANCE", "*")] == [[], contracts, contracts]
    patterns = [replace(listed[0], name=name, purpose="backfill") for name in ("B*.BINANCE", "E*.BINANCE")]
    assert backfills_including([*listed, *patterns], BTC.lower()) == patterns[:1]
    with pytest.raises(SettingsError, match="at least 8 characters"):
        select(listed, "abc")
    with pytest.raises(SettingsError, match="give the whole id"):
        select(listed * 2, asked.job_id[:8])
