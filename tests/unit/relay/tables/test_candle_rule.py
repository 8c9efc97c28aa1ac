"""Trades against candles: the declared conventions, unknown ones, and faults that neither may hide."""

import gzip
import json
import random
from decimal import Decimal

import pytest

from relay.model.candles.conventions import conventions_of
from relay.model.ranges import ALL_TIME, Range, intersect, length_ns
from relay.tables import check_results
from relay.tables.rows.period_sums import PeriodSums
from relay.tables.verify.candles import StoredCandles, check_against_candles
from relay.tables.verify.findings import findings_of
from relay.tables.verify.probable_conventions import decided
from relay.tables.verify.verdicts import VerifiedDay
from tests.support.feeds.fills import (
    CONVENTIONS,
    MINUTE,
    MS,
    Fill,
    aggregated,
    bar_rows,
    candles_of,
    delayed,
    made_up_fills,
    trade_rows,
    with_blocks,
)
from tests.support.seeds import seeds

START_NS = 20_000 * 1_440 * MINUTE
PERPETUAL = "ABC/USDT:USDT.BINANCE"
PLAIN = "ABC/USDT.OKX"
SEEDS = pytest.mark.parametrize("seed", seeds(1, 2, new=40))


def compared(ticker, trades, candles):
    span = Range(trades[0].time_ns, trades[-1].time_ns)
    sums = PeriodSums(60, conventions_of(ticker))
    rows = trade_rows(ticker, trades)
    for at in range(0, len(rows), 700):
        sums.add(rows.slice(at, 700))
    covered = [Range(min(candles), max(candles) + MINUTE)]
    return check_against_candles(sums, StoredCandles(bar_rows(ticker, candles), covered), [span], span)


@SEEDS
@pytest.mark.parametrize("bursts", [1, 8])
@pytest.mark.parametrize("ticker", CONVENTIONS)
def test_a_declared_convention_is_no_difference(ticker, bursts, seed):
    trades, candles = CONVENTIONS[ticker](made_up_fills(seed, START_NS, 60, bursts=bursts))
    result = compared(ticker, trades, candles)
    assert result.differences == ()
    assert result.checked_ns >= 40 * MINUTE


@pytest.mark.parametrize("bursts", [1, 8])
@pytest.mark.parametrize("ticker", CONVENTIONS)
def test_each_convention_changes_the_candles_of_a_fixed_seed(ticker, bursts):
    """With a rare other seed, it happens to change none."""
    trades, candles = CONVENTIONS[ticker](made_up_fills(1, START_NS, 60, bursts=bursts))
    assert candles != candles_of(trades)


@SEEDS
@pytest.mark.parametrize("error", ["0.001", "-0.001"])
@pytest.mark.parametrize("ticker", CONVENTIONS)
def test_no_convention_hides_the_smallest_error_in_an_amount(ticker, error, seed):
    trades, candles = CONVENTIONS[ticker](made_up_fills(seed, START_NS, 60))
    wrong = random.Random(seed).choice([one for one in trades[400:-400] if not one.is_block])
    trades[trades.index(wrong)] = wrong._replace(amount=wrong.amount + Decimal(error))
    result = compared(ticker, trades, candles)
    assert wrong.time_ns // MINUTE * MINUTE in {one.time_ns for one in result.differences}
    assert result.moved is None


@pytest.mark.parametrize(("before_ms", "count"), [(8, 0), (101, 4)])
def test_only_an_aggregate_of_the_last_100_ms_reaches_into_the_next_minute(before_ms, count):
    fills = [Fill(START_NS + at * MINUTE + MS, Decimal(5), Decimal(20), True) for at in range(6)]
    first = Fill(START_NS + 3 * MINUTE - before_ms * MS, Decimal(5), Decimal(1), True)
    candles = candles_of(sorted([*fills, first, first._replace(time_ns=START_NS + 3 * MINUTE)]))
    assert len(compared(PERPETUAL, sorted([*fills, first._replace(amount=2)]), candles).differences) == count


def test_a_trade_that_the_candle_lacks_differs_unless_it_is_a_block_trade():
    fills = made_up_fills(1, START_NS, 5)
    unmarked = [one._replace(is_block=False) for one in with_blocks(fills)]
    result = compared("ABC/USD:ABC.DERIBIT", unmarked, candles_of(fills))
    assert {one.what for one in result.differences} >= {"low", "volume"}


def test_an_open_that_is_neither_the_first_price_nor_the_previous_close_differs():
    fills = made_up_fills(1, START_NS, 6)
    candles = candles_of(fills, opens_at_close=True)
    candles[START_NS + 3 * MINUTE]["open"] += Decimal("0.01")
    assert compared("ABC/USDT.BYBIT", fills, candles).differences[0].what == "open"


def test_real_fills_agree_with_their_aggregates_wherever_the_minutes_end(recorded_data):
    with gzip.open(recorded_data / "books" / "binance-usdm-btcusdt-2024.gz", "rt") as lines:
        events = [json.loads(line.partition(": ")[2])["data"] for line in lines if '@trade"' in line]
    real = [Fill(e["T"] * MS, Decimal(e["p"]), Decimal(e["q"]), not e["m"]) for e in events if e["X"] == "MARKET"]
    firsts = {one.time_ns for one in aggregated(real)}
    later = [one.time_ns for one in real[len(real) // 3 :] if one.time_ns not in firsts]
    for time_ns in later[:200:50]:
        fills = delayed(real, -time_ns % MINUTE)
        trades, candles = aggregated(fills), candles_of(fills)
        assert compared(PLAIN, trades, candles).differences
        assert compared(PERPETUAL, trades, candles).differences == ()
    del trades[len(trades) // 2]
    assert compared(PERPETUAL, trades, candles).differences


def verdicts(change, *, markets=5, delay_ms=30, minutes=30, **shape):
    """The exchange's candles count each trade a little later than its time."""
    days = []
    for seed in range(markets):
        fills = made_up_fills(seed, START_NS, minutes, **shape)
        result = compared(PLAIN, change(fills), candles_of(delayed(fills, delay_ms * MS)))
        days.append(
            VerifiedDay(f"M{seed}/USDT.OKX", "tick", Range(START_NS, START_NS + minutes * MINUTE), 9, "", (result,))
        )
    return days


def words(days):
    return {one.verdict for one in decided(days, [])}


def thinner(fills):
    return [one._replace(amount=one.amount * Decimal("0.999")) for one in fills]


@pytest.mark.parametrize("at_ends", [0.3, 1])
def test_differences_that_cancel_in_five_markets_are_a_probable_convention(at_ends):
    days = verdicts(list, at_ends=at_ends)
    assert words(days) == {"unchecked"}
    assert words(days[:4]) == words(decided(days, [])[:4]) == {"differs"}
    [alone] = decided(days[:1], days[1:])
    assert VerifiedDay.of_row(alone.as_row()) == alone
    assert (alone.has_probable_convention, alone.differing) == (True, [])


@pytest.mark.parametrize("witness", ["counts", "raw", "archive"])
def test_a_market_in_which_another_witness_differs_is_no_convention(witness):
    first, *others = verdicts(list, markets=6)
    result = check_results.CheckResult(witness, differences=(check_results.Difference(START_NS, "amount", "1", "2"),))
    assert [one.verdict for one in decided([first.with_result(result), *others], [])] == ["differs"] + 5 * ["unchecked"]
    assert words([first.with_result(result), *others[1:]]) == {"differs"}


@pytest.mark.parametrize("delay_ms", [0, 30])
@pytest.mark.parametrize(
    "fault",
    [
        thinner,
        lambda fills: fills[:500] + fills[501:],
        lambda fills: delayed(fills, MINUTE - 20 * MS),
        lambda fills: delayed(fills, 3 * MINUTE),
        lambda fills: [one._replace(price=one.price * Decimal("1.1")) for one in fills],
    ],
    ids=["amounts 0.1 % short", "a trade in 1,000 lost", "a minute late", "three minutes late", "prices 10 % high"],
)
def test_a_fault_in_all_markets_is_no_convention(fault, delay_ms):
    assert words(verdicts(fault, delay_ms=delay_ms, at_ends=0.2)) == {"differs"}


@pytest.mark.parametrize(("name", "factor"), [("amount", "100"), ("price", "1.1")])
def test_a_large_fault_in_the_first_compared_minute_is_no_convention(name, factor):
    def fault(fills):
        early = [one for one in fills if one.time_ns < START_NS + 2 * MINUTE]
        return [one._replace(**{name: getattr(one, name) * Decimal(factor)}) for one in early] + fills[len(early) :]

    assert words(verdicts(fault, at_ends=1)) == {"differs"}


def test_a_loss_shows_beside_a_convention_that_touches_every_minute():
    [day] = verdicts(thinner, markets=1, minutes=240, at_ends=1)
    assert day.results[0].moved is None


@pytest.mark.parametrize(
    ("witness", "minutes", "verdict"),
    [("candles", 31, "agrees"), ("candles", 30, "unchecked"), ("prices", 60, "unchecked"), ("sides", 60, "unchecked")],
)
def test_agrees_needs_a_witness_of_values_over_most_of_the_stored_time(witness, minutes, verdict):
    result = check_results.CheckResult(witness, (Range(0, minutes * MINUTE),), stored_ns=60 * MINUTE)
    assert VerifiedDay(PLAIN, "tick", Range(0, 1_440 * MINUTE), 9, "", (result,)).verdict == verdict


def shifted_market(seed, shift_ms, bursts):
    """Trades whose candles count them in the next or the previous minute if they are near its edge."""
    fills = made_up_fills(seed, START_NS, 40, bursts=bursts, at_ends=0.7)
    return fills, candles_of(delayed(fills, shift_ms * MS))


def daily_finding(result):
    [finding] = findings_of([VerifiedDay("ABC/USDT.BITGET", "tick", ALL_TIME, 9, "", (result,))])
    return finding


@SEEDS
@pytest.mark.parametrize("bursts", [1, 8, 300])
@pytest.mark.parametrize("shift_ms", [-500, 30, 1_900])
def test_candles_that_shift_trades_show_no_loss_in_a_sound_market(shift_ms, bursts, seed):
    result = compared(PLAIN, *shifted_market(seed, shift_ms, bursts))
    assert result.shifts_trades
    assert not result.shifted.short
    assert not daily_finding(result).lost


@SEEDS
@pytest.mark.parametrize("bursts", [1, 8, 300])
@pytest.mark.parametrize("shift_ms", [-500, 30, 1_900])
def test_candles_that_shift_trades_show_each_lost_one(shift_ms, bursts, seed):
    fills, candles = shifted_market(seed, shift_ms, bursts)
    inner = fills[len(fills) // 5 : -len(fills) // 5]
    at_an_edge = next(one for one in inner if one.time_ns % MINUTE > MINUTE - 50 * MS)
    lost = {at_an_edge, *random.Random(seed).sample(inner, 3)}
    result = compared(PLAIN, [one for one in fills if one not in lost], candles)
    finding = daily_finding(result)
    assert all(intersect(Range(one.time_ns, one.time_ns + 1), finding.lost) for one in lost)
    assert length_ns(finding.lost) < 2.5 * len(lost) * MINUTE
    assert result.moved is None
    assert check_results.CheckResult.of_dict(json.loads(json.dumps(result.as_dict()))) == result


@SEEDS
@pytest.mark.parametrize("bursts", [1, 8, 300])
def test_a_shift_that_is_too_long_to_be_explained_shows_no_loss(bursts, seed):
    assert not daily_finding(compared(PLAIN, *shifted_market(seed, 9_000, bursts))).lost


def test_a_minute_in_which_a_shifted_trade_makes_up_for_a_lost_one_is_not_checked():
    fills, _ = shifted_market(1, 30, 8)
    shifted = next(one for one in fills[600:] if one.time_ns % MINUTE > MINUTE - 30 * MS)
    minute_ns = shifted.time_ns // MINUTE * MINUTE
    trades = [one for one in fills if not minute_ns - MS * 30 <= one.time_ns < minute_ns + MINUTE]
    trades = sorted([*trades, shifted, shifted._replace(time_ns=minute_ns + MS)], key=lambda one: one.time_ns)
    lost = shifted._replace(time_ns=minute_ns + MINUTE // 2)
    candles = candles_of(delayed(sorted([*trades, lost], key=lambda one: one.time_ns), 30 * MS))
    result = compared(PLAIN, trades, candles)
    assert minute_ns not in {one.time_ns for one in result.differences}
    assert not intersect(Range(lost.time_ns, lost.time_ns + 1), daily_finding(result).agreeing)


@pytest.mark.parametrize(
    ("shift_ms", "lost_s", "shifted_s"),
    [
        pytest.param(300, -0.1, [], id="counted in the next minute"),
        pytest.param(-1_900, 1.5, [], id="counted in the previous minute"),
        pytest.param(1_000, 20, [59.5], id="made up for"),
        pytest.param(1_000, -0.1, [59.5, 119.5], id="made up for twice"),
        pytest.param(-1_000, 20, [0.5, -59.5, -119.5], id="made up for in earlier minutes"),
    ],
)
def test_a_loss_is_not_checked_in_a_market_that_is_too_quiet_to_show_its_shift(shift_ms, lost_s, shifted_s):
    def fill_at(seconds):
        return Fill(START_NS + 20 * MINUTE + round(1_000 * seconds) * MS, Decimal(7), Decimal(1), taker_buy=True)

    trades = sorted(map(fill_at, [*range(-1_170, 1_200, 60), *shifted_s]))
    lost = fill_at(lost_s)
    result = compared(PLAIN, trades, candles_of(delayed(sorted([*trades, lost]), shift_ms * MS)))
    agreeing = daily_finding(result).agreeing
    assert not result.shifts_trades
    assert not intersect(Range(lost.time_ns, lost.time_ns + 1), agreeing)
    assert length_ns(agreeing) > 33 * MINUTE


def test_a_shift_is_explained_although_the_candles_sum_binary_floats():
    fills, _ = shifted_market(1, 30, 8)
    candles = candles_of(delayed(fills, 30 * MS), has_noise=True)
    assert len(compared("ABC/USD.COINBASE", fills[:500] + fills[501:], candles).shifted.short) == 1


@SEEDS
@pytest.mark.parametrize("shift_ms", [-1_500, 400])
def test_whole_amounts_that_explain_much_by_chance_show_no_loss_in_any_short_window(shift_ms, seed):
    fills = [one._replace(amount=one.amount // 2 + 1) for one in made_up_fills(seed, START_NS, 40, bursts=30)]
    candles = candles_of(delayed(fills, shift_ms * MS))
    for first in range(1, 30):
        span = Range(START_NS + first * MINUTE, START_NS + (first + 9) * MINUTE)
        sums = PeriodSums(60, conventions_of(PLAIN))
        sums.add(trade_rows(PLAIN, [one for one in fills if span.start_ns <= one.time_ns < span.end_ns]))
        result = check_against_candles(sums, StoredCandles(bar_rows(PLAIN, candles), [span]), [span], span)
        assert result.shifted.unexplained == ()
