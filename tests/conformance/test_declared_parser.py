"""Whatever the accelerator's parser accepts by a declaration, Python reads as the same rows."""

import gzip
import json
import random
import re
from dataclasses import replace
from decimal import Decimal

import pytest

from ingestors.engine.values import Listing
from ingestors.exchanges.corrections import corrected_side
from ingestors.exchanges.declared import fields as f
from ingestors.exchanges.declared.declaration import DeclaredBooks, DeclaredChannel, DeclaredQuotes, DeclaredTrades
from ingestors.exchanges.declared.forms import FeedForms
from ingestors.exchanges.declared.layout import layout_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.declared.templates import Unread
from ingestors.exchanges.definition import LiveSide
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.engine.ordering import Latest
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import BookChange, Messages, Subscribed, Trades
from relay.config.corrections import parse_correction
from relay.model.books.levels import PriceLevels
from relay.model.scaled import INT64_MAX
from relay.model.tickers import parse_ticker
from relay.protocol.envelope import decode_record
from relay.protocol.v1.book_pb2 import BookUpdate, Quote
from relay.protocol.v1.market_pb2 import Tick
from tests.support.feeds.declared_frames import DeclaredFrames
from tests.support.seeds import seeds

IngestLanes = pytest.importorskip("relay_accel._ticks").IngestLanes

EXCHANGES = ("BITGET", "BITSTAMP", "BYBIT", "GATE", "KRAKENFUTURES", "KUCOIN", "MEXC", "OKX", "UPBIT")
TICKER = "BTC/USD.OKX"
SYMBOL = "BTC-USD"
DECIMALS = 8, 8
TIME_NS = 1_709_251_100_123_000_000
RECEIVED_NS = 4_200_000_000 * 10**9
"""Later than any valid time, so that no lane declines a message for being early."""
TERMS = True, 0, INT64_MAX, False, False
ANY_LEAD = 0, 0
SEGMENT = definition_of("OKX").declarations[""]
SOCKET = SEGMENT.feeds[0].socket
ODD_VALUES = (
    *(b"null", b"true", b"false", b"[]", b"{}", b'""', b"[[]]", b'{"a":[1,{"b":null}]}', b"[" * 12 + b"]" * 12),
    *(b"0", b"-0", b"-0.0", b"1", b"2", b"-1", b"1.0", b"007", b"1e3", b"1E-7", b"2.5e+2", b"1e400", b"1.", b".5"),
    *(b'"0"', b'"-0"', b'"007"', b'"1e-7"', b'"1_0"', b'" 1"', b'"+1"', b'"-2.5"', b'"NaN"', b'"\\u0031"', b'"\xff"'),
    *(b"9223372036854775807", b"9223372036854775808", b'"9223372036854775807"', b"9" * 30, b"0." + b"0" * 18 + b"1"),
    *(b'"buy"', b'"sell"', b'"snapshot"', b'"block"', b'"delete"', '"é"'.encode(), b'"' + b"7" * 129 + b'"'),
    *(b"1709251100123456", b"1709251100", b'"1709251100123.4567891"', b"1709251100123.5", b"499999999999"),
    *(b'[["sell","1","2"]]', b'[{"price":1,"qty":2}]', b'[["1","2"],["3","4"]]', b"[[1,2,[3]]]", b'[["1"]]'),
)
SCALAR = re.compile(rb'(?<=[:,\[])(?:"[^"]*"(?!:)|[\w.+-]+)')
MEMBER = re.compile(rb'"[^"]*":(?:"[^"]*"|[\w.+-]+|\[\[.*?\]\]),')


def _own_forms(feed_type, message, **more):
    return FeedForms(feed_type(SOCKET, DeclaredChannel("own", message), **more), SEGMENT)


def _declared_forms():
    for exchange in EXCHANGES:
        for name, segment in definition_of(exchange).declarations.items():
            for at, feed in enumerate((*segment.feeds, *segment.captured)):
                if layout_of(forms := FeedForms(feed, segment)):
                    yield f"{exchange}:{name} {at} {feed.channel.name}", forms


def _distinct_forms():
    """Return each form once, although several segments may have it."""
    by_shape = {}
    for name, forms in _declared_forms():
        shape = forms.feed.socket.name, forms.feed.kind, forms.feed.channel.name, *forms.data[0].template.leaves
        by_shape.setdefault(shape, (name, forms))
    return dict(by_shape.values())


OWN_TRADE = (f.TIME_ISO, Unread(1), f.PRICE.unquoted, f.SIGNED_AMOUNT, f.TRADE_NUMBER, f.IS_BLOCK)
OWN_LEVEL = {"s": "x.$symbol.y", "t": f.TIME_SECONDS, "n": f.COUNTER, "p": f.PRICE, "q": f.SIGNED_AMOUNT, "no": None}
FORMS = _distinct_forms() | {
    "trades in arrays": _own_forms(DeclaredTrades, (7, [OWN_TRADE], "$symbol")),
    "signed levels": _own_forms(DeclaredBooks, OWN_LEVEL, depth=2),
    "undated quotes": _own_forms(DeclaredQuotes, {"s": "$symbol", "b": f.BIDS, "a": f.ASKS}),
}


class Parsers:
    """Both parsers of one market. Each message finds them in the same state."""

    def __init__(self, forms, symbol=SYMBOL, corrections=()):
        side = LiveSide("", lambda: DeclaredProtocol(forms), Latest, dialect=layout_of(forms))
        side = corrected_side(side, list(map(parse_correction, corrections)))
        self.kind = forms.feed.kind
        self.symbol = symbol
        self.lanes = IngestLanes(side.dialect, 1)
        self.protocol = side.make_protocol()
        step = Decimal("1e-8")
        listing = Listing(parse_ticker(TICKER), symbol, socket_symbol=symbol)
        self.protocol.subscribe([replace(listing, price_increment=step, amount_increment=step)])
        self.has_ids = "trade_id" in forms.data[0].template.names

    def is_accepted(self, data, usual=None, position=99):
        """Return whether the lane takes a message, which Python must then read alike.

        The lane expects whatever Python has found, or else the ``usual`` message.
        """
        events = self._events(data, position)
        positions = dict(self.protocol.positions)
        is_plain = len(events) == 1 and type(events[0]) in (Trades, Messages, BookChange)
        is_plain = is_plain and not getattr(events[0], "is_snapshot", False)
        if not is_plain and usual is None:
            return False
        [event] = events if is_plain else self._events(usual, position)
        found_positions = {TICKER: position}
        found = {"tick": self._trades, "quote": self._quotes, "book": self._deltas}[self.kind](
            event, data, found_positions
        )
        self.lanes.close(self.symbol)
        if found is None:
            assert found_positions == {TICKER: position}, data
            return False
        assert is_plain, (data, events)
        assert (found, found_positions) == (self._expected(event), positions), data
        return True

    def _events(self, data, position):
        self.protocol.positions[TICKER] = position
        return [event for event in self.protocol.on_message(data, RECEIVED_NS) if type(event) is not Subscribed]

    def _takes(self, data, positions):
        return self.lanes.take([data], 0, RECEIVED_NS, RECEIVED_NS, positions=positions)[0] == 1

    def _trades(self, event, data, positions):
        number = 1 if self.has_ids else min(event.trades[0].number, INT64_MAX - 100)
        self.lanes.open(self.symbol, TICKER, DECIMALS, number, 1, TERMS, 0 if self.has_ids else None)
        if not self._takes(data, positions):
            assert not self.lanes.drain(self.symbol, False)
            return None
        ticks = [decode_record(record[0])[1] for record in self.lanes.drain(self.symbol, False)]
        for tick in ticks:
            tick.ClearField("stamp")
        return ticks

    def _quotes(self, _event, data, positions):
        self.lanes.open_quotes(self.symbol, TICKER, DECIMALS, "", 1, TERMS, (1, None, None, 0, ANY_LEAD, None))
        if not self._takes(data, positions):
            return None
        quote = Quote.FromString(self.lanes.drain_quotes(self.symbol)[2])
        quote.number = 0
        return [quote]

    def _deltas(self, event, data, positions):
        previous = min(max(event.previous or 0, -1), INT64_MAX)
        start = 0, previous, 1, 0, 0, 0, INT64_MAX, INT64_MAX, ANY_LEAD
        self.lanes.open_book(self.symbol, TICKER, _small_book(), (0, INT64_MAX), 1, TERMS, start)
        if not self._takes(data, positions):
            return None
        [(framed, _)], _, _ = self.lanes.drain_book(self.symbol)
        return [BookUpdate.FromString(framed[4:])]

    def _expected(self, event):
        if type(event) is Messages:
            return list(event.messages)
        if type(event) is Trades:
            records = FeedRecordEncoder(TICKER, "", 1, 1)
            ticks = [Tick.FromString(records.tick(trade, is_backfill=False)[1:]) for trade in event.trades]
            for number, tick in enumerate(ticks if self.has_ids else (), 1):
                tick.trade_id = str(number)
            return ticks
        assert event.previous is not None
        assert event.verify is None
        levels = _small_book()
        levels.apply_json(event.bids, event.asks, event.depth)
        start = BookUpdate(ticker=TICKER).SerializeToString()
        return [BookUpdate.FromString(levels.take_delta(start, event.time_ns, RECEIVED_NS, event.sequence, 2))]


def _small_book():
    levels = PriceLevels(*DECIMALS)
    levels.apply_json(b'[["9","1"],["8","1"]]', b'[["20","1"],["21","1"]]', 0)
    return levels


def usual_message(forms):
    frames = DeclaredFrames(forms)
    if forms.feed.kind == "tick":
        trades = [(100, "10.5", "2", True), (101, "10.25", "0.003", False)]
        return frames.trades(SYMBOL, trades if frames.has_trade_lists else trades[:1], TIME_NS)
    sides = [[("10.5", "2")], [("11", "0.25")]]
    if forms.feed.kind == "book" and not frames.has_single_levels:
        sides = [[("10.5", "2"), ("9", "0")], [("11", "0.25"), ("20", "3")]]
    return frames.levels(SYMBOL, 100, sides, TIME_NS)


def shuffled(node, chance):
    if isinstance(node, list):
        return [shuffled(item, chance) for item in node]
    if isinstance(node, dict):
        return {key: shuffled(value, chance) for key, value in chance.sample(list(node.items()), len(node))}
    return node


def changed(data, chance):
    """Return a message with one change: of a value, of a member, or of a byte."""
    how = chance.randrange(7)
    spans = [found.span() for found in (SCALAR if how < 3 else MEMBER).finditer(data)]
    if how == 6 or not spans:
        at = chance.randrange(len(data) + 1)
        noise = bytes(chance.choices(b'019.,:"{}[]\\ \n\x0c-eTZ\xff\x00', k=chance.randrange(2)))
        return data[:at] + noise + data[at + chance.randrange(2) :]
    start, end = chance.choice(spans)
    old = data[start:end]
    odd = chance.choice(ODD_VALUES)
    key = old.partition(b":")[0]
    toggled = old.strip(b'"') if old.startswith(b'"') else b'"%b"' % old
    twice = chance.choice([old + key + b":" + odd + b",", key + b":" + odd + b"," + old])
    new = (odd, odd, toggled, chance.choice([b"", key + b":" + odd + b","]), twice, b'"new":' + odd + b"," + old)[how]
    return data[:start] + new + data[end:]


def count_accepted_changes(parsers, usual, chance, count):
    accepted = 0
    for _ in range(count):
        data = usual
        for _ in range(chance.choice([1, 1, 2, 3])):
            data = changed(data, chance)
        accepted += parsers.is_accepted(data, usual)
    return accepted


def test_every_busy_kind_of_a_declared_exchange_has_a_layout_but_upbits_whole_books():
    without = [
        (exchange, feed.kind)
        for exchange in EXCHANGES
        for segment in definition_of(exchange).declarations.values()
        for feed in segment.feeds
        if feed.kind in ("tick", "quote", "book") and layout_of(FeedForms(feed, segment)) is None
    ]
    assert without == [("UPBIT", "book")]


@pytest.mark.parametrize("name", FORMS)
def test_the_order_of_keys_and_white_space_do_not_matter(name):
    usual = usual_message(FORMS[name])
    parsers = Parsers(FORMS[name])
    chance = random.Random(name)
    for indent in (None, 1) * 5:
        assert parsers.is_accepted(json.dumps(shuffled(json.loads(usual), chance), indent=indent).encode())


@pytest.mark.parametrize("seed", seeds(0, new=49))
@pytest.mark.parametrize("name", FORMS)
def test_a_changed_message_is_declined_or_read_alike(name, seed):
    accepted = count_accepted_changes(Parsers(FORMS[name]), usual_message(FORMS[name]), random.Random(seed), 1_000)
    assert 30 < accepted < 800


def _real_messages(folder):
    for path in sorted(folder.glob("*/*.jsonl")):
        texts = (json.loads(line).get("message") for line in path.read_text().splitlines())
        yield from (text.encode() for text in texts if isinstance(text, str))
    for pattern in ("books/okx-*.gz", "books/bybit-*.gz", "width/[gku]*.gz", "width/bit[gs]*.gz"):
        for path in sorted(folder.glob(pattern)):
            lines = gzip.decompress(path.read_bytes()).splitlines()
            yield from (line.partition(b": ")[2] for line in lines[::7] if line[:1].isdigit())


def test_real_messages_and_their_changes_are_read_alike(recorded_data):
    messages = list(_real_messages(recorded_data))
    chance = random.Random(0)
    accepted = {}
    for name, forms in _declared_forms():
        form = forms.data[0]
        own = [data for data in messages if form.marker in data and form.is_named_in(data)]
        for data in own[:20] + own[20 :: 1 + len(own) // 15]:
            for symbol in form.symbols_in(data)[:1]:
                parsers = Parsers(forms, symbol)
                counts = re.findall(rb'"(?:seq|id|id_market)":(\d+)', data)
                if parsers.is_accepted(data):
                    count_accepted_changes(parsers, data, chance, 10)
                elif not any(parsers.is_accepted(data, position=int(count) - 1) for count in counts):
                    continue
                accepted.setdefault(name.partition(":")[0], set()).add(forms.feed.kind)
    assert accepted.keys() >= set(EXCHANGES)
    assert all(accepted[name] == {"tick", "quote", "book"} for name in ("BITGET", "BYBIT", "GATE", "KUCOIN"))


def test_a_field_that_is_read_in_its_own_way_is_left_to_python():
    doubled = replace(f.AMOUNT, read=lambda amount: str(2 * Decimal(amount)))
    trade = {"s": "$symbol", "t": f.TIME_MS, "p": f.PRICE, "q": f.AMOUNT, "b": f.IS_BUY, "i": f.TRADE_ID}
    assert layout_of(_own_forms(DeclaredTrades, trade | {"q": doubled})) is None
    rare = replace(f.IS_BLOCK, read=lambda word: word == "yes", json_type=str).optional
    parsers = Parsers(_own_forms(DeclaredTrades, trade | {"block": rare}))
    plain = b'{"s":"BTC-USD","t":1709251100123,"p":"1","q":"2","b":true,"i":"a"}'
    assert parsers.is_accepted(plain)
    assert not parsers.is_accepted(plain[:-1] + b',"block":"yes"}')


@pytest.mark.parametrize(
    ("corrections", "keys"),
    [
        (["data.px -> data.price"], {b'"px"': b'"price"'}),
        (["data -> rows", "arg.instId -> arg.id"], {b'"data"': b'"rows"', b'-all","instId"': b'-all","id"'}),
        (["data.*.px -> data.*.sz", "data.sz -> data.px"], {}),
    ],
)
def test_a_renamed_field_keeps_its_lane(corrections, keys):
    forms = FeedForms(SEGMENT.feeds[0], SEGMENT)
    usual = usual_message(forms)
    for old, new in keys.items():
        usual = usual.replace(old, new)
    parsers = Parsers(forms, corrections=[f"OKX trades field {one}" for one in corrections])
    assert parsers.is_accepted(usual)
    assert count_accepted_changes(parsers, usual, random.Random(0), 1_000) > 30


@pytest.mark.parametrize(
    "corrections",
    [
        ["field data.ts -> ts"],
        ["field data.px -> data.sz"],
        ["field data.0.px -> data.0.price"],
        ["field data -> rows", "field data.px -> data.price"],
        ["field data.px -> data.p", "field data.px -> data.price"],
        ["channel trades-all -> fills"],
    ],
)
def test_any_other_correction_leaves_the_messages_to_python(corrections):
    side = LiveSide("", lambda: None, Latest, dialect=layout_of(FeedForms(SEGMENT.feeds[0], SEGMENT)))
    assert corrected_side(side, [parse_correction(f"OKX trades {one}") for one in corrections]).dialect == ""
