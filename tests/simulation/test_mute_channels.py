"""A working connection does not prove that a channel of quotes or books is quiet."""

from contextlib import contextmanager

import pytest

from relay.model.ranges import Range, subtract
from relay.protocol.topics import feed_name
from tests.simulation import checks
from tests.simulation.scheduler import MINUTE, MS, SECOND
from tests.simulation.world import World


@contextmanager
def _recording(ticker, kinds):
    world = World(2)
    del world.ingestors[1:]
    with world.running(recordings={ticker: kinds}):
        yield world


def _missing_s(world, feed, within):
    return sum(one.end_ns - one.start_ns for one in subtract(within, world.tables.complete_time(feed))) / SECOND


@pytest.mark.parametrize(
    ("ticker", "kind", "witnesses", "is_rest_down", "within_s"),
    [
        ("BUSY/USDT.BINANCE", "quote", [], False, 20),
        ("BUSY/USDT.BINANCE", "quote", ["book"], True, 15),
        ("BUSY/USDT.BYBIT", "quote", ["tick"], True, 30),
        ("BUSY/USDT.BINANCE", "book", [], False, 40),
        ("BUSY/USDT.BYBIT", "book", ["quote"], True, 25),
        ("BUSY/USDT.BINANCE", "tick", [], False, 55),
    ],
)
def test_a_mute_channel_is_subscribed_again_and_its_time_is_not_complete(
    ticker, kind, witnesses, is_rest_down, within_s
):
    with _recording(ticker, [kind, *witnesses]) as world:
        exchange = world.exchanges[ticker.rpartition(".")[2]]
        exchange.is_rest_down = is_rest_down
        (socket,) = (one for one in exchange.sockets if one.kind == kind)
        socket.mute(ticker)
        muted_ns = world.scheduler.now
        world.scheduler.run(within_s * SECOND)
        assert ticker in socket.tickers
        world.scheduler.run(30 * SECOND)
        assert list(checks.safety(world)) == []
        assert list(checks.progress(world, muted_ns + within_s * SECOND, world.scheduler.now - 15 * SECOND)) == []


@pytest.mark.parametrize("ticker", ["BUSY/USDT.BINANCE", "BUSY/USDT.BYBIT"])
@pytest.mark.parametrize("ending", ["connection", "process"])
def test_a_mute_book_that_its_quotes_contradict_is_missing_although_it_ends_before_the_mute_is_confirmed(
    ticker, ending
):
    with _recording(ticker, ["book", "quote"]) as world:
        exchange = world.exchanges[ticker.rpartition(".")[2]]
        (socket,) = (one for one in exchange.sockets if one.kind == "book")
        socket.mute(ticker)
        muted_ns = world.scheduler.now
        world.scheduler.run(14 * SECOND)
        assert ticker not in socket.tickers or ticker in socket.mute_books
        (socket.drop if ending == "connection" else world.ingestors[0].kill)()
        world.scheduler.run(30 * SECOND)
        times = [book.time_ns for book in world.markets[ticker].books if 0 < book.time_ns - muted_ns < 14 * SECOND]
        assert len(times) > 5
        assert list(checks._stored_books(world, ticker, times)) == []


def test_without_any_witness_a_long_silence_is_missing_although_the_channel_goes_on_by_itself():
    ticker = "BUSY/USDT.BINANCE"
    with _recording(ticker, ["quote"]) as world:
        exchange = world.exchanges["BINANCE"]
        exchange.is_rest_down = True
        (socket,) = exchange.sockets
        socket.mute(ticker)
        muted = Range(world.scheduler.now, world.scheduler.now + 40 * SECOND)
        world.scheduler.run(40 * SECOND)
        socket.tickers.append(ticker)
        world.scheduler.run(20 * SECOND)
        assert list(checks.safety(world)) == []
        assert _missing_s(world, feed_name(ticker, "quote"), muted) == 40


def test_a_market_whose_best_levels_never_change_has_a_quote_from_the_start():
    ticker = "STILL/USDT.BINANCE"
    with _recording("BUSY/USDT.BINANCE", ["tick"]) as world:
        market = world.exchanges["BINANCE"].list_market("STILL", 1_000 * MINUTE)
        world.record(ticker, ["quote"])
        since_ns = world.scheduler.now
        world.scheduler.run(2 * MINUTE)
        (quote,) = world.tables.rows[feed_name(ticker, "quote")].values()
        assert (quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount) == market.books[-1].best
        assert _missing_s(world, feed_name(ticker, "quote"), Range(since_ns + 3 * SECOND, since_ns + 90 * SECOND)) == 0


@pytest.mark.parametrize("exchange", ["BINANCE", "BYBIT"])
def test_a_quiet_market_is_complete_again_soon_after_a_reconnect_although_its_quote_is_old(exchange):
    ticker = f"STILL/USDT.{exchange}"
    with _recording("BUSY/USDT.BINANCE", ["tick"]) as world:
        world.exchanges[exchange].list_market("STILL", 1_000 * MINUTE)
        world.record(ticker, ["quote"])
        since_ns = world.scheduler.now
        world.scheduler.run(2 * MINUTE)
        for socket in list(world.exchanges[exchange].sockets):
            socket.drop()
        world.scheduler.run(MINUTE)
        within = Range(since_ns + 3 * SECOND, world.scheduler.now - 30 * SECOND)
        assert _missing_s(world, feed_name(ticker, "quote"), within) < 15


def test_a_short_mute_that_the_book_shows_is_missing_although_it_ends_by_itself():
    ticker = "FAST/USDT.BINANCE"
    with _recording("BUSY/USDT.BINANCE", ["tick"]) as world:
        world.exchanges["BINANCE"].list_market("FAST", SECOND // 10)
        world.record(ticker, ["quote", "book"])
        world.scheduler.run(10 * SECOND)
        (socket,) = (one for one in world.exchanges["BINANCE"].sockets if one.kind == "quote")
        socket.mute(ticker)
        world.scheduler.run(6 * SECOND)
        socket.tickers[:] = [ticker]
        world.scheduler.run(20 * SECOND)
        assert list(checks.safety(world)) == []


@pytest.mark.parametrize("phase_ms", [0, 300, 700])
def test_a_single_book_update_soon_after_the_last_quote_shows_a_short_mute(phase_ms):
    ticker = "STILL/USDT.BINANCE"
    with _recording("BUSY/USDT.BINANCE", ["tick"]) as world:
        exchange = world.exchanges["BINANCE"]
        market = exchange.list_market("STILL", 1_000 * MINUTE)
        world.record(ticker, ["quote", "book"])
        for _ in range(3):
            world.scheduler.run(5 * SECOND + phase_ms * MS)
            exchange._change_book(market)
        world.scheduler.run(SECOND)
        (socket,) = (one for one in exchange.sockets if one.kind == "quote")
        socket.mute(ticker)
        exchange._change_book(market)
        muted = Range(world.scheduler.now, world.scheduler.now + 4 * SECOND)
        world.scheduler.run(4 * SECOND)
        socket.tickers[:] = [ticker]
        exchange._change_book(market)
        world.scheduler.run(20 * SECOND)
        assert _missing_s(world, feed_name(ticker, "quote"), muted) == 4
