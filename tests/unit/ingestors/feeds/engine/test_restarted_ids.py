"""A market's trade ids start again: the old and the new trades are both kept, and nothing between them is proved."""

import pytest

from ingestors.feeds.engine.commands import GapFillRules, GapPhase
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.engine.values import LatestTrade, LiveTrade, LostCause
from relay.model.id_series import SERIES_STEP, series_base_between
from tests.unit.ingestors.feeds.engine.test_trades import MS, SECOND, T0, Counts, emitted, fills, gaps

NEW = SERIES_STEP


def at(number, seconds):
    time_ns = T0 + round(seconds * SECOND)
    return LiveTrade(number, time_ns, 100, 5, 2, 3, True, time_ns)


def running(last=5_000):
    feed = TradeEngine(resume_after=None, rules=GapFillRules(), count=Counts().add)
    feed.on_connected(0)
    feed.on_trades([at(last - 1, -1), at(last, 0)], 0)
    return feed


def resumed(last, *, resumed_s=0, until_s=0, check_s=0):
    times = {"resumed_ns": T0 + resumed_s * SECOND, "until_ns": T0 + until_s * SECOND}
    feed = TradeEngine(resume_after=last, **times, rules=GapFillRules(check_ns=check_s * SECOND), count=Counts().add)
    feed.start()
    feed.on_connected(0)
    return feed


def test_a_lower_id_with_a_newer_time_begins_a_series_and_its_first_trades_are_fetched():
    feed = running()
    commands = feed.on_trades([at(3, 0.2)], 0)
    assert gaps(commands) == [
        (GapPhase.OPEN, 5_001, NEW),
        (GapPhase.UNFILLABLE, 5_001, NEW),
        (GapPhase.OPEN, NEW + 1, NEW + 2),
    ]
    assert emitted(commands) == [NEW + 3]
    [fill] = fills(commands)
    assert (feed.exchange_id(fill.first), feed.exchange_id(fill.last)) == (1, 2)
    assert emitted(feed.on_filled([at(1, 0.1), at(2, 0.1)], fill)) == [NEW + 1, NEW + 2]
    assert emitted(feed.on_trades([at(3, 0.2), at(4, 1)], 0)) == [NEW + 4]
    assert feed.open_gaps == 0


@pytest.mark.parametrize("repeat", [at(5_000, 0), at(4_999, 0.5), at(7, -3_600)])
def test_a_repeat_or_a_slight_disorder_is_no_restart(repeat):
    assert running().on_trades([repeat], 0) == []


def test_old_trades_that_come_after_the_restart_are_dropped():
    feed = running()
    assert emitted(feed.on_trades([at(1, 5), at(5_000, 0), at(2, 6)], 0)) == [NEW + 1, NEW + 2]
    assert feed.on_timer(SECOND) == []


def test_old_trades_are_not_taken_for_the_start_of_the_new_series():
    feed = running()
    [fill] = fills(feed.on_trades([at(3, 5)], 0))
    assert emitted(feed.on_filled([at(1, -900), at(2, -899)], fill)) == []
    assert gaps(feed.on_fill_done(fill)) == [(GapPhase.UNFILLABLE, NEW + 1, NEW + 2)]


def test_an_open_gap_of_the_old_series_is_given_up():
    feed = running()
    feed.on_trades([at(5_005, 1)], 0)
    [fill] = fills(feed.on_timer(60 * MS))
    assert (GapPhase.UNFILLABLE, 5_001, 5_004) in gaps(feed.on_trades([at(1, 5)], 0))
    assert feed.on_filled([at(5_001, 900)], fill) == []


def test_a_restart_during_a_downtime_is_found_by_the_first_live_trade():
    assert emitted(resumed(5_000).on_trades([at(40, 600)], 0)) == [NEW + 40]


def test_a_restart_during_a_downtime_is_found_by_the_poll_of_a_quiet_market():
    feed = resumed(5_000)
    [poll] = fills(feed.on_timer(3 * SECOND))
    assert emitted(feed.on_filled([at(40, 600)], poll)) == [NEW + 40]


def test_a_later_attempt_goes_on_with_the_series():
    feed = resumed(NEW + 40)
    assert emitted(feed.on_trades([at(40, 0), at(41, 1)], 0)) == [NEW + 41]
    assert emitted(feed.on_trades([at(1, 9)], 0)) == [2 * NEW + 1]


def test_a_resumed_id_whose_time_is_only_bounded_takes_no_repeat_for_a_restart():
    assert resumed(5_000, resumed_s=-3_600).on_trades([at(4_990, -10)], 0, is_snapshot=True)[0].state is GapPhase.FILLED


def _checking():
    feed = resumed(10, check_s=1)
    feed.on_trades([at(14, 900)], 0)
    [check] = feed.on_timer(60 * MS)
    assert (check.first, check.last, check.is_check) == (10, 10, True)
    assert feed.on_timer(500 * MS) == []
    return feed, check


def test_new_ids_that_have_passed_the_old_ones_get_their_series_before_they_are_published():
    feed, check = _checking()
    commands = [*feed.on_filled([at(10, 800)], check), *feed.on_fill_done(check), *feed.on_timer(600 * MS)]
    assert emitted(commands) == [NEW + 10, NEW + 14]
    assert [(fill.first - NEW, fill.last - NEW) for fill in fills(commands)] == [(1, 9), (11, 13)]


def test_a_gap_is_declared_as_soon_as_the_old_id_is_confirmed():
    feed, check = _checking()
    assert [*feed.on_filled([at(10, 0)], check), *feed.on_fill_done(check)] == []
    assert emitted(feed.on_timer(600 * MS)) == [14]


def test_new_ids_that_were_published_before_an_answer_came_are_not_joined_to_the_old_ones():
    feed, check = _checking()
    [fill] = fills(feed.on_timer(1_100 * MS))
    assert feed.on_filled([at(10, 800)], check) == []
    assert fill.is_overlapping
    assert emitted(feed.on_filled([at(number, 800) for number in range(10, 14)], fill)) == [12, 13]
    assert (GapPhase.UNFILLABLE, 11, 11) in gaps(feed.on_fill_done(fill))


def test_a_heartbeat_with_a_lower_id_ends_the_quiet_and_asks_once():
    feed = running()
    latest = LatestTrade("", 2, T0 + 60 * SECOND)
    [opened] = feed.on_latest(latest, 0)
    assert (opened.state, opened.cause, opened.first) == (GapPhase.OPEN, LostCause.SEQUENCE, 5_001)
    assert feed.exchange_time_reached_ns == T0
    [poll] = fills(feed.on_timer(0))
    feed.on_filled([at(5_000, 0)], poll)
    feed.on_fill_done(poll)
    assert feed.on_latest(latest, 0) == []


@pytest.mark.parametrize(
    ("trade", "before", "after", "base"),
    [
        ((5, 50), None, None, 0),
        ((5, 50), (4, 40), (9, 60), 0),
        ((5, 50), (900, 40), None, NEW),
        ((5, 50), (900, 40), (NEW + 9, 60), NEW),
        ((950, 50), (900, 40), (NEW + 9, 60), 0),
        ((950, 50), (900, 40), (NEW + 990, 60), NEW),
        ((900, 40), (900, 40), (NEW + 990, 60), 0),
        ((950, 50), None, (NEW + 9, 60), 0),
        ((12, 70), (NEW + 9, 60), None, NEW),
        ((950, 50), None, (9, 60), None),
    ],
)
def test_a_fetched_trade_takes_the_series_that_its_stored_neighbors_leave_room_for(trade, before, after, base):
    in_ns = [one and (one[0], T0 + one[1] * SECOND) for one in (trade, before, after)]
    assert series_base_between(*in_ns) == base


def test_a_long_poll_holds_live_trades_for_one_check_only():
    feed = resumed(10, check_s=2)
    [poll] = fills(feed.on_timer(2 * SECOND))
    feed.on_trades([at(9_000, 3_600)], 2 * SECOND)
    [check] = fills(feed.on_timer(3 * SECOND))
    assert emitted(feed.on_filled([at(10, 0), at(11, 1)], poll)) == [11]
    feed.on_filled([at(10, 0)], check)
    feed.on_fill_done(check)
    commands = feed.on_timer(4 * SECOND)
    assert emitted(commands) == [9_000]
    assert gaps(commands)[0] == (GapPhase.OPEN, 12, 8_999)
