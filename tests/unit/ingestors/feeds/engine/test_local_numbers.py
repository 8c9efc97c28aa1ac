"""Trades without consecutive ids: none is doubled or dropped, and consecutive numbers never span a missed trade."""

import random
from itertools import pairwise

import pytest

from ingestors.feeds.engine.local_numbers import InterruptionCoverage, LocalNumbering
from ingestors.feeds.engine.values import LiveTrade
from relay.model.evidence import LOCAL_NUMBERS

T0_NS = 1_750_000_000 * 10**9


def trades(start, end):
    """Three trades share each millisecond."""
    return [
        LiveTrade(0, T0_NS + at // 3 * 10**6, 1, 1, 0, 0, True, 0, native_id=str(at), exchange_id=str(at))
        for at in range(max(start, 0), end)
    ]


def ids(found):
    return [int(one.native_id) for one in found]


@pytest.mark.parametrize("seed", range(40))
def test_whatever_is_missed_repeated_or_late(seed):
    chance, numbering, out, came, at = random.Random(seed), LocalNumbering(), [], set(), 0
    for _ in range(300):
        action, count = chance.random(), chance.randint(1, 5)
        if action < 0.55:
            out += numbering.on_live(trades(at, at := at + count))
            came |= set(range(at - count, at))
        elif action < 0.65:
            out += numbering.interrupt()
            at += chance.choice([0, 1, 4, 50])
        elif action < 0.7 and out:
            out += numbering.on_live(out[-count:])
        elif action < 0.75 and out and not numbering.is_holding:
            # A new subscription begins with the last trades, whether or not the interruption was noticed.
            at += chance.choice([0, 1, 4, 50])
            out += numbering.on_snapshot_trades(trades(at - count, at))
        elif action < 0.95 and numbering.is_interrupted:
            # REST is behind the stream or ahead of it.
            end = at + chance.randint(-6, 6)
            page = trades(end - chance.choice([10, 60]), end)
            bridge = numbering.interruption_coverage(page)
            if bridge is InterruptionCoverage.COMPLETE and (numbering.is_holding or end >= at):
                missed, held = numbering.resume(page)
                out += missed + held
            elif bridge is InterruptionCoverage.TOO_SHORT:
                out += numbering.restart(page)
        elif numbering.is_holding:
            out += numbering.restart()
    out += numbering.restart()
    assert len(set(ids(out))) == len(out)
    assert came <= set(ids(out))
    assert all(one.number in LOCAL_NUMBERS for one in out)
    for early, late in pairwise(out):
        assert early.number < late.number
        assert late.number > early.number + 1 or int(late.native_id) == int(early.native_id) + 1


def test_a_page_that_holds_the_last_trade_and_the_first_new_one_continues_the_run():
    numbering = LocalNumbering()
    last = numbering.on_live(trades(0, 5))[-1].number
    numbering.interrupt()
    assert numbering.on_live(trades(9, 11)) == []
    assert [numbering.interruption_coverage(trades(*span)) for span in ((0, 9), (5, 12), (4, 10))] == [
        InterruptionCoverage.BEHIND,
        InterruptionCoverage.TOO_SHORT,
        InterruptionCoverage.COMPLETE,
    ]
    missed, held = numbering.resume(trades(4, 14))
    assert (ids(missed), ids(held), held[-1].number) == ([5, 6, 7, 8], [9, 10, 11], last + 7)


def test_a_new_attempt_leaves_out_what_the_one_before_may_have_published():
    numbering = LocalNumbering(resume_after=T0_NS // 1_000 + 10**6, resumed_ns=trades(0, 3)[-1].time_ns)
    assert numbering.on_snapshot_trades(trades(3, 6)) == []
    found = numbering.on_live(trades(0, 8))
    assert (ids(found), found[0].number) == ([6, 7], T0_NS // 1_000 + 10**6 + 1_000)


def test_a_new_attempt_does_not_continue_the_run_that_a_dead_one_has_begun_with_the_same_trade():
    page = [LiveTrade(0, T0_NS + 894 * 10**6, 1, 0, 1, 0, False, 0, native_id="1")]
    [dead] = LocalNumbering().begin_with_newest(page)
    # The manager has only heard of the position before that run.
    [again] = LocalNumbering(dead.number - 1).begin_with_newest(page)
    assert again.number > dead.number + 2


def test_trades_of_one_time_may_have_another_order_by_rest():
    numbering = LocalNumbering()
    numbering.on_live(trades(0, 4))
    numbering.interrupt()
    numbering.on_live(trades(8, 9))
    page = sorted(trades(0, 12), key=lambda one: (one.time_ns, -int(one.native_id)))
    missed, held = numbering.resume(page)
    assert sorted(ids(missed + held)) == [4, 5, 6, 7, 8]


def test_a_replaced_connection_goes_on_once_a_trade_has_come_on_both():
    numbering = LocalNumbering()
    [first] = numbering.on_live(trades(0, 1))
    numbering.on_replaced()
    assert numbering.on_live(trades(6, 7)) == []
    released = numbering.on_live(trades(3, 4) + trades(6, 7))
    assert [(one.number - first.number, one.native_id) for one in released] == [(1, "3"), (2, "6")]


def test_what_a_mute_connection_has_missed_before_it_was_replaced_is_fetched():
    numbering = LocalNumbering()
    numbering.on_live(trades(0, 1))
    numbering.on_replaced()
    assert numbering.on_live(trades(6, 7)) + numbering.on_live(trades(7, 8)) == []
    assert numbering.interruption_coverage(trades(0, 8)) is InterruptionCoverage.COMPLETE
    missed, held = numbering.resume(trades(0, 8))
    assert (ids(missed), ids(held)) == ([1, 2, 3, 4, 5], [6, 7])


def test_a_snapshot_that_does_not_reach_back_to_a_known_trade_waits_for_the_recent_trades():
    numbering = LocalNumbering()
    before = numbering.on_live(trades(0, 3))
    assert numbering.on_snapshot_trades(trades(2, 3)) == []
    assert not numbering.is_interrupted
    assert numbering.on_snapshot_trades(trades(8, 9)) == numbering.on_live(trades(9, 12)) == []
    missed, held = numbering.resume(trades(0, 12))
    assert ids([*before, *missed, *held]) == list(range(12))
    assert held[-1].number == before[0].number + 11


@pytest.mark.parametrize(("page", "first"), [(range(30, 70), 30), (range(0), 45), (range(30, 40), 45)])
def test_the_snapshot_and_a_page_that_do_not_cover_an_outage_begin_the_next_run(page, first):
    numbering = LocalNumbering()
    [*_, last] = numbering.on_live(trades(0, 3))
    numbering.interrupt()
    numbering.on_snapshot_trades(trades(45, 60))
    numbering.on_live(trades(60, 63))
    kept = numbering.restart(trades(page.start, page.stop))
    assert ids(kept) == list(range(first, 63))
    assert kept[0].number > last.number + 1
