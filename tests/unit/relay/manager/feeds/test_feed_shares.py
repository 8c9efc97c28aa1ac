"""One user among several cannot take every slot."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.access.table import CLIENT_ROLES, AccessTable, Role, User
from relay.manager.feeds.engine.feed_shares import ANONYMOUS, FeedShares

ANN, BOB, ROOT = "a" * 15, "b" * 15, "c" * 15
SOLO = {"root": User(mark=ROOT, roles=(*CLIENT_ROLES, Role.ADMIN)), "ann": User(mark=ANN, roles=CLIENT_ROLES)}
TEAM = SOLO | {"bob": User(mark=BOB, roles=CLIENT_ROLES)}


def feeds(mark, count, exchange="BINANCE"):
    return {f"{mark[:1].upper()}{number:03}/USDT.{exchange}": {mark} for number in range(count)}


def admit(shares, holders, *, users=TEAM, slots=200, running=()):
    table = AccessTable(users=users)
    return shares.admit(holders, table=table, slots={"BINANCE": slots, "OKX": slots}, is_running=running.__contains__)


def test_each_user_leaves_a_quarter_of_what_was_free():
    shares = FeedShares()
    first = admit(shares, feeds(ANN, 500))
    assert len(first) == 150
    both = admit(shares, feeds(ANN, 500) | feeds(BOB, 500))
    assert len(both - first) == 38
    assert "ann has 150 of the 200 slots of BINANCE" in shares.reasons["A499/USDT.BINANCE"]


def test_each_exchange_is_shared_by_itself():
    assert len(admit(FeedShares(), feeds(ANN, 500) | feeds(ANN, 500, "OKX"))) == 300


def test_a_user_without_colleagues_an_administrator_and_the_settings_are_not_held_back():
    assert len(admit(FeedShares(), feeds(ANN, 500), users=SOLO)) == 500
    assert len(admit(FeedShares(), feeds(ROOT, 500))) == 500
    assert len(admit(FeedShares(), feeds("settings", 500))) == 500


def test_a_user_cannot_take_the_rest_through_the_page():
    assert len(admit(FeedShares(), feeds(ANN, 500) | feeds(ANONYMOUS, 500))) == 188


def test_a_feed_that_the_operator_records_costs_a_subscriber_nothing():
    recorded = {feed: {ANN, "settings"} for feed in feeds(ROOT, 100)}
    assert len(admit(FeedShares(), recorded | feeds(ANN, 10))) == 110


def test_after_a_restart_the_running_feeds_keep_their_slots():
    wanted = feeds(ANN, 500)
    running = set(sorted(wanted)[-150:])
    assert admit(FeedShares(), wanted, running=running) == running


@pytest.mark.parametrize(("slots", "taken"), [(1, 1), (2, 1), (3, 2), (4, 3)])
def test_of_few_slots_one_is_left_too(slots, taken):
    assert len(admit(FeedShares(), feeds(ANN, 9), slots=slots)) == taken


def test_joining_a_colleagues_feeds_costs_none_of_ones_own():
    shares = FeedShares()
    admit(shares, feeds(BOB, 150))
    both = admit(shares, feeds(BOB, 150) | feeds(ANN, 38))
    joined = {feed: {ANN, BOB} for feed in feeds(BOB, 150)}
    assert admit(shares, joined | feeds(ANN, 38)) == both


def test_running_feeds_outlast_a_new_colleague_and_the_loss_of_other_slots():
    shares = FeedShares()
    running = admit(shares, feeds(ANN, 180), users=SOLO)
    assert admit(shares, feeds(ANN, 190), running=running) == running
    left = set(sorted(running)[-90:])
    assert admit(shares, feeds(ANN, 190), slots=100, running=left) == left


def test_a_feed_that_runs_only_for_its_grace_needs_room_like_a_new_one():
    shares = FeedShares()
    running = admit(shares, feeds(ANN, 150))
    others = {f"X{feed}": marks for feed, marks in feeds(ANN, 50).items()}
    running |= admit(shares, others, running=running)
    assert len(admit(shares, feeds(ANN, 150) | others, running=running)) == 150


@given(st.lists(st.tuples(st.sampled_from([ANN, BOB, ROOT, ANONYMOUS]), st.integers(0, 30)), max_size=12))
def test_a_feed_that_is_still_wanted_is_never_pushed_out(changes):
    shares = FeedShares()
    counts = {}
    before = frozenset()
    for mark, count in changes:
        counts[mark] = count
        holders = {feed: marks for one, number in counts.items() for feed, marks in feeds(one, number).items()}
        now = admit(shares, holders, slots=20)
        assert before & holders.keys() <= now
        assert now | shares.reasons.keys() == holders.keys()
        before = now
