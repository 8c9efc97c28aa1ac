"""What is particular to OKX, Bybit, Deribit and Hyperliquid. Messages are written by hand from their documents."""

import json
from decimal import Decimal

import pytest

from ingestors.engine.values import Listing, Trade
from ingestors.exchanges.binance.usdm.socket import UsdmLiquidations
from ingestors.exchanges.deribit.derivatives import DeribitLiquidations
from ingestors.exchanges.hyperliquid.derivatives import HyperliquidDerivatives
from ingestors.exchanges.hyperliquid.socket import HyperliquidTrades
from ingestors.fetch.engine.trade_bars import TradeBarBuilder
from ingestors.fetch.engine.values import ReadCounts
from relay.model.contracts import AmountUnit
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.protocol.v1.book_pb2 import BookUpdate
from tests.support.exchanges.declared import protocol_maker
from tests.support.feeds.book_world import START_NS, BookWorld
from tests.support.feeds.books import levels_of, pager, step_levels, stored_books, table_of
from tests.support.seeds import seeds
from tests.unit.ingestors.feeds.engine.test_books import check

MS = START_NS // 10**6


def events(protocol, symbol, *messages):
    protocol.subscribe([Listing(parse_ticker("BTC/USDT:USDT.X"), symbol, socket_symbol=symbol)])
    return [event for one in messages for event in protocol.on_message(json.dumps(one).encode(), START_NS)]


def binance(side):
    order = {"s": "BTCUSDT", "S": side, "ap": "9", "z": "2", "T": MS}
    return UsdmLiquidations, "BTCUSDT", {"stream": "btcusdt@forceOrder", "data": {"E": MS, "o": order}}


def bybit(side):
    row = {"T": MS, "s": "BTCUSDT", "S": side, "v": "2", "p": "9"}
    return (
        protocol_maker("BYBIT", "liquidation"),
        "BTCUSDT",
        {"topic": "allLiquidation.BTCUSDT", "ts": MS, "data": [row]},
    )


def okx(side, position):
    row = {
        "instId": "BTC-USDT-SWAP",
        "details": [{"side": side, "posSide": position, "bkPx": "9", "sz": "2", "ts": str(MS)}],
    }
    return (
        protocol_maker("OKX", "liquidation"),
        "BTC-USDT-SWAP",
        {"arg": {"channel": "liquidation-orders", "instType": "SWAP"}, "data": [row]},
    )


def deribit(direction, roles):
    row = {"timestamp": MS, "price": 9, "amount": 2, "direction": direction, "liquidation": roles}
    return DeribitLiquidations, "BTC-PERPETUAL", {"params": {"channel": "trades.BTC-PERPETUAL.100ms", "data": [row]}}


@pytest.mark.parametrize(
    ("sent", "are_long"),
    [
        (binance("SELL"), [True]),
        (bybit("Sell"), [False]),
        (bybit("Buy"), [True]),
        (okx("sell", "long"), [True]),
        (okx("buy", "net"), [False]),
        (deribit("sell", "T"), [True]),
        (deribit("sell", "M"), [False]),
        (deribit("buy", "MT"), [True, False]),
    ],
)
def test_a_liquidation_names_the_position_whichever_side_the_exchange_names(sent, are_long):
    protocol, symbol, message = sent
    event = events(protocol(), symbol, message)[-1]
    assert [one.is_long for one in event.messages] == are_long


def test_hyperliquids_open_interest_is_halved_to_one_side():
    context = {"markPx": "9", "oraclePx": "9", "funding": "0.0000125", "openInterest": "688.11"}
    message = {"channel": "activeAssetCtx", "data": {"coin": "BTC", "ctx": context}}
    assert events(HyperliquidDerivatives(), "BTC", message)[-1].messages[0].open_interest == "344.055"


@pytest.mark.parametrize(("before", "is_repeat"), [([], True), ([{"channel": "trades", "data": []}], False)])
def test_only_hyperliquids_first_message_repeats_trades_even_if_it_is_empty(before, is_repeat):
    subscribed = {"method": "subscribe", "subscription": {"type": "trades", "coin": "BTC"}}
    trade = {"channel": "trades", "data": [{"coin": "BTC", "side": "B", "px": "9", "sz": "2", "time": MS, "tid": 1}]}
    found = events(HyperliquidTrades(), "BTC", {"channel": "subscriptionResponse", "data": subscribed}, *before, trade)
    assert found[-1].is_snapshot == is_repeat


@pytest.mark.parametrize(
    ("unit", "quote"), [(AmountUnit(Decimal("0.01")), 15_000), (AmountUnit(Decimal(100), True), 3_000)]
)
def test_a_bar_from_fetched_trades_counts_its_quote_volume_in_the_contracts_unit(unit, quote):
    span = Range(START_NS, START_NS + 10**9)
    bars = TradeBarBuilder(span, period_seconds=1, counts=ReadCounts(), unit=unit)
    bars.add(Trade(trade_id="1", time_ns=START_NS, price=Decimal(50_000), amount=Decimal(30), taker_buy=True))
    assert [(bar.volume, bar.quote_volume) for bar in bars.settle(span.end_ns).bars] == [(30, quote)]


@pytest.mark.parametrize("api", ["okx", "bybit", "deribit"])
def test_a_lost_update_invalidates_its_book_alone(api):
    """OKX's checksum is always 0, so only the chain of sequence numbers shows it."""
    world = BookWorld(api).run(10)
    world.fault("drop", channel="books", symbol="BTC/*", count=1)
    hit, other = world.run(25).books.values()
    assert (["updates are missing" in text for text in hit.reasons], other.reasons) == ([True], [])
    assert check(world) > 40


def test_okxs_sequence_may_fall_while_its_chain_holds():
    world = BookWorld("okx", ["BTC"]).run(10)
    [kept] = world.books.values()
    before = kept.journal.sequence
    world.fault("reset_sequence", channel="books", count=1)
    assert check(world.run(10)) > 15
    assert (kept.journal.sequence < before, kept.reasons) == (True, [])


def test_a_book_says_that_it_waits_for_its_snapshot():
    world = BookWorld("binance")
    world.fetch_turns = 50
    assert all("waiting" in kept.journal.reason for kept in world.run(10).books.values())


@pytest.mark.parametrize("seed", seeds(1, new=38))
def test_every_snapshot_of_hyperliquid_replaces_the_book_under_faults(seed):
    world = BookWorld("hyperliquid", ["BTC"], seed=seed).run(5)
    world.fault("double", channel="books", percent=10)
    for kind in ("drop", "bad_json", "truncated"):
        world.fault(kind, channel="books", percent=5, count=1)
    world.run(100).fault("disconnect", count=1)
    world.run(10).faults.clear()
    assert any(world.run(1).is_valid for _ in range(1_300))
    [(ticker, kept)] = world.run(20).books.items()
    model, rows = world.markets[ticker].book, map(BookUpdate.FromString, kept.stored)
    times = sorted({row.timestamp for row in rows if row.kind in (BookUpdate.SNAPSHOT, BookUpdate.DELTA)})
    assert (len(times) > 15, world.counts["invalidated"] > 0) == (True, True)
    books = stored_books(pager(table_of(kept.stored)), times)
    # Each of the two unreadable messages may have had the timestamp of the book before it.
    assert books.count(None) <= 2
    for time_ns, book in zip(times, books, strict=True):
        assert book is None or levels_of(book) == step_levels(model.state(model.position_at(time_ns)), 20)
