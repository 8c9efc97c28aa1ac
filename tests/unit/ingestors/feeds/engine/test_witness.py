"""What a witness says about a silent channel."""

import pytest

from ingestors.feeds.engine.witness import BOOK_RULES, QUOTE_RULES, BestLevels, MuteChannelDetector, WitnessResult
from relay.model.scaled import INT64_MAX

S = 10**9
OWN = BestLevels.of((100, 5, 101, 5), (0, 0))
MORE = BestLevels.of((100, 6, 101, 5), (0, 0))
HIGHER = BestLevels.of((101, 5, 102, 5), (0, 0))


def watch(**options):
    return MuteChannelDetector(QUOTE_RULES, 0, **options)


def falls_mute_at(channel, shown, now_s):
    channel.on_other_channel_levels(OWN, shown, now_s * S, now_s * S)
    return channel.detect_mute((now_s + 2) * S, (now_s + 2) * S)


def test_levels_are_compared_by_value_and_an_empty_side_has_no_price():
    assert BestLevels.of((10_000, 50, 10_100, 50), (2, 1)) == OWN
    assert BestLevels.of((100, 5, 999, 0), (0, 0)) == BestLevels.of((100, 5, 0, 0), (0, 0))


def busy():
    channel = watch()
    for now_s in range(1, 11):
        channel.on_message((now_s - 1) * S, now_s * S)
    return channel


def test_a_busy_channels_silence_is_doubted_unless_a_witness_agrees():
    channel = busy()
    assert channel.doubted_from_ns == 40 * S
    channel.on_unanswered(13 * S)
    assert channel.doubted_from_ns == 20 * S
    channel.on_other_channel_levels(OWN, OWN, 15 * S, 16 * S)
    assert (channel.agreed_ns, channel.doubted_from_ns) == (15 * S, INT64_MAX)


def test_a_quiet_channels_silence_is_doubted_only_after_a_trade_or_far_beyond_its_usual_length():
    channel = watch()
    channel.on_unanswered(3 * S)
    assert channel.doubted_from_ns == INT64_MAX
    channel.on_message(99 * S, 100 * S)
    assert channel.doubted_from_ns == 900 * S
    channel.on_trade(105 * S)
    assert channel.doubted_from_ns == 130 * S


def test_a_witness_that_may_be_older_than_the_last_message_says_nothing():
    assert not falls_mute_at(watch(), HIGHER, 0)


def test_a_change_counts_once_the_connection_has_delivered_what_was_sent_then():
    channel = watch()
    channel.on_other_channel_levels(OWN, MORE, 5 * S, 5 * S)
    assert not channel.detect_mute(6 * S, 60 * S)
    assert channel.detect_mute(7 * S, 60 * S)


def test_a_message_ends_the_suspicion_but_a_market_that_returns_to_its_old_levels_does_not():
    channel = watch()
    channel.on_other_channel_levels(OWN, MORE, 5 * S, 5 * S)
    channel.on_other_channel_levels(OWN, OWN, 6 * S, 6 * S)
    assert (channel.is_suspected_mute, channel.agreed_ns) == (True, 0)
    channel.reset_silence(6 * S, 7 * S)
    assert not channel.is_suspected_mute


def test_where_amounts_are_not_followed_only_prices_count():
    channel = watch(has_amounts=False)
    for now_s in range(20):
        channel.on_trade(now_s * S)
    assert not falls_mute_at(channel, MORE, 5)
    assert falls_mute_at(channel, HIGHER, 10)


def test_a_difference_that_a_new_subscription_does_not_end_leaves_the_time_unproved():
    channel = watch()
    assert falls_mute_at(channel, MORE, 5)
    assert not falls_mute_at(channel, MORE, 20)
    assert channel.agreed_ns == 0


def test_a_channel_that_stays_mute_is_subscribed_ever_less_often():
    channel = watch()
    times = []
    for now_s in range(3, 3_000):
        channel.on_other_channel_levels(OWN, BestLevels(now_s, 0, 1, 0), now_s * S, now_s * S)
        channel.detect_mute(now_s * S, now_s * S)
        if channel.take_due_resubscription(now_s * S):
            times.append(now_s)
    assert times[:4] == [5, 15, 35, 75]
    assert times[-1] - times[-2] == 300


def test_after_a_mute_channel_a_run_begins_by_rest_only_if_the_market_is_quiet():
    channel = watch()
    assert channel.on_answer(None, OWN, S, S) is WitnessResult.PRESENT_STATE
    assert falls_mute_at(channel, MORE, 5)
    assert channel.take_due_resubscription(7 * S)
    assert channel.on_answer(None, MORE, 9 * S, 9 * S) is WitnessResult.NOTHING
    assert channel.on_answer(None, MORE, 19 * S, 19 * S) is WitnessResult.PRESENT_STATE


def test_rest_must_differ_twice_and_the_silence_is_doubted_meanwhile():
    channel = watch()
    channel.on_answer(OWN, MORE, 4 * S, 4 * S)
    assert (channel.detect_mute(7 * S, 7 * S), channel.is_overdue) == (False, True)
    channel.on_answer(OWN, HIGHER, 8 * S, 8 * S)
    assert channel.detect_mute(8 * S, 8 * S)


def test_rest_that_was_seen_to_lag_raises_no_second_suspicion():
    channel = watch()
    channel.on_answer(OWN, MORE, 4 * S, 4 * S)
    channel.on_answer(OWN, OWN, 8 * S, 8 * S)
    assert not channel.is_overdue
    channel.reset_silence(19 * S, 20 * S)
    channel.on_answer(OWN, MORE, 25 * S, 25 * S)
    assert not channel.is_suspected_mute


def test_rest_does_not_outweigh_a_book_that_agrees():
    channel = watch()
    channel.on_other_channel_levels(OWN, OWN, 4 * S, 4 * S)
    channel.on_answer(OWN, MORE, 5 * S, 5 * S)
    assert not channel.is_suspected_mute


def test_frozen_rest_proves_nothing_while_the_market_trades():
    channel = watch()
    for now_s in range(2, 7):
        channel.on_trade(now_s * S)
        channel.on_answer(OWN, OWN, now_s * S, now_s * S)
    assert channel.agreed_ns < 2 * S
    for now_s in (50, 51):
        channel.on_trade(now_s * S)
    assert channel.on_answer(None, OWN, 51 * S, 51 * S) is WitnessResult.NOTHING


def test_a_hidden_order_that_trades_now_and_then_raises_no_suspicion():
    channel = watch()
    for now_s in range(20, 400, 20):
        channel.on_trade(now_s * S)
        channel.on_answer(OWN, OWN, now_s * S, now_s * S)
    assert (channel.is_suspected_mute, channel.agreed_ns) == (False, 379 * S)


def test_a_few_trades_some_seconds_apart_do_not_outweigh_a_witness_that_agrees():
    channel = watch()
    for now_s in (10, 19, 28, 31, 32, 40):
        channel.on_trade(now_s * S)
    channel.on_answer(OWN, OWN, 41 * S, 41 * S)
    assert (channel.is_suspected_mute, channel.agreed_ns) == (False, 40 * S)


def test_rest_that_still_shows_what_the_channel_has_replaced_raises_no_alarm_and_begins_no_run():
    channel = watch()
    channel.on_answer(OWN, OWN, 10 * S, 10 * S)
    channel.reset_silence(59 * S, 60 * S)
    for now_s in range(63, 120, 3):
        channel.on_answer(MORE, OWN, now_s * S, now_s * S)
        assert not channel.detect_mute((now_s + 1) * S, (now_s + 1) * S)
    assert channel.is_overdue
    channel.reset_silence(0, 121 * S)
    assert channel.on_answer(None, OWN, 125 * S, 125 * S) is WitnessResult.NOTHING
    assert channel.on_answer(None, MORE, 135 * S, 135 * S) is WitnessResult.PRESENT_STATE


@pytest.mark.parametrize(("first", "sighting"), [(OWN, WitnessResult.PRESENT_STATE), (MORE, WitnessResult.NOTHING)])
def test_what_rest_has_accused_a_channel_with_begins_a_run_only_if_rest_had_reached_the_channel(first, sighting):
    channel = watch()
    for now_s, shown in ((4, first), (14, MORE), (18, MORE)):
        channel.on_answer(OWN, shown, now_s * S, now_s * S)
    assert channel.detect_mute(18 * S, 18 * S)
    assert channel.on_answer(None, MORE, 60 * S, 60 * S) is sighting


def test_no_run_begins_with_a_quote_that_the_book_contradicts():
    channel = watch()
    assert channel.on_answer(None, OWN, S, S, sibling=MORE) is WitnessResult.NOTHING
    assert channel.on_answer(None, MORE, 11 * S, 11 * S, sibling=MORE) is WitnessResult.PRESENT_STATE


@pytest.mark.parametrize("rules", [QUOTE_RULES, BOOK_RULES])
def test_hidden_trades_in_every_second_raise_an_alarm_only_after_half_a_minute_of_agreement(rules):
    channel = MuteChannelDetector(rules, 0)
    for now_s in range(300, 345):
        channel.on_trade(now_s * S)
        if channel.poll_due_ns(is_waiting=False) <= now_s * S:
            channel.on_polled(now_s * S)
            channel.on_answer(OWN, OWN, now_s * S, now_s * S)
        if channel.detect_mute(now_s * S, now_s * S):
            break
    assert channel.is_mute
    assert now_s >= 329


def test_frequent_trades_are_enough_where_nobody_answers():
    channel = watch()
    for now_s in range(2, 12):
        channel.on_trade(now_s * S)
    assert channel.detect_mute(11 * S, 11 * S)


def test_a_channel_that_each_subscription_cures_for_a_while_never_waits_for_the_next():
    channel = watch()
    for now_s in range(40, 2_000, 40):
        channel.reset_silence((now_s - 6) * S, (now_s - 5) * S)
        assert falls_mute_at(channel, BestLevels(now_s, 0, 1, 0), now_s)
        assert channel.take_due_resubscription((now_s + 2) * S)


def test_rest_that_keeps_disagreeing_is_as_good_as_no_answer():
    channel = watch()
    assert falls_mute_at(channel, MORE, 5)
    channel.reset_silence(19 * S, 20 * S)
    channel.on_trade(22 * S)
    channel.on_answer(OWN, MORE, 23 * S, 23 * S)
    assert (channel.is_suspected_mute, channel.doubted_from_ns) == (False, 30 * S)
