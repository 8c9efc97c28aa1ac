"""A user's corrections make an adapter, declared or not, read what the exchange now sends."""

import json

import pytest
from pydantic import ValidationError

from ingestors.captures.recorded_side import RecordedSide
from ingestors.engine.values import Listing
from ingestors.exchanges.corrections import corrected_side, corrected_url
from ingestors.feeds.engine.values import BadMessage
from ingestors.settings import IngestorSettings
from relay.config.corrections import parse_correction
from relay.model.tickers import parse_ticker

MS = 1_750_000_000_000
TRADE = {"T": MS, "S": "Buy", "v": "2", "p": "9", "i": "a"}


def opened(*corrections):
    first = parse_correction(corrections[0])
    source = {"exchange": first.exchange, "segment": first.segment or "", "kind": first.kind, "settings": {}}
    side = RecordedSide(source | {"corrections": corrections}).live
    protocol = side.make_protocol()
    listing = Listing(parse_ticker(f"A/B.{first.exchange}"), "AB", socket_symbol="AB")
    return side, protocol, b" ".join([protocol.endpoint([listing]).encode(), *protocol.subscribe([listing])])


def read(protocol, message):
    return protocol.on_message(json.dumps(message).encode(), MS * 10**6)[-1]


def test_a_renamed_channel_is_subscribed_and_read_and_so_are_its_former_messages():
    side, protocol, sent = opened("BINANCE book channel depth@100ms -> depth")
    assert (b"ab@depth" in sent, b"100ms" in sent, side.native_parser[0]) == (True, False, "")
    data = {"s": "AB", "E": MS, "U": 5, "u": 6, "b": [], "a": []}
    assert [read(protocol, {"stream": one, "data": data}).sequence for one in ("ab@depth", "ab@depth@100ms")] == [6, 6]


def test_a_renamed_channel_matches_only_messages_with_the_new_name():
    text = "BYBIT trades channel publicTrade -> trade"
    side = RecordedSide({"exchange": "BYBIT", "segment": "", "kind": "tick", "settings": {}, "corrections": [text]})
    protocol = side.live.make_protocol()
    protocol.subscribe([Listing(parse_ticker("A/B.BYBIT"), "AB", socket_symbol="AB")])
    side.matched.clear()
    read(protocol, {"topic": "publicTrade.AB", "data": [TRADE]})
    assert side.matched == set()
    read(protocol, {"topic": "trade.AB", "data": [TRADE]})
    assert side.matched == {parse_correction(text)}


def test_a_key_with_the_new_name_of_a_channel_is_left_alone():
    _, protocol, _ = opened("BYBIT trades channel publicTrade -> data")
    assert read(protocol, {"topic": "data.AB", "data": [TRADE]}).trades[0].price == 9


@pytest.mark.parametrize(
    ("fields", "changed"),
    [
        (["data.p -> data.price"], {"data": [TRADE | {"p": None, "price": "9"}]}),
        (["data.*.p -> data.*.fill.0"], {"data": [TRADE | {"p": None, "fill": ["9", "2"]}]}),
        (["data.T -> ts"], {"ts": MS, "data": [TRADE | {"T": None}]}),
        (["data.p -> data.v", "data.v -> data.p"], {"data": [TRADE | {"p": "2", "v": "9"}]}),
        (["data -> result.rows"], {"result": {"rows": [TRADE]}}),
        (["data.p -> data.price"], {"data": [TRADE]}),
    ],
)
def test_a_moved_field_is_read_from_its_new_place(fields, changed):
    _, protocol, _ = opened(*(f"BYBIT trades field {one}" for one in fields))
    [trade] = read(protocol, {"topic": "publicTrade.AB", **changed}).trades
    assert (trade.price, trade.amount, trade.time_ns) == (9, 2, MS * 10**6)


def test_mistyped_corrections_match_nothing_and_leave_the_feed_working():
    texts = ["channel pubilcTrade -> publicTrade", "field data.v -> data.szie", "field data.p -> data.price"]
    corrections = [parse_correction(f"BYBIT trades {text}") for text in texts]
    side = RecordedSide({"exchange": "BYBIT", "segment": "", "kind": "tick", "settings": {}}).live
    matched = set()
    protocol = corrected_side(side, corrections, matched.add).make_protocol()
    protocol.subscribe([Listing(parse_ticker("A/B.BYBIT"), "AB", socket_symbol="AB")])
    [trade] = read(protocol, {"topic": "publicTrade.AB", "data": [TRADE | {"price": "7"}]}).trades
    assert (trade.price, matched) == (7, {corrections[2]})


def test_a_moved_number_keeps_every_digit():
    _, protocol, _ = opened("BYBIT trades field data.p -> data.price")
    text = json.dumps({"topic": "publicTrade.AB", "data": [TRADE]}).replace('"p": "9"', '"price":0.123456789012345678')
    assert protocol.on_message(text.encode(), 0)[0].trades[0].price == 123456789012345678


def test_a_book_whose_check_has_gone_is_read_with_the_evidence_none():
    side, protocol, _ = opened("BYBIT book field data.u -> gone")
    change = read(protocol, {"topic": "orderbook.200.AB", "type": "delta", "ts": MS, "data": {"b": [], "a": []}})
    assert (change.sequence, change.previous, side.ordering.evidence) == (None, None, "none")


def test_a_book_that_joins_a_rest_snapshot_can_lack_its_link_but_not_its_number():
    def update(**numbers):
        return {"stream": "ab@depth@100ms", "data": {"s": "AB", "E": MS, "b": [], "a": [], **numbers}}

    _, protocol, _ = opened("BINANCE book field data.U -> gone")
    assert [read(protocol, update(u=number)).previous for number in (50, 70)] == [49, 50]
    _, protocol, _ = opened("BINANCE book field data.u -> gone")
    assert isinstance(read(protocol, update(U=50)), BadMessage)


def test_an_address_is_corrected_and_never_shown():
    correction = parse_correction("binance:usdm Trades address .com/ws->.com/market/ws?key=secret")
    assert corrected_url([correction], "wss://x.com/ws") == "wss://x.com/market/ws?key=secret"
    assert correction.public_text == "BINANCE:usdm trades address"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("BYBIT book u = id", "KIND address"),
        ("BYBT book field u -> id", "got BYBT"),
        ("BYBIT candles field u -> id", "got 'candles'"),
        ("BYBIT:swap book field u -> id", "spot, linear, inverse"),
        ("KRAKEN liquidation field u -> id", "with liquidation .none."),
        ('BYBIT book channel a -> b","op":"x', "leave out quotes"),
        ("BYBIT trades field data.i -> gone", "a field that replaces data.i"),
    ],
)
def test_a_wrong_correction_is_refused(text, error):
    with pytest.raises(ValidationError, match=error):
        IngestorSettings(corrections=(text,))


def test_corrections_that_contradict_each_other_are_refused():
    first = "OKX trades field data.px -> data.p"
    assert len(IngestorSettings(corrections=(first, "OKX trades field data.sz -> data.q")).corrections) == 2
    with pytest.raises(ValueError, match=r"one correction of a field, got .*data\.p' and .*data\.price'"):
        IngestorSettings(corrections=(first, "OKX trades field data.px -> data.price"))
