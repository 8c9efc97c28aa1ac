"""Every other kind that an adapter declares, live or past, gives the values of the simulated market.

A new adapter is tested by registering. A new kind fails until it has a check here.
"""

import random
import re
from dataclasses import replace
from decimal import Decimal

import aiohttp
import pytest

from ingestors.clock import system_clock
from ingestors.exchanges.ccxt.rest import CcxtAdapter
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.with_sockets import coded_errors, rest_through_ccxt
from ingestors.exchanges.definition import AdapterContext, BookSync, SteadyState
from ingestors.exchanges.past.port import PastTask
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.books.schedule import BookAction
from ingestors.feeds.engine.values import BadMessage, BookChange, Leave, Messages, Refused, Subscribed
from ingestors.simulation.contract_state import (
    funding_rate,
    interest_samples,
    mark_price,
    open_interest,
    price_candles,
)
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.stand_in import stand_ins
from relay.model.books.evidence import BookEvidence
from relay.model.exchanges import facts_of
from relay.model.kinds.registry import KINDS, QUOTE
from relay.model.ranges import Range, union
from relay.model.scaled import from_scaled
from relay.observability import Counters
from relay.protocol.past_rows import covered_ranges
from tests.conformance.test_adapters import NOON, next_frame, open_api, subscribed
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.book_world import Kept
from tests.support.feeds.books import step_levels
from tests.support.feeds.ingestors import MINUTE_NS, no_jitter

STEP_NS = 100_000_000


def declared(side):
    """Return each stand-in, with a market of each of its segments, and each kind that the segment declares."""
    cases = []
    for api, (exchange, stand_in) in stand_ins().items():
        tickers = [f"{symbol}.{exchange}" for symbol in stand_in.symbols]
        for segment, ticker in {segment_of(one): one for one in reversed(tickers)}.items():
            kinds = getattr(definition_of(exchange).of_segment(segment), side)
            # Trades have their own tests, and so have the books of archives.
            others = ("tick", "book") if side == "past" else ("tick",)
            cases += [(api, ticker, kind) for kind in kinds if kind not in others]
    return pytest.mark.parametrize(("api", "ticker", "kind"), cases)


def true_levels(source, now_ns, depth):
    return step_levels(source.book.state(source.book.position_at(now_ns)), depth)


class Feed:
    """One subscription at a stand-in whose clock the test sets."""

    def __init__(self, socket, protocol, side, listing, source, now):
        self.socket, self.protocol, self.side, self.listing = socket, protocol, side, listing
        self.source, self.now = source, now
        self.frames, self.events = [], []

    async def receive(self, wanted):
        self.frames.append(await next_frame(self.socket, self.events, wanted))
        events = self.protocol.on_message(self.frames[-1], self.now[0])
        assert not [event for event in events if isinstance(event, BadMessage | Refused | Leave)]
        self.events += events
        return events

    def messages(self):
        return [one for event in self.events if isinstance(event, Messages) for one in event.messages]


async def check_book(feed, depth=5):
    """The book equals the market's after each of some steps."""
    scale = Scale.of(feed.listing)
    fetch = feed.side.ordering.fetch
    decimals = scale.price_decimals, scale.amount_decimals
    kept = Kept(scale.ticker, decimals, is_fetched=fetch is not None, count=lambda _: None)
    kept.engine.on_connected(feed.now[0])

    def apply(events):
        for event in events:
            if isinstance(event, BookChange):
                kept.engine.on_change(event)

    def levels():
        if (book := kept.journal.levels) is None:
            return None
        sides = (book.side(is_ask, 0, depth) for is_ask in (False, True))
        return tuple([tuple(map(from_scaled, level, book.decimals, strict=False)) for level in side] for side in sides)

    apply(feed.events)
    while fetch is not None and levels() is None:
        assert feed.now[0] < NOON + 100 * STEP_NS, f"expected a book from the snapshot, got {kept.reasons}"
        feed.now[0] += STEP_NS
        apply(await feed.receive("an update"))
        if kept.engine.has_deadline and kept.engine.on_timer(feed.now[0]) is BookAction.FETCH:
            kept.engine.on_fetched(await fetch(feed.listing))
    for _ in range(5):
        feed.now[0] += STEP_NS
        wanted = true_levels(feed.source, feed.now[0], depth)
        while levels() != wanted:
            apply(await feed.receive(f"the book {wanted}"))


async def check_quote(feed):
    if isinstance(feed.side.ordering, BookSync):
        return await check_book(feed, 1)

    def newest():
        if not feed.messages():
            return None
        quote = QUOTE.value(QUOTE, feed.messages()[-1])
        return [(quote.bid_price, quote.bid_amount)], [(quote.ask_price, quote.ask_amount)]

    for _ in range(3):
        feed.now[0] += STEP_NS
        wanted = true_levels(feed.source, feed.now[0], 1)
        while newest() != wanted:
            await feed.receive(f"the quote {wanted}")
    return None


async def check_derivative(feed):
    wanted = {"mark_price": mark_price(feed.source, NOON), "open_interest": open_interest(feed.source, NOON)}
    ordering = feed.side.ordering
    polled = [await ordering.poll(feed.listing)] if isinstance(ordering, SteadyState) and ordering.poll else []

    def found():
        changes = [*polled, *feed.messages()]
        return {name: Decimal(getattr(one, name)) for one in changes for name in wanted if getattr(one, name)}

    while found().keys() != wanted.keys():
        await feed.receive(f"the state {wanted}")
    assert found() == {name: Decimal(text) for name, text in wanted.items()}


async def check_liquidation(feed):
    """A liquidation is one of the market's trades, and closes a long position if the taker sold."""
    feed.now[0] += 60 * MINUTE_NS
    while not feed.messages():
        await feed.receive("a liquidation")
    own = feed.source.listing
    trades = {
        (
            from_scaled(one.price_units, own.price_decimals),
            from_scaled(one.size_units, own.size_decimals),
            one.taker_buy,
        )
        for one in feed.source.trades(feed.source.position_at(NOON), feed.source.position_at(feed.now[0] + 1))
    }
    assert {(Decimal(one.price), Decimal(one.amount), not one.is_long) for one in feed.messages()} <= trades


def check_evidence(feed, ticker):
    """Clients are told the book's evidence, and no field can vanish from an update and take the check with it."""
    evidence = feed.side.ordering.evidence
    assert facts_of(ticker).books in (evidence, BookEvidence.NONE), "state it in relay/model/exchanges.py"
    if evidence not in (BookEvidence.SEQUENCE, BookEvidence.CHECKSUM):
        return

    def checks(last):
        protocol = subscribed(feed.side, [feed.listing])[0]
        events = [protocol.on_message(frame, NOON) for frame in (*feed.frames[:-1], last)][-1]
        changes = [one for one in events if isinstance(one, BookChange)]
        return [(one.is_snapshot, one.sequence, one.previous, bool(one.verify), one.checksum) for one in changes]

    whole = checks(feed.frames[-1])
    assert whole
    for key in set(re.findall(rb'"\w+":', feed.frames[-1])):
        assert checks(feed.frames[-1].replace(key, b'"renamed":')) in ([], whole), key


LIVE_CHECKS = {
    "book": check_book,
    "quote": check_quote,
    "derivative": check_derivative,
    "liquidation": check_liquidation,
}


@declared("live")
@in_loop
async def test_a_live_kind_gives_the_markets_values_and_survives_damaged_frames(api, ticker, kind):
    now = [NOON]
    async with SimulatedExchange(clock=lambda: now[0], limits=GENEROUS) as server, aiohttp.ClientSession() as http:
        used, _, config = open_api(api, server.url)
        try:
            exchange = used.exchange.of(ticker)
            listing = await exchange.markets.find(ticker)
            clock = replace(used.clock.clock(), wall_ns=lambda: now[0])
            context = AdapterContext(config, clock, no_jitter, used.counters)
            side = definition_of(config.name).of_segment(segment_of(ticker)).live[kind](context, exchange.host)
            protocol, path, requests = subscribed(side, [listing])
            async with http.ws_connect(config.url(side.url_setting) + path, max_msg_size=0) as socket:
                for request in requests:
                    await socket.send_str(request.decode())
                feed = Feed(socket, protocol, side, listing, server.markets(api)[ticker.rpartition(".")[0]], now)
                while Subscribed(ticker) not in feed.events:
                    await feed.receive("the acknowledgement")
                await LIVE_CHECKS[kind](feed)
        finally:
            await used.exchange.close()
    if kind == "book":
        check_evidence(feed, ticker)
    if kind == "quote" and isinstance(side.ordering, BookSync):
        assert facts_of(ticker).has_quotes_from_books, "state it in relay/model/exchanges.py"
    chance = random.Random(2)
    for frame in chance.choices(feed.frames, k=50):
        at = chance.randrange(len(frame))
        protocol.on_message(
            frame[:at] + chance.choice([b"", b"-", b'"', b"null", b"\xff", b"[]"]) + frame[at + 1 :], NOON
        )


def true_candles(source, rows, span_ms, *, is_index):
    candles = price_candles(source, span_ms, now_ns=NOON, is_index=is_index)
    found = [(one.timestamp // 10**6, *map(Decimal, (one.open, one.high, one.low, one.close))) for one in rows]
    return found, [(start_ms, *map(Decimal, prices)) for start_ms, *prices in candles]


PAST_CHECKS = {
    "funding": lambda source, rows, _: (
        [Decimal(one.rate) for one in rows],
        [Decimal(funding_rate(source, one.timestamp // 10**9 * 10**9)) for one in rows],
    ),
    "openinterest": lambda source, rows, span_ms: (
        [(one.timestamp // 10**6, Decimal(one.amount)) for one in rows],
        [(time_ms, Decimal(amount)) for time_ms, amount in interest_samples(source, span_ms, now_ns=NOON)],
    ),
    "mark": lambda *given: true_candles(*given, is_index=False),
    "index": lambda *given: true_candles(*given, is_index=True),
}
"""By kind: returns what was fetched, and what is true."""


@declared("past")
@in_loop
async def test_each_source_of_a_past_kind_gives_the_markets_rows_and_proves_their_range(api, ticker, kind):
    span = Range(NOON - 1_920 * MINUTE_NS, NOON - 900 * MINUTE_NS)
    async with SimulatedExchange(clock=lambda: NOON, limits=GENEROUS) as server:
        used, _, _ = open_api(api, server.url)
        try:
            exchange = used.exchange.of(ticker)
            listing = await exchange.markets.find(ticker)
            fetches = [await _fetched(source, exchange, listing, span) for source in exchange.sources[kind]]
        finally:
            await used.exchange.close()
        market = server.markets(api)[ticker.rpartition(".")[0]]
    for records in fetches:
        rows = [KINDS[kind].message.FromString(one) for record in records for one in record.messages]
        rows.sort(key=lambda row: row.timestamp)
        found, true = PAST_CHECKS[kind](market, rows, (span.start_ns // 10**6, span.end_ns // 10**6 - 1))
        assert found == true != []
        assert len({row.number for row in rows}) == len(rows)
        assert union(part for record in records for part in covered_ranges(record)) == [span]


async def _fetched(source, exchange, listing, span):
    records = []

    async def emit(record):
        records.append(record)

    plan = await source.plan(PastTask(exchange, listing, lambda call: call(), emit), [span])
    assert await plan.run() is None
    return records


@pytest.mark.parametrize("name", ["GATE", "BITSTAMP"])
@in_loop
async def test_a_spot_exchange_takes_its_markets_and_candles_from_ccxt_without_a_line_in_a_shared_file(name):
    class Settings(CcxtSettings):
        known = {"page_rows": 77}  # noqa: RUF012
        trades_url: str = "http://127.0.0.1:1"

    config = ExchangeConfig(name, Settings(), simulation_url="http://127.0.0.1:1")
    open_rest = rest_through_ccxt(CcxtAdapter, coded_errors(lambda _: 0, {}))
    side = open_rest(AdapterContext(config, system_clock(), no_jitter, Counters()))
    await side.adapter.close()
    await side.host.close()
    assert (side.adapter.capabilities.exchange, side.adapter.capabilities.page_rows_max) == (name, 77)


@pytest.mark.parametrize(("api", "ticker"), [case[:2] for case in declared("live").args[1] if case[2] == "quote"])
@in_loop
async def test_rest_gives_the_best_prices_of_one_market_and_of_several(api, ticker):
    async with SimulatedExchange(clock=lambda: NOON, limits=GENEROUS) as server:
        used, _, config = open_api(api, server.url)
        try:
            exchange = used.exchange.of(ticker)
            listing = await exchange.markets.find(ticker)
            context = AdapterContext(config, used.clock.clock(), no_jitter, used.counters)
            definition = definition_of(config.name).of_segment(segment_of(ticker))
            source = definition.best_prices(context, exchange.host, exchange.adapter)
            answers = [await source.fetch([listing] * count) for count in (1, source.markets_max or 2)]
        finally:
            await used.exchange.close()
    [bid], [ask] = true_levels(server.markets(api)[ticker.rpartition(".")[0]], NOON, 1)
    for answer in answers:
        quote = QUOTE.value(QUOTE, answer[0])
        assert (quote.ticker, quote.bid_price, quote.ask_price) == (ticker, bid[0], ask[0])
        if source.has_amounts and not source.is_price_only:
            assert (quote.bid_amount, quote.ask_amount) == (bid[1], ask[1])
