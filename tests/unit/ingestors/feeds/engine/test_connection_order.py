"""States keep the order of their connection, whatever their timestamps do."""

import json
from random import Random

import pytest

from ingestors.exchanges.kraken.books import KrakenQuoteProtocol
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import Latest, Merged
from ingestors.feeds.engine.positions import Positioned
from relay.model.times import format_ns
from relay.protocol.v1.book_pb2 import Quote
from relay.protocol.v1.contract_pb2 import DerivativeTicker
from tests.support.feeds.live import listing

MS = 10**6
T0 = 1_700_000_000_000 * MS


def engine_of(sequencer):
    engine = MessageEngine(sequencer, quiet_ns=0)
    engine.treat_messages_as_states()
    engine.on_connected()
    return engine


def ticker_stamps(seed, count=60):
    """As at Kraken, many changes keep the timestamp, and some step back."""
    random = Random(seed)
    stamps = [T0]
    for index in range(1, count):
        stamps.append(random.choice([T0 + index * 100 * MS] * 3 + [stamps[-1]] * 4 + [stamps[-1] - 3_921 * MS]))
    return stamps


def kraken_quotes(stamps, amounts, first=0):
    """Return what a connection gives that is subscribed from a change on."""
    protocol = KrakenQuoteProtocol()
    protocol.subscribe([listing("BTC/USD.KRAKEN", "BTC/USD", price_increment="1", amount_increment="1")])
    quotes = []
    for index in range(first, len(stamps)):
        row = {"symbol": "BTC/USD", "bid": 1, "bid_qty": amounts[index], "ask": 2, "ask_qty": 1}
        frame = {"channel": "ticker", "data": [row | {"timestamp": format_ns(stamps[index])}]}
        [event] = protocol.on_message(json.dumps(frame).encode(), T0 + index * 100 * MS + first)
        quotes += event.messages
    return quotes


def amounts_of_one_run(rows):
    assert [one.number - rows[0].number for one in rows] == list(range(len(rows)))
    return [one.bid_amount for one in rows]


def test_krakens_quotes_are_all_stored_and_have_no_exchange_time():
    amounts = [1, 2] * 30
    engine = engine_of(Positioned)
    _, fault = engine.on_messages(kraken_quotes(ticker_stamps(1), amounts), T0)
    rows = engine.take_rows()
    assert (amounts_of_one_run(rows), fault) == (amounts, "")
    assert all(one.timestamp == one.received_at for one in rows)


@pytest.mark.parametrize("overlap", [1, 2, 8])
def test_a_connection_to_kraken_is_replaced_without_a_lost_or_doubled_quote(overlap):
    amounts = list(range(1, 61))
    for stamps in map(ticker_stamps, range(40)):
        engine = engine_of(Positioned)
        engine.on_messages(kraken_quotes(stamps, amounts)[: 20 + overlap], T0)
        engine.on_messages(kraken_quotes(stamps, amounts, first=20), T0)
        assert amounts_of_one_run(engine.take_rows()) == amounts


def test_a_connection_to_kraken_that_is_far_behind_is_replaced_without_a_lost_quote():
    amounts = list(range(1, 211))
    stamps = [T0 + min(index, 199) * MS for index in range(210)]
    late = kraken_quotes(stamps, amounts)[:200]
    for quote in late:
        quote.received_at += 40_000 * MS
    sequencer = Positioned()
    both = [*late, *kraken_quotes(stamps, amounts, first=199)]
    assert [one.bid_amount for quote in both for one in sequencer.take(quote)] == amounts


@pytest.mark.parametrize(("overlap", "held"), [(1, 1), (2, 5), (8, 12), (8, 5), (3, 1)])
def test_a_feed_of_kraken_is_handed_over_within_its_run(overlap, held):
    amounts = list(range(1, 61))
    for stamps in map(ticker_stamps, range(40)):
        old = engine_of(Positioned)
        old.on_messages(kraken_quotes(stamps, amounts)[: 20 + overlap], T0)
        rows = old.take_rows()
        quotes = kraken_quotes(stamps, amounts, first=20)
        shadow = engine_of(Positioned)
        shadow.joiner.hold()
        shadow.on_messages(quotes[:held], T0)
        shadow.continue_after(rows[-1], rows[-1].timestamp, T0, is_whole=True)
        shadow.on_messages(quotes[held:], T0)
        assert amounts_of_one_run(rows + shadow.take_rows()) == amounts


@pytest.mark.parametrize("held", [10, 21, 30])
def test_a_feed_of_kraken_continues_one_of_0_5_0_whose_quotes_have_a_timestamp_and_no_position(held):
    amounts = list(range(1, 61))
    for stamps in map(ticker_stamps, range(40)):
        stamps[40:] = [stamp + 4_000 * MS for stamp in stamps[40:]]
        stamps[40] = T0 + 3_990 * MS
        last = kraken_quotes(stamps, amounts)[40]
        last.number = 7
        last.timestamp = stamps[40]
        last.ClearField("position")
        quotes = kraken_quotes(stamps, amounts, first=20)
        shadow = engine_of(Positioned)
        shadow.joiner.hold()
        shadow.on_messages(quotes[:held], T0)
        shadow.continue_after(last, last.timestamp, T0, is_whole=True)
        shadow.on_messages(quotes[held:], T0)
        assert amounts_of_one_run([last, *shadow.take_rows()]) == amounts[40:]


def test_a_standby_continues_the_run_of_a_connection_that_was_seconds_late():
    amounts = list(range(1, 61))
    stamps = ticker_stamps(1)
    last = kraken_quotes(stamps, amounts)[20]
    last.number = 7
    last.timestamp += 2_700 * MS
    last.received_at = last.timestamp
    shadow = engine_of(Positioned)
    shadow.joiner.hold()
    shadow.on_messages(kraken_quotes(stamps, amounts), T0)
    shadow.continue_after(last, last.timestamp, T0 + 6_000 * MS, is_whole=True)
    assert amounts_of_one_run([last, *shadow.take_rows()]) == amounts[20:]


def test_a_dated_quote_is_kept_if_it_returns_within_a_millisecond_or_steps_back():
    sent = [(5, 1), (5, 2), (5, 1), (5, 1), (3, 4), (6, 5)]
    quotes = [Quote(timestamp=T0 + ms * MS, received_at=T0 + 9 * MS, bid_amount=amount) for ms, amount in sent]
    engine = engine_of(Latest)
    engine.on_messages(quotes, T0, are_new=True)
    rows = engine.take_rows()
    assert amounts_of_one_run(rows) == [1, 2, 1, 4, 5]
    assert [(one.timestamp - T0) // MS for one in rows] == [5, 5, 5, 5, 6]


def test_a_field_of_a_derivative_ticker_counts_although_its_time_steps_back():
    sent = [DerivativeTicker(timestamp=T0 - ms * MS, received_at=T0 + MS, mark_price=str(ms)) for ms in (1, 2)]
    ready, _ = engine_of(Merged).on_messages(sent, T0, are_new=True)
    assert [one.mark_price for one in ready] == ["1", "2"]
