"""Symbols and statistics are fetched by schedule, of the exchanges that an ingestor serves, after a start's rush."""

from __future__ import annotations

import itertools
from types import SimpleNamespace

import pytest

from relay.manager.engine.commands import AddJob, Command, PublishMarket, SendReply
from relay.manager.engine.exchange_schedule import ExchangeSchedule, served_exchanges
from relay.manager.engine.model import JobKind
from relay.manager.fetches.lookups import SymbolsFound, _find_symbols
from relay.manager.markets.statistics import StatisticsRules, StatisticsService
from relay.manager.markets.statistics_reader import StatisticsFound
from relay.manager.markets.symbols import SymbolService
from relay.protocol.v1 import market_pb2, request_pb2, work_pb2
from tests.unit.relay.manager.world import BTC, SECOND, World

HOUR, DAY = 3_600 * SECOND, 86_400 * SECOND


class Desk:
    """The statistics desk over a world's engines; what it wants to read is noted."""

    def __init__(self, world: World, **rules: int) -> None:
        self.imported: set[str] = set()
        self.world, ids = world, itertools.count()
        self.reads: list[tuple[str, bool]] = []
        self.desk = StatisticsService(
            StatisticsRules(**rules),
            exchanges=world.exchanges,
            new_id=lambda: f"job-{next(ids)}",
            read=lambda exchange, is_after: self.reads.append((exchange, is_after)),
            now_ns=world.now_ns,
            imported=lambda: self.imported,
        )
        self.desk.begin(world.table, world.broker)

    def tick(self, seconds: int = 0) -> list[Command]:
        self.world.now_ns += seconds * SECOND
        commands = self.desk.tick(self.world.now_ns)
        self.world.run([c for c in commands if not isinstance(c, SendReply | PublishMarket)])
        return commands

    def fetch(self, at: int) -> list[Command]:
        """The running job ends well, and the log holds its statistics."""
        self.world.complete(self.world.dispatch())
        assert self.desk.ended(self.world.ended[-1], now_ns=self.world.now_ns) == []
        assert self.reads.pop() == ("BINANCE", True)
        part = market_pb2.Ticker24h(exchange_id="BINANCE", generated_at=at, part_count=1)
        return self.desk.found(StatisticsFound("BINANCE", True, (part,)), now_ns=self.world.now_ns)


@pytest.fixture
def world() -> World:
    return World()


def started(commands: list[Command]) -> list[tuple[JobKind, str]]:
    return [(c.job.kind, c.job.exchange) for c in commands if isinstance(c, AddJob)]


def test_statistics_are_fetched_every_hour_of_served_exchanges_only(world: World) -> None:
    desk = Desk(world)
    assert started(desk.tick(60)) == []
    world.offer()
    assert started(desk.tick(1)) == [(JobKind.STATISTICS, "BINANCE")]
    assert desk.reads.pop() == ("BINANCE", False)
    [published] = desk.fetch(world.now_ns)
    assert isinstance(published, PublishMarket)
    assert published.topic == "BINANCE|ticker24h"
    world.offer()
    assert started(desk.tick(3_500)) == []
    world.offer()
    assert started(desk.tick(100)) == [(JobKind.STATISTICS, "BINANCE")]


def test_after_a_restart_the_hour_goes_on_from_what_the_log_holds(world: World) -> None:
    desk = Desk(world)
    world.offer()
    desk.tick()
    part = market_pb2.Ticker24h(exchange_id="BINANCE", generated_at=world.now_ns - 1_800 * SECOND, part_count=1)
    found = desk.desk.found(StatisticsFound("BINANCE", False, (part,)), now_ns=world.now_ns)
    assert [type(c) for c in found] == [PublishMarket]
    world.offer()
    assert started(desk.tick(1_700)) == []
    world.offer()
    assert started(desk.tick(200)) == [(JobKind.STATISTICS, "BINANCE")]


def test_a_schedule_that_is_off_fetches_on_demand_only(world: World) -> None:
    desk = Desk(world, every_ns=0)
    world.offer()
    assert started(desk.tick(7_200)) == []
    world.offer()
    asked = desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"c",), now_ns=world.now_ns)
    assert started(asked) == [(JobKind.STATISTICS, "BINANCE")]
    world.run(asked)
    answers = desk.fetch(world.now_ns - HOUR)
    assert [type(c) for c in answers] == [PublishMarket, SendReply]
    again = desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"d",), now_ns=world.now_ns + 59 * SECOND)
    assert [type(c) for c in again] == [SendReply]
    world.now_ns += 60 * SECOND
    world.offer()
    later = desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"d",), now_ns=world.now_ns)
    assert started(later) == [(JobKind.STATISTICS, "BINANCE")]


def test_an_imported_ticker_has_no_invented_statistics(world: World) -> None:
    desk = Desk(world)
    rows = [market_pb2.TickerStats(ticker=name) for name in (BTC, "ETH/USDT.BINANCE")]
    part = market_pb2.Ticker24h(exchange_id="BINANCE", generated_at=world.now_ns, part_count=1, tickers=rows)
    desk.desk.found(StatisticsFound("BINANCE", False, (part,)), now_ns=world.now_ns)
    desk.imported.add(BTC)
    [reply] = desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"c",), now_ns=world.now_ns)
    assert list(reply.message.tickers) == rows[1:]


def test_an_old_read_that_comes_after_a_fetch_answers_nobody(world: World) -> None:
    desk = Desk(world, every_ns=0)
    world.offer()
    world.run(desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"c",), now_ns=world.now_ns))
    assert desk.desk.found(StatisticsFound("BINANCE", False), now_ns=world.now_ns) == []
    assert [type(c) for c in desk.fetch(world.now_ns)] == [PublishMarket, SendReply]


def test_a_failed_fetch_is_tried_again_in_five_minutes(world: World) -> None:
    desk = Desk(world)
    world.offer()
    desk.tick(31)
    world.complete(world.dispatch(), code="UNKNOWN_SYMBOL")
    assert world.ended[-1].error_code == "UNKNOWN_SYMBOL"
    desk.desk.ended(world.ended[-1], now_ns=world.now_ns)
    world.offer()
    assert started(desk.tick(299)) == []
    assert started(desk.tick(2)) == [(JobKind.STATISTICS, "BINANCE")]


def test_symbols_are_fetched_once_a_day_and_a_fetch_on_demand_counts(world: World) -> None:
    schedule = ExchangeSchedule(DAY, now_ns=world.now_ns)
    desk = SymbolService(world.table, world.exchanges, lambda: f"s{world.now_ns}", schedule)

    def tick(seconds: int) -> list[tuple[JobKind, str]]:
        world.now_ns += seconds * SECOND
        world.offer()
        served = served_exchanges(world.broker.slots, now_ns=world.now_ns)
        commands = desk.tick(served, now_ns=world.now_ns)
        world.run(commands)
        return started(commands)

    assert tick(29) == []
    assert tick(1) == [(JobKind.SYMBOLS, "BINANCE")]
    world.complete(world.dispatch())
    desk.ended(world.ended[-1], now_ns=world.now_ns)
    assert tick(86_399) == []
    assert tick(1) == [(JobKind.SYMBOLS, "BINANCE")]
    world.complete(world.dispatch(), code="UNKNOWN_SYMBOL")
    desk.ended(world.ended[-1], now_ns=world.now_ns)
    assert tick(299) == []
    assert tick(1) == [(JobKind.SYMBOLS, "BINANCE")]


@pytest.mark.parametrize("exchange", ["BINANCE", ""])
@pytest.mark.parametrize(
    ("later", "seconds", "tickers"),
    [(["ETH/BTC", "ETH/USDT"], 1, ["BTC/USDT.BINANCE", "ETH/USDT.BINANCE"]), (["ETH/BTC"], 30, ["BTC/USDT.BINANCE"])],
    ids=["the rest arrives", "one never arrives"],
)
def test_a_search_waits_for_the_rest_of_the_first_list(world: World, exchange, later, seconds, tickers) -> None:
    desk = SymbolService(world.table, {"BINANCE"}, lambda: "s", ExchangeSchedule(DAY, now_ns=world.now_ns))
    query = request_pb2.SymbolQuery(exchange=exchange, text="/USDT")

    def search(stored, at_s):
        def markets(text="", **_):
            found = [f"{symbol}.BINANCE" for symbol in stored if text in symbol]
            return [market_pb2.Market(market_id=ticker, exchange_id="BINANCE") for ticker in found], 1

        found = _find_symbols(SimpleNamespace(markets=markets, imported_markets=set), desk.ask(query, (b"c",)))
        return desk.answer(found, now_ns=world.now_ns + at_s * SECOND)[-1].message

    assert search([], 0).status == request_pb2.SymbolReply.PENDING
    desk.fetched("BINANCE", 3)
    assert search(["BTC/USDT"], 100).status == request_pb2.SymbolReply.PENDING
    assert [market.market_id for market in search(["BTC/USDT", *later], 100 + seconds).markets] == tickers
    assert not desk.ask(query, (b"c",)).counts_all


def test_a_poll_for_new_markets_delays_no_fetch_of_the_whole_list(world: World) -> None:
    ids = map(str, itertools.count())
    desk = SymbolService(world.table, world.exchanges, ids.__next__, ExchangeSchedule(0, now_ns=world.now_ns))
    world.run(desk.poll("BINANCE", world.now_ns))
    assert (list(desk.polls), desk.refresh("BINANCE", world.now_ns)) == (["0"], [])
    question = desk.ask(request_pb2.SymbolQuery(ticker=BTC, refresh=True), (b"c",))
    found = SymbolsFound(question, (market_pb2.Market(market_id=BTC),), 1, {"BINANCE": 1})
    assert desk.answer(found, now_ns=world.now_ns)[-1].message.status == request_pb2.SymbolReply.PENDING
    world.offer()
    world.complete(world.dispatch(), code="UNKNOWN_SYMBOL")
    desk.ended(world.ended[-1], now_ns=world.now_ns)
    assert desk.failures(["BINANCE"], now_ns=world.now_ns) == {}
    assert (started(desk.tick([], now_ns=world.now_ns)), desk.polls) == ([(JobKind.SYMBOLS, "BINANCE")], {})


def test_a_search_names_the_exchanges_whose_first_list_it_lacks(world: World) -> None:
    desk = SymbolService(world.table, {"BINANCE", "OKX"}, lambda: "s", ExchangeSchedule(DAY, now_ns=world.now_ns))
    desk.refresh("OKX", world.now_ns)

    def notices(stored):
        question = desk.ask(request_pb2.SymbolQuery(text="BTC"), (b"c",))
        found = SymbolsFound(question, (market_pb2.Market(market_id=BTC),), 1, stored)
        return desk.answer(found, now_ns=world.now_ns)[-1].message.notices

    assert notices({"BINANCE": 1}) == ["OKX: its markets are still being fetched; ask again"]
    assert notices({"BINANCE": 1, "OKX": 1}) == []


def test_a_ticker_is_not_called_unknown_while_its_exchanges_markets_are_still_on_their_slow_way_into_the_table(
    world: World,
) -> None:
    desk = SymbolService(world.table, world.exchanges, lambda: "s", ExchangeSchedule(DAY, now_ns=world.now_ns))
    question = desk.ask(request_pb2.SymbolQuery(ticker="PEPE/USDT.BINANCE"), (b"c",))

    def status(stored: int) -> int:
        commands = desk.answer(SymbolsFound(question, (), 1, {"BINANCE": stored}), now_ns=world.now_ns)
        world.run([c for c in commands if not isinstance(c, SendReply)])
        return commands[-1].message.status

    world.offer()
    assert status(stored=0) == request_pb2.SymbolReply.PENDING
    world.complete(world.dispatch())
    desk.fetched("BINANCE", 1000)
    world.now_ns += 29 * SECOND
    assert status(stored=400) == request_pb2.SymbolReply.PENDING
    world.now_ns += 90 * SECOND
    assert status(stored=400) == request_pb2.SymbolReply.PENDING
    world.now_ns += 600 * SECOND
    assert status(stored=400) == request_pb2.SymbolReply.NOT_FOUND, "some may never come"


def test_where_a_fetch_is_stored_whole_its_successor_by_schedule_lets_nobody_wait_and_a_clients_own_does(
    world: World,
) -> None:
    desk = SymbolService(
        world.table, world.exchanges, lambda: f"s{world.now_ns}", ExchangeSchedule(DAY, now_ns=world.now_ns)
    )

    def status(stored: int, *, refresh: bool = False) -> int:
        question = desk.ask(request_pb2.SymbolQuery(text="zzz", refresh=refresh), (b"c",))
        commands = desk.answer(SymbolsFound(question, (), 1, {"BINANCE": stored}), now_ns=world.now_ns)
        world.run([c for c in commands if not isinstance(c, SendReply)])
        return commands[-1].message.status

    def end_fetch(count: int) -> None:
        world.complete(world.dispatch())
        desk.ended(world.ended[-1], now_ns=world.now_ns)
        desk.fetched("BINANCE", count)

    def scheduled_fetch(seconds: int) -> None:
        world.now_ns += seconds * SECOND
        world.offer()
        commands = desk.tick(served_exchanges(world.broker.slots, now_ns=world.now_ns), now_ns=world.now_ns)
        assert started(commands) == [(JobKind.SYMBOLS, "BINANCE")]
        world.run(commands)

    world.offer()
    scheduled_fetch(30)
    assert status(stored=5) == request_pb2.SymbolReply.PENDING, "nothing was ever seen whole"
    end_fetch(10)
    assert status(stored=9) == request_pb2.SymbolReply.PENDING
    assert status(stored=10) == request_pb2.SymbolReply.NOT_FOUND
    scheduled_fetch(86_400)
    assert status(stored=10) == request_pb2.SymbolReply.NOT_FOUND
    end_fetch(11)
    assert status(stored=10) == request_pb2.SymbolReply.NOT_FOUND
    world.now_ns += 60 * SECOND
    world.offer()
    assert status(stored=11, refresh=True) == request_pb2.SymbolReply.PENDING
    assert status(stored=11) == request_pb2.SymbolReply.PENDING, "its own fetch may bring it"
    end_fetch(12)
    assert status(stored=11) == request_pb2.SymbolReply.PENDING
    assert status(stored=12) == request_pb2.SymbolReply.NOT_FOUND


def test_a_clock_that_is_set_back_neither_stops_fetches_nor_lets_anybody_wait(world: World) -> None:
    desk = Desk(world)
    world.offer()
    world.run(desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"c",), now_ns=world.now_ns))
    desk.fetch(world.now_ns)
    desk.tick(60)
    world.offer()
    world.run(desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"d",), now_ns=world.now_ns))
    answers = [c for c in desk.desk.tick(world.now_ns - DAY) if isinstance(c, SendReply)]
    assert [c.routing for c in answers] == [(b"d",)]
    world.complete(world.dispatch())
    desk.desk.ended(world.ended[-1], now_ns=world.now_ns)
    part = market_pb2.Ticker24h(exchange_id="BINANCE", generated_at=world.now_ns - DAY, part_count=1)
    found = desk.desk.found(StatisticsFound("BINANCE", True, (part,)), now_ns=world.now_ns)
    assert [type(c) for c in found] == [PublishMarket]
    world.now_ns -= DAY
    world.offer()
    asked = desk.desk.ask(request_pb2.StatsQuery(exchange="BINANCE"), (b"e",), now_ns=world.now_ns)
    assert started(asked) == [(JobKind.STATISTICS, "BINANCE")], "what comes from the future is not fresh"


@pytest.mark.parametrize(
    "query", [{"ticker": "BTC/USDT:USDT.BINANCE"}, {"exchange": "BINANCE", "with_contracts": True}]
)
def test_a_stored_list_without_contracts_is_fetched_again_once_when_contracts_are_asked_for(
    world: World, query
) -> None:
    desk = SymbolService(world.table, world.exchanges, lambda: "s", ExchangeSchedule(DAY, now_ns=world.now_ns))
    question, listed = desk.ask(request_pb2.SymbolQuery(**query), (b"c",)), [BTC]

    def markets(*, ticker: str = "", **_: object) -> tuple[list[market_pb2.Market], int]:
        return [market_pb2.Market(market_id=one, exchange_id="BINANCE") for one in listed if ticker in ("", one)], 1

    def answer() -> request_pb2.SymbolReply:
        found = _find_symbols(SimpleNamespace(markets=markets, imported_markets=set), question)
        commands = desk.answer(found, now_ns=world.now_ns)
        world.run([c for c in commands if not isinstance(c, SendReply)])
        return commands[-1].message

    assert answer().status == request_pb2.SymbolReply.PENDING
    world.complete(world.dispatch())
    desk.fetched("BINANCE", 2)
    assert answer().status == request_pb2.SymbolReply.PENDING
    listed.append("ETH/USDT.BINANCE")
    world.now_ns += HOUR
    assert answer().status != request_pb2.SymbolReply.PENDING, "the exchange has none"
    listed.append("BTC/USDT:USDT.BINANCE")
    assert answer().markets[-1].market_id == listed[-1]


class PartialLists:
    """A symbol service whose table holds one spot market."""

    def __init__(self, world: World) -> None:
        self.world = world
        schedule = ExchangeSchedule(DAY, now_ns=world.now_ns)
        self.desk = SymbolService(world.table, world.exchanges, lambda: f"s{world.now_ns}", schedule)

    def is_fetched_after(self, seconds: int) -> bool:
        self.world.now_ns += seconds * SECOND
        self.world.offer()
        commands = self.desk.tick({"BINANCE"}, now_ns=self.world.now_ns)
        self.world.run(commands)
        return bool(started(commands))

    def end_fetch(self, code: str) -> None:
        job = self.world.dispatch()
        text = "the segment usdm was left out" if code else ""
        self.world.tell(
            work_pb2.WorkComplete(
                job_id=job.job_id, attempt=job.attempt, success=True, rows=1, error_code=code, error_message=text
            )
        )
        self.desk.ended(self.world.ended[-1], now_ns=self.world.now_ns)

    def reply(self, *markets: market_pb2.Market, **query: object) -> request_pb2.SymbolReply:
        question = self.desk.ask(request_pb2.SymbolQuery(**query), (b"c",))
        commands = self.desk.answer(SymbolsFound(question, markets, 1, {"BINANCE": 1}), now_ns=self.world.now_ns)
        self.world.run([c for c in commands if not isinstance(c, SendReply)])
        return commands[-1].message


def test_a_partial_list_is_fetched_again_at_growing_intervals_until_it_is_whole(world: World) -> None:
    lists = PartialLists(world)
    assert lists.is_fetched_after(30)
    for seconds in (30, 60, 120, 240, 300, 300):
        lists.end_fetch("MAINTENANCE")
        assert not lists.is_fetched_after(seconds - 1)
        assert lists.is_fetched_after(1)
    lists.end_fetch("")
    assert not lists.is_fetched_after(86_399)


def test_a_contract_is_not_called_unknown_while_its_segment_is_missing_from_the_list(world: World) -> None:
    lists, reply = PartialLists(world), request_pb2.SymbolReply
    contract = "BTC/USDT:USDT.BINANCE"
    assert lists.is_fetched_after(30)
    lists.end_fetch("TIMEOUT")
    missing = lists.reply(ticker=contract)
    assert (missing.status, missing.error_code) == (reply.ERROR, "UNAVAILABLE")
    assert "the segment usdm was left out" in missing.error_message
    assert lists.reply(ticker="BTC/USTD.BINANCE").error_code == "UNKNOWN_SYMBOL"
    spot_only = lists.reply(market_pb2.Market(market_id=BTC), exchange="BINANCE", with_contracts=True)
    assert (spot_only.status, spot_only.error_code) == (reply.OK, "UNAVAILABLE")
    world.now_ns += 30 * SECOND
    world.offer()
    assert lists.reply(ticker=contract).status == reply.PENDING
    lists.end_fetch("")
    assert lists.reply(ticker=contract).error_code == "UNKNOWN_SYMBOL"


def test_a_blocked_segment_is_reported_as_blocked_and_waits_for_the_schedule(world: World) -> None:
    lists = PartialLists(world)
    assert lists.is_fetched_after(30)
    lists.end_fetch("BLOCKED")
    assert lists.reply(ticker="BTC/USDT:USDT.BINANCE").error_code == "BLOCKED"
    assert not lists.is_fetched_after(3_600)
