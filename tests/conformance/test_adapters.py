"""One behaviour for the trades and candles of every registered adapter, on its stand-in and on recorded frames."""

from __future__ import annotations

import asyncio
import gzip
import json
import random
import re
from dataclasses import dataclass
from decimal import Decimal
from functools import cache, partial
from itertools import count

import aiohttp
import pytest

from ingestors.exchanges.definition import AdapterContext, LocalNumbers
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.engine.values import BadMessage, Leave, Refused, Subscribed, Trades
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.stand_in import stand_ins
from relay.config.exchanges import registered_exchanges
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import parse_iso_ns
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.fills import Fill
from tests.support.feeds.ingestors import MINUTE_NS, batches, bench, covered, history_request, no_jitter, rows
from tests.support.feeds.live import listing
from tests.unit.relay.tables.test_candle_rule import compared

NOON = parse_iso_ns("2024-03-05T12:00:00Z")
OTHER_APIS = {"coinbase-advanced": {"api": "advanced"}}
"""The settings that choose a stand-in which is not its exchange's default."""
EVERY_API = pytest.mark.parametrize("api", stand_ins())


def _binance(message):
    if (trade := message.get("data")) is not None:
        yield trade["s"], trade["t"], trade["T"] * 10**6, trade["p"], trade["q"], not trade["m"]


def _kraken(message):
    for trade in message["data"] if message.get("channel") == "trade" else ():
        time_ns = parse_iso_ns(trade["timestamp"])
        yield trade["symbol"], trade["trade_id"], time_ns, trade["price"], trade["qty"], trade["side"] == "buy"


def _coinbase(message):
    """Both APIs name the maker's side."""
    nested = [trade for event in message.get("events", ()) for trade in event.get("trades", ())]
    for trade in [message] if message.get("type") in ("match", "last_match") else nested:
        buys = trade["side"].lower() == "sell"
        yield trade["product_id"], trade["trade_id"], parse_iso_ns(trade["time"]), trade["price"], trade["size"], buys


RECORDED = {
    "binance": ("binance-ws-trade-2026-07", {"BTCUSDT": "BTC/USDT", "ETHUSDT": "ETH/USDT"}, _binance, 1_163),
    "kraken": ("kraken-ws-v2-2026-07", {"BTC/USD": "BTC/USD", "ETH/USD": "ETH/USD"}, _kraken, 17),
    "coinbase": ("coinbase-ws-matches-2026-07", {"BTC-USD": "BTC/USD", "ETH-USD": "ETH/USD"}, _coinbase, 437),
    "coinbase-advanced": ("coinbase-advanced-ws-2026-08", {"BTC-USD": "BTC/USD", "ETH-USD": "ETH/USD"}, _coinbase, 279),
}
"""By stand-in: the file, its markets, a parser that is independent of the adapter, and the count of trades."""


@dataclass
class Session:
    """The frames of one connection, and the trades in them as (ticker, id, time, price, amount, taker bought)."""

    side: object
    listings: list
    frames: list
    trades: set

    def protocol(self):
        return subscribed(self.side, self.listings)[0]


def subscribed(side, listings):
    protocol = side.make_protocol()
    return protocol, protocol.endpoint(listings), protocol.subscribe(listings)


def open_api(api, simulation_url="http://127.0.0.1:1"):
    name = stand_ins()[api][0]
    settings = {"simulation_url": simulation_url, "exchange": {name.lower(): OTHER_APIS.get(api, {})}}
    used = bench(name, **settings)
    context = AdapterContext(used.settings.config_of(name), used.clock.clock(), no_jitter, used.counters)
    definition = definition_of(name)
    segment = definition.segment_of(parse_ticker(f"{stand_ins()[api][1].symbols[0]}.{name}"))
    host = used.exchange.segments.get(segment, used.exchange).host
    return used, definition.of_segment(segment).live["tick"](context, host), context.config


def fields(ticker, trade):
    """Times are compared in microseconds, the finest unit that most exchanges send."""
    price, amount = (
        Decimal(trade.price).scaleb(-trade.price_decimals),
        Decimal(trade.amount).scaleb(-trade.amount_decimals),
    )
    return ticker, trade.number, trade.time_ns // 1_000 * 1_000, price, amount, trade.taker_buy


def trades_in(events):
    return {fields(event.ticker, trade) for event in events if isinstance(event, Trades) for trade in event.trades}


def true_trades(ticker, source, first, last, *, is_local, unit_ns):
    """Without consecutive ids, a trade that is not numbered yet has its time as its number."""
    prices, sizes = source.listing.price_decimals, source.listing.size_decimals
    return {
        (
            ticker,
            one.time_ns // 10**6 * 1_000 if is_local else one.trade_id,
            one.time_ns // unit_ns * unit_ns,
            Decimal(one.price_units).scaleb(-prices),
            Decimal(one.size_units).scaleb(-sizes),
            one.taker_buy,
        )
        for one in source.trades(source.position_of(first), source.position_of(last + 1))
    }


def _unit_ns(trades):
    """Return the unit in which an exchange sends times."""
    return next(unit for unit in (10**9, 10**6, 1_000) if all(trade[2] % unit == 0 for trade in trades))


async def next_frame(socket, events, wanted):
    try:
        return (await socket.receive_str(timeout=60)).encode()
    except TimeoutError:
        pytest.fail(f"expected {wanted} from the stand-in; the last events were {events[-3:]!r:.2000}")


async def _record(api):
    """Subscribe at the stand-in, let an hour pass, and fetch the same trades and their bars by REST."""
    now = [NOON]
    async with SimulatedExchange(clock=lambda: now[0], limits=GENEROUS) as server, aiohttp.ClientSession() as http:
        used, side, config = open_api(api, server.url)
        symbol = stand_ins()[api][1].symbols[0]
        ticker, source = f"{symbol}.{config.name}", server.markets(api)[symbol]
        market = await used.exchange.of(ticker).markets.find(ticker)
        protocol, path, requests = subscribed(side, [market])
        last = source.trades((end := source.position_at(NOON + 60 * MINUTE_NS)) - 1, end)
        frames, events, is_local = [], [], isinstance(side.ordering, LocalNumbers)
        truth = partial(true_trades, ticker, source, last=last[0].trade_id, is_local=is_local)
        async with http.ws_connect(config.url(side.url_setting) + path) as socket:
            for request in requests:
                await socket.send_str(request.decode())
            # The last trade is known by all but its time, so that a wrong unit fails a test instead of this wait.
            [newest] = truth(last[0].trade_id, unit_ns=1)
            while not any(trade[1] == newest[1] and trade[3:] == newest[3:] for trade in trades_in(events)):
                frames.append(await next_frame(socket, events, f"the trade {newest}"))
                events += protocol.on_message(frames[-1], NOON)
                now[0] = NOON + 60 * MINUTE_NS if Subscribed(ticker) in events else NOON
        session_trades = trades_in(events)
        first = last[0].trade_id + 1 - len(session_trades)
        if is_local:
            filled = [fields(ticker, trade) for trade in await side.ordering.recent(market)]
            newest = (await side.ordering.recent(market))[-1].number
        else:
            pages = side.ordering.filler.fill(market, first=first, last=last[0].trade_id, after_time_ns=0)
            filled = [fields(ticker, trade) async for page in pages for trade in page]
            newest = await side.ordering.filler.newest(market)
        span = Range(NOON, NOON + 30 * MINUTE_NS)
        await used.run(history_request(ticker, span))
        await used.exchange.close()
    session = Session(side, [market], frames, truth(first, unit_ns=_unit_ns(session_trades)))
    return session, filled, newest, span, batches(used.log)


@cache
def simulated(api):
    return asyncio.run(_record(api))


@pytest.fixture(params=[(api, origin) for api in stand_ins() for origin in ("stand-in", "recorded")], ids="-".join)
def session(request):
    api, origin = request.param
    if origin == "stand-in":
        return simulated(api)[0]
    if api not in RECORDED:
        pytest.skip(f"no frames of {api} are recorded")
    name, symbols, read, trade_count = RECORDED[api]
    path = request.getfixturevalue("recorded_data") / "exchanges" / f"{name}.ndjson.gz"
    if not path.is_file():
        pytest.skip(f"no recording at {path}")
    # Other channels were removed from the recordings, so a connection's sequence is counted again.
    numbers = count()
    frames = [
        re.sub(rb'"sequence_num":\d+', lambda _: b'"sequence_num":%d' % next(numbers), frame)
        for frame in gzip.decompress(path.read_bytes()).splitlines()
    ]
    _, side, config = open_api(api)
    trades = {
        (f"{symbols[symbol]}.{config.name}", int(number), time_ns, Decimal(price), Decimal(amount), buys)
        for frame in frames
        for symbol, number, time_ns, price, amount, buys in read(json.loads(frame, parse_float=Decimal))
    }
    assert len(trades) == trade_count
    return Session(side, [listing(f"{usual}.{config.name}", own) for own, usual in symbols.items()], frames, trades)


def test_every_registered_exchange_has_a_stand_in():
    assert {exchange for exchange, _ in stand_ins().values()} == set(registered_exchanges())


def test_every_trade_is_read_exactly_and_nothing_is_reported_as_wrong(session):
    protocol = session.protocol()
    events = [event for frame in session.frames for event in protocol.on_message(frame, NOON)]
    assert trades_in(events) == session.trades
    assert [event for event in events if isinstance(event, BadMessage | Refused | Leave)] == []


def test_a_frame_that_is_cut_short_yields_no_trade_and_leaves_the_protocol_usable(session):
    protocol, chance, events = session.protocol(), random.Random(1), []
    for frame in session.frames:
        assert not trades_in(protocol.on_message(frame[: chance.randrange(len(frame))], NOON))
        events += protocol.on_message(frame, NOON)
    assert trades_in(events) == session.trades


def test_no_damaged_frame_raises_or_yields_a_number_that_is_not_above_zero(session):
    protocol, chance = session.protocol(), random.Random(2)
    for frame in chance.choices(session.frames, k=500):
        at = chance.randrange(len(frame))
        damaged = frame[:at] + chance.choice([b"", b"-", b"0", b'"', b"e9", b"null", b"\xff", b"[]"]) + frame[at + 1 :]
        assert all(price > 0 < amount for _, _, _, price, amount, _ in trades_in(protocol.on_message(damaged, NOON)))


@EVERY_API
def test_a_gap_fill_gives_the_trades_of_the_socket_in_order(api):
    session, filled, newest, _, _ = simulated(api)
    is_local = isinstance(session.side.ordering, LocalNumbers)
    streamed = sorted(session.trades)
    if is_local:
        # Trades of one time have the stream's order, and the recent ones may reach back before the subscription.
        protocol = session.protocol()
        events = [event for frame in session.frames for event in protocol.on_message(frame, NOON)]
        streamed = [fields(one.ticker, trade) for one in events if isinstance(one, Trades) for trade in one.trades]
        streamed = streamed[-len(filled) :]
        filled = filled[-len(streamed) :]
    if api == "bitstamp":
        # Its REST API cuts the times of trades to whole seconds.
        streamed = [(ticker, us - us % 10**6, ns - ns % 10**9, *rest) for ticker, us, ns, *rest in streamed]
    assert filled == streamed
    assert newest == filled[-1][1]


@EVERY_API
def test_bars_cover_their_range_and_equal_the_trades_of_the_socket_but_for_the_declared_conventions(api):
    session, _, _, span, found = simulated(api)
    assert covered(found) == [span]
    protocol = session.protocol()
    events = [event for frame in session.frames for event in protocol.on_message(frame, NOON)]
    streamed = {fields("", one): one for event in events if isinstance(event, Trades) for one in event.trades}
    # Trades that are not numbered yet and share a time keep the stream's order.
    trades = [Fill(*one[2:], bool(streamed[one].is_block)) for one in sorted(streamed, key=lambda one: one[1])]
    candles = {}
    for row in rows(found):
        prices = {
            name: Decimal(getattr(row, name)).scaleb(-row.price_decimals) for name in ("open", "high", "low", "close")
        }
        candles[row.timestamp] = prices | {"volume": Decimal(row.volume)}
    said = compared(min(session.trades)[0], trades, candles)
    assert said.differences == ()
    assert said.checked_ns >= 25 * MINUTE_NS
