"""Whose request goes next, and how the budget gives way to another program at the address."""

from collections import Counter

import pytest

from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.engine.request_plan import Need, RequestScheduler
from relay.model.periods import MINUTE_NS

SECOND_NS = 10**9
STEP_NS = SECOND_NS // 20


def served(*processes, other=0, minutes=3):
    """Run processes that always have a request of each {need: weight} waiting, beside another program.

    Return the weight that each need has got in a minute, the most that the address has used, and the budgets.
    """
    budgets = [HostBudget(BudgetLimits(6_000, 6_000), jitter=lambda _: 0) for _ in processes]
    plans = [RequestScheduler(budget) for budget in budgets]
    got = Counter()
    used = Counter()
    for plan, weights in zip(plans, processes, strict=True):
        for need, weight in weights.items():
            plan.add(need, weight, 0)
    for now_ns in range(0, minutes * MINUTE_NS, STEP_NS):
        minute = now_ns // MINUTE_NS
        used[minute] += other * STEP_NS // MINUTE_NS
        for plan, budget in zip(plans, budgets, strict=True):
            for ticket in plan.firsts:
                if plan.wait_ns(ticket, now_ns) == 0:
                    plan.take(ticket, now_ns)
                    plan.remove(ticket, now_ns)
                    plan.add(ticket.need, ticket.weight, now_ns)
                    got[ticket.need] += ticket.weight
                    used[minute] += ticket.weight
                    budget.answered(ticket.need.value, used_weight=used[minute], now_ns=now_ns, host_ns=now_ns)
    return {need: weight // minutes for need, weight in got.items()}, max(used.values()), budgets


def test_feeds_get_the_most_and_no_class_starves():
    got, most, _ = served({Need.FEED: 50, Need.WITNESS: 5, Need.POLL: 5, Need.FETCH: 25, Need.SPARE: 50})
    assert sorted(got, key=got.get) == [Need.SPARE, Need.FETCH, Need.WITNESS, Need.POLL, Need.FEED]
    assert got[Need.SPARE] >= 50
    assert 5_300 <= most <= 5_400


@pytest.mark.parametrize("need", [Need.FEED, Need.FETCH, Need.SPARE])
def test_a_class_that_is_alone_uses_the_free_budget(need):
    assert served({need: 50})[0][need] >= 5_300


@pytest.mark.parametrize("need", [Need.WITNESS, Need.POLL])
def test_requests_that_are_never_done_leave_a_third(need):
    assert 3_800 <= served({need: 5})[0][need] <= 4_100


def test_the_standbys_of_one_process_give_way_to_the_books_of_another():
    got, most, _ = served({Need.SPARE: 50}, {Need.FEED: 50})
    assert got[Need.FEED] >= 4 * got[Need.SPARE] > 0
    assert most <= 6_000


@pytest.mark.parametrize("other", [1_200, 2_400, 3_600])
def test_another_program_keeps_its_weight_and_slows_the_snapshots_only_by_that(other):
    got, most, (budget,) = served({Need.FEED: 50}, other=other)
    assert got[Need.FEED] >= 5_400 - other - 100
    assert most <= 6_000
    assert budget.weight_of("feed", 50) <= 50 + other // 120


def test_no_request_waits_for_the_next_minute_behind_a_burst_of_history():
    budget = HostBudget(BudgetLimits(6_000, 6_000), jitter=lambda _: 0)
    used = 0
    while not budget.wait_ns(2, 0):
        budget.take(2, 0)
        used += 2
        budget.answered("klines", used_weight=used, now_ns=0, host_ns=0)
    assert used >= 1_000
    assert budget.wait_ns(50, 0) <= SECOND_NS


def test_a_request_that_is_given_up_lets_the_next_go():
    plan = RequestScheduler(HostBudget(BudgetLimits(60, 5), jitter=lambda _: 0))
    fetch = plan.add(Need.FETCH, 1, 0)
    feed = plan.add(Need.FEED, 1, 0)
    assert (plan.wait_ns(fetch, 0), plan.wait_ns(feed, 0)) == (None, 0)
    plan.remove(feed, 0)
    assert plan.wait_ns(fetch, 0) == 0
