"""A connection that is replaced while it is quiet, stalled or late."""

import pytest
from msgspec.structs import replace

from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.quotes import BookQuotes
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.freshness import ConnectionFreshness
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import DistinctEvents, Latest, Rising
from ingestors.feeds.engine.values import (
    BadMessage,
    BookChange,
    Connected,
    ConnectionAssigned,
    Disconnected,
    Leave,
    LostCause,
    Messages,
    Replaced,
    Subscribed,
    Trades,
)
from relay.model.books.journal import BookJournal
from relay.model.books.validity import MUTE
from relay.model.kinds.registry import KINDS
from tests.support.feeds.book_world import Kept
from tests.support.feeds.live import SECOND_NS
from tests.unit.ingestors.feeds.engine.plans import trades
from tests.unit.ingestors.feeds.engine.test_connection_plan import A0, _connected

GAP = [Disconnected(A0, LostCause.SILENCE), Connected(A0)]


def replacing(markets=1, silent_seconds=1, before=lambda *_: None, **changes):
    """The successor has confirmed the first market, and the old connection has just been pinged."""
    exchange, old = _connected(*range(markets), **changes)
    before(exchange, old)
    exchange.say(old, Leave(LostCause.DISCONNECT, "planned", is_planned=True))
    exchange.tick(silent_seconds, alive=False)
    new = exchange.open()
    exchange.say(new, Subscribed(A0))
    exchange.tick(alive=False)
    exchange.told.clear()
    return exchange, old, new


def trade(number, time_ns):
    return Trades(A0, [replace(trades(A0, number).trades[0], time_ns=time_ns)])


def message(number, time_ns):
    return Messages(A0, [KINDS["quote"].message(ticker=A0, sequence=number, timestamp=time_ns)])


def test_a_quiet_connection_proves_no_time_until_it_has_answered_and_then_leaves_no_gap():
    exchange, old, new = replacing()
    silent_from_ns = exchange.now_ns - 11 * exchange.step_ns
    exchange.tick(2.5, alive=False)
    exchange.say(new)
    assert (exchange.closed, exchange.pings, exchange.plan.alive_ns(A0)) == ([], [old], silent_from_ns)
    assert exchange.plan.is_held(new)
    exchange.tick()
    assert (exchange.closed, exchange.told, exchange.plan.alive_ns(A0)) == ([old], [], exchange.now_ns)
    assert not exchange.plan.is_held(new)


@pytest.mark.parametrize("event", [trade, message])
@pytest.mark.parametrize("answers", [True, False])
def test_the_successors_events_follow_the_old_connections_or_a_gap(event, answers):
    exchange, old, new = replacing()
    late, prompt = event(1, exchange.now_ns - SECOND_NS), event(9, exchange.now_ns)
    exchange.say(new, prompt)
    exchange.say(old, late)
    exchange.tick(3, alive=answers)
    assert exchange.told == ([late, prompt] if answers else [late, *GAP, prompt])
    assert exchange.closed == [old]


@pytest.mark.parametrize(("lag_seconds", "clock_seconds", "gap"), [(5, 0, GAP), (1, 0, []), (0, 60, [])])
def test_a_pong_that_overtakes_late_trades_is_told_from_a_wrong_clock(lag_seconds, clock_seconds, gap):
    exchange, old, new = replacing()
    for number in range(1, 40):
        true_ns = exchange.now_ns - clock_seconds * SECOND_NS
        exchange.say(old, trade(number, true_ns - lag_seconds * SECOND_NS))
        exchange.say(new, trade(number + 10 * lag_seconds, true_ns))
        exchange.tick()
    assert [one for one in exchange.told if not isinstance(one, Trades)] == gap


def test_a_connection_that_was_given_up_is_ignored_while_other_markets_keep_it_open():
    exchange, old, _ = replacing(markets=2)
    exchange.tick(3, alive=False)
    exchange.say(old, Subscribed(A0), trade(1, 1), message(1, 1))
    assert (exchange.told, exchange.closed) == (GAP, [])


def test_the_end_of_the_old_connection_releases_what_waits_after_a_gap():
    exchange, old, new = replacing()
    exchange.say(new, trade(9, 1))
    exchange.lose(old)
    assert exchange.told == [Disconnected(A0, LostCause.DISCONNECT), Connected(A0), trade(9, 1)]


def test_the_end_of_the_successor_leaves_the_feed_to_the_old_connection():
    exchange, old, new = replacing()
    exchange.say(new, trade(9, 1))
    exchange.lose(new)
    exchange.tick(4, alive=False)
    exchange.say(old, trade(1, 1))
    assert exchange.told == [trade(1, 1)]


@pytest.mark.parametrize(("silent_seconds", "count"), [(1, 1), (4, 0)])
def test_a_state_of_a_connection_in_doubt_is_dropped_once_the_successor_has_joined(silent_seconds, count):
    exchange, old, _ = replacing(silent_seconds=silent_seconds, rules=PlanRules(tracks_freshness=True))
    exchange.say(old, message(1, 1))
    assert len(exchange.told) == count


@pytest.mark.parametrize("event", [trade, message])
@pytest.mark.parametrize("clock_seconds", [-30, 0, 30])
@pytest.mark.parametrize(("lag_seconds", "gap"), [(0, []), (5, GAP)])
def test_a_sparse_markets_last_event_shows_the_lag_whatever_the_clock(event, clock_seconds, lag_seconds, gap):
    def before(exchange, old):
        for number, seconds in enumerate((clock_seconds, clock_seconds + lag_seconds), 1):
            exchange.say(old, event(number, exchange.now_ns - seconds * SECOND_NS))
            exchange.tick(8)

    exchange, old, _ = replacing(before=before)
    exchange.tick(3)
    assert (exchange.told, exchange.closed) == (gap, [old])


def replacing_quotes():
    def before(exchange, old):
        exchange.tick()
        exchange.say(old, message(1, exchange.now_ns))

    return replacing(before=before, rules=PlanRules(tracks_freshness=True))


@pytest.mark.parametrize(("answers", "gap"), [(True, []), (False, [Disconnected, Connected])])
def test_quotes_wait_for_the_old_connection_until_it_is_in_doubt(answers, gap):
    exchange, _, new = replacing_quotes()
    exchange.say(new, message(9, exchange.now_ns))
    assert exchange.told == []
    exchange.tick(2, alive=answers)
    assert list(map(type, exchange.told)) == [*gap, ConnectionAssigned, Messages]


def test_prompt_quotes_prove_a_connection_that_answers_no_pings():
    def quote(exchange, old):
        exchange.say(old, message(1, exchange.now_ns))

    exchange, old, _ = replacing(before=quote, rules=PlanRules(tracks_freshness=True))
    for _ in range(3):
        quote(exchange, old)
        exchange.tick(1, alive=False)
    assert list(map(type, exchange.told)) == [Messages, Messages, Messages, ConnectionAssigned]


def test_quotes_return_to_the_old_connection_when_the_successor_ends():
    exchange, old, new = replacing_quotes()
    exchange.tick(1.5)
    exchange.lose(new)
    assert list(map(type, exchange.told)) == [ConnectionAssigned, BadMessage]
    exchange.do(exchange.plan.resubscribe(A0, exchange.now_ns))
    exchange.say(old, Subscribed(A0))
    assert exchange.told[-2].freshness.connection == old


def test_a_liquidation_that_the_successor_repeats_after_a_gap_is_published_once():
    engine = MessageEngine(DistinctEvents, quiet_ns=SECOND_NS)
    published = []
    for received_ns in (2 * SECOND_NS, 40 * SECOND_NS):
        engine.on_connected()
        event = KINDS["liquidation"].message(ticker=A0, timestamp=SECOND_NS, received_at=received_ns)
        published += engine.on_messages([event], received_ns)[0]
        engine.on_interrupted()
    assert len(published) == 1


def test_a_pong_that_waits_in_the_ingestors_own_backlog_causes_no_gap():
    exchange, old, new = replacing()
    exchange.say(new, trade(9, 1))
    exchange.now_ns += 5 * SECOND_NS
    exchange.do(exchange.plan.on_timer(exchange.now_ns, is_behind=True))
    assert exchange.told == []
    exchange.pong(old)
    exchange.do(exchange.plan.on_timer(exchange.now_ns, is_behind=True))
    assert exchange.told == [trade(9, 1)]


def test_an_ingestor_that_stays_behind_holds_a_bounded_number_of_events():
    exchange, _, new = replacing()
    event = trade(9, 1)
    for _ in range(100_000):
        exchange.say(new, event)
    exchange.do(exchange.plan.on_timer(exchange.now_ns, is_behind=True))
    assert exchange.told[:3] == [*GAP, event]
    assert len(exchange.told) == 100_002


def test_a_feed_hears_of_a_replacement_before_its_socket_has_had_a_trade():
    exchange, _, _ = replacing(rules=PlanRules(has_local_numbers=True))
    exchange.tick()
    assert exchange.told == [Replaced(A0)]


def following_quotes(ordering, proof):
    engine = MessageEngine(ordering, quiet_ns=SECOND_NS)
    engine.treat_messages_as_states()
    engine.on_connection_assigned(proof)
    engine.on_connected()
    return engine


def published(engine, *sequences):
    times = {one: 100 * SECOND_NS + one * 10**8 for one in sequences}
    quotes = [KINDS["quote"].message(sequence=one, timestamp=at, received_at=at + 1) for one, at in times.items()]
    return [quote.sequence for quote in engine.on_messages(quotes, 200 * SECOND_NS)[0]]


def test_a_doubt_that_begins_as_the_successor_joins_ends_the_run():
    old = ConnectionFreshness(0, 1)
    engine = following_quotes(Rising, old)
    published(engine, 1)
    assert old.check(3 * SECOND_NS)
    assert engine.on_connection_assigned(ConnectionFreshness(3 * SECOND_NS, 2))
    assert (published(engine, 9), engine.gap_count) == ([9], 1)


@pytest.mark.parametrize("ordering", [Rising, Latest])
def test_held_quotes_do_not_step_back_behind_the_last_one_of_the_old_connection(ordering):
    engine = following_quotes(ordering, ConnectionFreshness(0, 1))
    published(engine, 1, 2, 3)
    engine.on_interrupted()
    engine.on_connected()
    assert published(engine, 1, 2, 3, 4) == [3, 4]


def test_trades_without_ids_of_an_ended_subscription_do_not_confirm_the_next():
    exchange, number = _connected(0, rules=PlanRules(has_local_numbers=True))
    exchange.plan.resubscribe(A0, exchange.now_ns)
    exchange.told.clear()
    exchange.say(number, trades(A0, 1))
    exchange.say(number, Subscribed(A0))
    exchange.say(number, trades(A0, 3))
    assert exchange.told == [Connected(A0), trades(A0, 3)]


@pytest.mark.parametrize(("was_mute", "amount", "reasons"), [(True, 2, [MUTE]), (True, 1, []), (False, 2, [])])
def test_a_snapshot_that_differs_after_a_connection_with_mute_channels_ends_the_run(was_mute, amount, reasons):
    kept = Kept("A/B.X", (0, 0), is_fetched=False, count=lambda _: None)
    for number, bids in enumerate((b"[[1,1]]", b"[[1,%d]]" % amount), 1):
        time_ns = (1_750_000_000 + 8 * number) * 10**9
        freshness = ConnectionFreshness(0, number)
        kept.engine.on_connection_assigned(freshness)
        kept.engine.on_change(BookChange("A/B.X", bids, b"[[3,1]]", time_ns, time_ns, True, connection=number))
        freshness.has_mute_channel = was_mute
    assert (kept.reasons, kept.journal.levels.best()[1]) == (reasons, amount)


@pytest.mark.parametrize(("was_mute", "first", "gaps"), [(True, 50, 1), (True, 1, 0), (True, 2, 0), (False, 50, 0)])
def test_a_new_quote_after_a_silence_on_a_connection_with_mute_channels_ends_the_run(was_mute, first, gaps):
    old = ConnectionFreshness(0, 1)
    engine = following_quotes(Rising, old)
    published(engine, 1)
    engine.on_witnessed(100 * SECOND_NS, is_doubted=False)
    old.has_mute_channel = was_mute
    engine.on_connection_assigned(ConnectionFreshness(0, 2))
    assert (engine.expected is None) == was_mute
    published(engine, first)
    assert (published(engine, 70), engine.gap_count) == ([70], gaps)


@pytest.mark.parametrize("was_mute", [True, False])
def test_quotes_of_a_book_that_was_mute_have_a_gap_although_its_best_levels_are_the_same_again(was_mute):
    journal = BookJournal("A/B.X", store=lambda _: None)
    engine = BookEngine(journal, (0, 0))
    quotes = BookQuotes("A/B.X", journal)
    seen = []
    for number, asks in (1, b"[[3,1],[4,1]]"), (2, b"[[3,1],[4,2]]"):
        freshness = ConnectionFreshness(0, number)
        engine.on_connection_assigned(freshness)
        time_ns = number * 10 * SECOND_NS
        engine.on_change(BookChange("A/B.X", b"[[2,1]]", asks, time_ns, time_ns, True, connection=number))
        freshness.has_mute_channel = was_mute
        seen.append((quotes.has_gap, quotes.take() is not None))
    assert seen == [(False, True), (was_mute, was_mute)]
