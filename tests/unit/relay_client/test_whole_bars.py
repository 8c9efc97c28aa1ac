"""The first live bar is completed, and past bars join live ones."""

import random
from dataclasses import replace
from decimal import Decimal

import pytest

from relay.model.ranges import Range
from relay_client.common.times import from_ns
from relay_client.engine.feeds.bar_join import BarJoin
from relay_client.engine.feeds.bar_seed import FirstBarCompleter, start_ns_of
from relay_client.values.bar import Bar

S, MINUTE = 10**9, 60 * 10**9
T0 = 1_700_000_040 * S
PRICES = [Decimal(random.Random(n).randrange(1, 999)) for n in range(40)]


def bar(ids, *, minute=0, incomplete=True, is_final=False):
    prices, volume = [PRICES[n] for n in ids], Decimal(sum(ids))
    ohlc = prices[0], max(prices), min(prices), prices[-1]
    counts = len(ids), str(ids[0]), str(ids[-1])
    sums = volume, 2 * volume, volume, Decimal(0)
    return Bar("A/B.C", 60, from_ns(T0 + minute * MINUTE), *ohlc, *sums, *counts, "TICKS", is_final, incomplete, 0)


def whole(last, **more):
    return bar(range(1, last + 1), incomplete=False, **more)


def pushed(seed, one, now_ns=T0):
    seed.take(one, now_ns)
    return seed.release(now_ns)


def test_the_first_bar_gets_the_trades_before_the_feed_began_and_keeps_them_when_final():
    seed = FirstBarCompleter(T0)
    assert pushed(seed, bar(range(20, 22))) == []
    asked = seed.question(T0)
    assert (pushed(seed, bar(range(20, 25))), seed.question(T0)) == ([], None)
    seed.on_answer(asked, whole(21), T0)
    assert seed.release(T0) == [whole(24)]
    assert pushed(seed, bar(range(20, 31), is_final=True)) == [whole(30, is_final=True)]
    later = bar([31], minute=1, incomplete=False)
    assert (pushed(seed, later), seed.is_done) == ([later], True)


@pytest.mark.parametrize("ids", [[20, 21, 23], [19, 20, 21, 22]], ids=["a trade is missing", "an earlier one came"])
def test_a_bar_that_does_not_continue_the_answer_is_asked_for_again(ids):
    seed = FirstBarCompleter(T0)
    pushed(seed, bar([20, 21]))
    seed.on_answer(seed.question(T0), whole(21), T0)
    assert (seed.release(T0), pushed(seed, bar(ids))) == ([whole(21)], [])
    seed.on_answer(seed.question(T0 + 3 * S), whole(ids[-1]), T0 + 3 * S)
    [found] = seed.release(T0 + 3 * S)
    assert found == whole(ids[-1])


def test_a_slow_or_failing_exchange_leaves_the_bar_marked_and_a_late_answer_corrects_it():
    seed, seen = FirstBarCompleter(T0), bar([20, 21])
    pushed(seed, seen)
    asked = seed.question(T0)
    assert (seed.release(T0 + 9 * S), seed.release(T0 + 10 * S)) == ([], [seen])
    seed.on_answer(asked, None, T0 + 11 * S)
    assert pushed(seed, later := bar([20, 21, 22]), T0 + 12 * S) == [later]
    assert seed.question(T0 + 12 * S) is None
    seed.on_answer(seed.question(T0 + 14 * S), replace(whole(22), trades=None, first_trade_id=None), T0 + 14 * S)
    assert seed.release(T0 + 14 * S) == [replace(whole(22), trades=None, first_trade_id=None, is_provisional=True)]


def test_bars_from_before_the_subscription_pass_at_once():
    seed, old = FirstBarCompleter(T0 + 5 * MINUTE), bar([3], is_final=True)
    assert (pushed(seed, old), seed.question(T0), seed.is_done) == ([old], None, False)


@pytest.mark.parametrize("seed", range(40))
def test_every_closed_bar_comes_once_and_in_order(seed):
    """The feed and its first final bar come late, history is slow, and the exchange shows a closed bar late."""
    rng, join, finals, answer = random.Random(seed), BarJoin(T0 - 5 * MINUTE - 1, 60), [], None
    began_s, live_s, lag_s = rng.randrange(60), rng.randrange(200), rng.randrange(20)
    live_s, late_s, is_seeded = max(live_s, began_s), rng.choice((0, 3, 70)), rng.random() < 0.5
    for second in range(began_s, 600):
        now_ns, minute, live = T0 + second * S, second // 60, []
        if second == (live_s // 60 + 1) * 60 + late_s:
            live.append(bar([1], minute=live_s // 60, is_final=True, incomplete=not is_seeded))
        if second % 60 == 2 and minute - 1 > live_s // 60:
            live.append(bar([1], minute=minute - 1, is_final=True, incomplete=False))
        if second >= live_s:
            live.append(bar([1], minute=minute, incomplete=minute == live_s // 60 and not is_seeded))
        delivered = [one for one in join.take(live, now_ns) if one.is_final]
        assert not any(one.incomplete for one in delivered)
        finals += map(start_ns_of, delivered)
        if answer is not None and rng.random() < 0.3:
            shown_ns = (now_ns - lag_s * S) // MINUTE * MINUTE
            within = join.settled(answer, [Range(shown_ns, now_ns + MINUTE)], now_ns)
            finals += range(within.start_ns, within.end_ns, MINUTE)
            join.on_delivered(answer, within, now_ns)
            answer = None
        answer = answer or join.question(now_ns)
    assert finals == list(range(T0 - 5 * MINUTE, T0 + 9 * MINUTE, MINUTE))
    assert join.is_joined
