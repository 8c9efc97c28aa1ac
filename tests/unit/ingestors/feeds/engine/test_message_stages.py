"""The stages of feeds, each by itself."""

from ingestors.feeds.engine.books.replacement import ReplacementMessages
from ingestors.feeds.engine.books.schedule import BookAction, SnapshotSchedule
from ingestors.feeds.engine.freshness import SILENT, ConnectionFreshness
from ingestors.feeds.engine.joining import TradeJoiner
from ingestors.feeds.engine.lag import FeedLag
from ingestors.feeds.engine.messages.joiner import MessageJoiner
from ingestors.feeds.engine.messages.numbering import Numbering
from ingestors.feeds.engine.messages.order import MessageOrder
from ingestors.feeds.engine.messages.staleness import StateStaleness
from ingestors.feeds.engine.ordering import Latest, Rising
from ingestors.feeds.engine.quiet import QuietTimeTracker
from ingestors.feeds.engine.resumption import local_resumption
from ingestors.feeds.engine.values import BookChange, Connected, LiveTrade, Stalled, Trades
from relay.model.books.validity import TimestampCheck
from relay.protocol.v1.book_pb2 import Quote
from relay.protocol.v1.work_pb2 import FeedCut, RealtimeParams

S = 10**9
T0 = 1_700_000_000 * S


def quote(second, *, ahead_s=0):
    return Quote(sequence=second, timestamp=T0 + (second + ahead_s) * S, received_at=T0 + second * S + 1)


def order_of_states(strategy):
    order = MessageOrder(strategy)
    order.timestamps = TimestampCheck()
    return order


def test_a_time_from_the_future_is_passed_on_as_suspect_and_hides_no_later_state():
    order = order_of_states(Latest)
    passed = []
    for message in (quote(1), quote(2), quote(3, ahead_s=100), quote(4)):
        order.check_time(message)
        passed += [(one.timestamp, order.is_suspect) for one in order.take(message, T0 + 2 * S)]
    assert passed == [(T0 + S, False), (T0 + 2 * S, False), (T0 + 103 * S, True), (T0 + 4 * S, False)]


def test_a_clock_that_was_set_back_makes_no_time_suspect_after_a_reconnect():
    check = TimestampCheck()
    for second in range(4):
        check.check_next(T0 + second * S, T0 + second * S + 1)
    check.follow_connection(480 * S)
    check.follow_connection(None)
    check.check_next(T0 + 10 * S, T0 - 470 * S)
    assert not check.is_suspect


def test_a_suspect_state_is_stored_only_once_it_is_confirmed():
    for is_confirmed, stored, gaps in ((True, [3], 0), (False, [], 1)):
        order = order_of_states(Latest)
        numbering = Numbering(order, QuietTimeTracker())
        order.timestamps.is_suspect = True
        numbering.number(quote(3), T0)
        assert (numbering.take_rows(), numbering.is_whole) == ([], False)
        numbering.resolve_suspect_messages(is_confirmed=is_confirmed)
        assert ([row.sequence for row in numbering.take_rows()], numbering.gap_count) == (stored, gaps)


def test_a_joiner_skips_to_the_predecessors_last_message_and_knows_what_it_has_evicted():
    joiner = MessageJoiner(order_of_states(Rising))
    joiner.hold()
    for second in range(1, 41):
        joiner.add(quote(second))
    assert [joiner.holds_all_after(quote(second), 0) for second in (8, 9)] == [False, True]
    last = quote(37)
    held = joiner.release(last, last.timestamp)
    assert [one.sequence for one in held if joiner.admits(one, last, is_unbroken=True)] == [38, 39, 40]


def test_held_trades_begin_anew_at_an_interruption():
    first, second = (Trades("T", [LiveTrade(number, T0, 1, 0, 1, 0, True, T0)]) for number in (1, 2))
    joiner = TradeJoiner()
    assert not joiner.takes(first, 0)
    joiner.hold()
    assert [joiner.takes(one, 0) for one in (first, Stalled("T"), Connected("T"), second)] == [True, False, False, True]
    assert (joiner.interruptions, joiner.release()) == (1, [second])


def test_a_withheld_state_comes_once_when_the_doubt_has_ended():
    freshness = ConnectionFreshness(0)
    staleness = StateStaleness()
    staleness.follow(freshness)
    staleness.suppressed = state = quote(1)
    assert (staleness.check(3 * S, ""), staleness.reason) == (None, SILENT)
    freshness.on_frame(3 * S)
    assert [staleness.check(4 * S, ""), staleness.check(4 * S, "")] == [state, None]
    assert (staleness.check(4 * S, "delisted"), staleness.reason) == (None, "delisted")


def test_after_three_failed_fetches_a_book_subscribes_again():
    schedule = SnapshotSchedule(is_fetched=True)
    schedule.on_connected(0)
    actions = []
    for now_ns in range(0, 40 * S, 10 * S):
        actions.append(schedule.take_action(now_ns, is_valid=False))
        schedule.on_failed()
        schedule.on_invalid(now_ns, was_valid=False)
        assert schedule.take_action(now_ns, is_valid=False) is None
    assert actions == [BookAction.FETCH] * 3 + [BookAction.RESUBSCRIBE]


def test_a_snapshot_does_not_wait_for_a_clock_that_was_set_back():
    schedule = SnapshotSchedule(is_fetched=True)
    schedule.on_connected(480 * S)
    assert schedule.take_action(S, is_valid=False) is BookAction.FETCH


def test_the_deltas_of_a_connection_that_is_ahead_wait_until_the_book_has_reached_them():
    replacement = ReplacementMessages()
    delta = BookChange("T", b"", b"", T0, T0, sequence=8, previous=7)
    replacement.buffer_future_delta(delta)
    assert [replacement.pop_applicable_delta(sequence) for sequence in (6, 7, 8)] == [None, delta, None]


def test_a_lag_begins_at_the_limit_and_ends_at_half_of_it_but_not_without_a_connection():
    lag = FeedLag(4 * S, 0)
    steps = [(4, True), (5, True), (3, True), (0, False), (2, True)]
    changes = [lag.take(lag_s * S, 10 * S, is_connected=is_connected) for lag_s, is_connected in steps]
    assert (changes, lag.age_ms) == ([False, True, False, False, True], 2_000)


def test_local_numbers_go_on_from_the_furthest_of_the_manager_this_process_and_a_cut():
    asked = RealtimeParams(resume_after_trade_id="10", resume_after_time=1, resume_until_time=2)
    assert [local_resumption(asked, published)[0] for published in ((9, 7), (11, 7))] == [(10, 1, 2), (11, 7, 7)]
    asked.cut.CopyFrom(FeedCut(number=12, time=8, until=9, last=b"a\nb"))
    assert [local_resumption(asked, published)[0] for published in ((11, 7), (13, 9))] == [(12, 8, 9), (13, 9, 9)]
