"""Looking markets up while a fetch is being stored."""

from __future__ import annotations

import threading
from contextlib import closing

from relay.manager.fetches import lookups
from relay.manager.fetches.lookups import JobsLookup, SymbolsLookup
from relay.manager.workers import WorkerPool
from relay.protocol.v1 import market_pb2, request_pb2
from tests.support.processes import wait_until

BTC, PEPE = (market_pb2.Market(market_id=f"{base}/USDT.BINANCE", exchange_id="BINANCE") for base in ("BTC", "PEPE"))


class GrowingTables:
    """Holds more with each read."""

    def __init__(self, *states: list[market_pb2.Market]) -> None:
        self.states = list(states)

    def markets(self, *, ticker: str = "", exchange: str = "", text: str = "", limit: int = 0):
        held = self.states.pop(0) if len(self.states) > 1 else self.states[0]
        return [market for market in held if not ticker or market.market_id == ticker][:limit], len(held)


def find(*states: list[market_pb2.Market]) -> lookups.SymbolsFound:
    query = request_pb2.SymbolQuery(ticker="PEPE/USDT.BINANCE")
    return lookups._find_symbols(GrowingTables(*states), SymbolsLookup(query, "BINANCE", ()))


def test_a_market_stored_between_two_looks_is_found_and_never_missing_from_a_whole_count():
    assert [market.market_id for market in find([BTC], [BTC, PEPE]).markets] == ["PEPE/USDT.BINANCE"]
    half = find([BTC], [BTC], [BTC])
    assert (half.markets, half.stored_count) == ((), 1)
    late = find([BTC], [BTC], [BTC, PEPE])
    assert late.markets


def test_queries_that_repeat_while_a_read_waits_share_it_and_each_client_is_answered():
    reads = []
    answered = []
    is_open = threading.Event()

    class SlowTables(GrowingTables):
        def markets(self, **wanted):
            is_open.wait()
            reads.append(wanted["ticker"])
            return super().markets(**wanted)

    def found(result, _):
        answered.append((result.question.routing, result.markets[0].market_id))
        return []

    def ask(client, market):
        tables.ask(SymbolsLookup(request_pb2.SymbolQuery(ticker=market.market_id), "BINANCE", (client,)))

    def collect(count):
        wait_until(lambda: pool.collect(now_ns=0) or len(answered) == count, what="the answers")

    with closing(WorkerPool(None, lambda: None)) as pool:
        tables = lookups.TableLookups(pool, lambda: SlowTables([BTC, PEPE]), found)
        for client, market in [(b"a", BTC), (b"b", BTC), (b"a", PEPE)] * 50:
            ask(client, market)
        is_open.set()
        collect(3)
        assert answered == [((b"a",), BTC.market_id), ((b"b",), BTC.market_id), ((b"a",), PEPE.market_id)]
        ask(b"a", BTC)
        collect(4)
    assert reads == [BTC.market_id, PEPE.market_id, BTC.market_id]


def test_a_lookup_is_answered_while_a_check_of_jobs_and_every_shared_thread_hang(monkeypatch):
    answered = []
    is_over = threading.Event()
    monkeypatch.setattr(lookups, "gather_evidence", lambda *_, **__: is_over.wait() and [])
    with closing(WorkerPool(None, lambda: None)) as pool:
        tables = lookups.TableLookups(pool, lambda: GrowingTables([BTC]), lambda found, _: answered.append(found) or [])
        for _ in range(10):
            pool.new_queue("background").submit(is_over.wait, lambda *_: None)
        tables.ask(JobsLookup(()))
        tables.ask(SymbolsLookup(request_pb2.SymbolQuery(ticker=BTC.market_id), "BINANCE", ()))
        wait_until(lambda: pool.collect(now_ns=0) or answered, what="the answer")
        is_over.set()
    assert [result.markets for result in answered] == [(BTC,)]
