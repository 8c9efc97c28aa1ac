"""A live service from the exchanges' sockets to fast path and log: each trade once, gaps said and filled."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Sequence
from concurrent.futures import Future
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import zmq

from ingestors.clock import system_clock
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.factory import open_live_service
from ingestors.feeds.spill import LogEntry, Spill
from ingestors.settings import IngestorSettings
from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind
from ingestors.slots.engine.log_watermark import NOT_LOGGED, LoggedPosition
from relay.errors import RetryableError
from relay.eventlog import TICK_TOPIC, LogPosition, platform_topics
from relay.observability import Counters
from relay.protocol.envelope import decode, encode_record
from relay.protocol.registry import Channel
from relay.protocol.v1 import market_pb2, work_pb2
from relay.supervisor.status_page import is_working
from relay.transport import SocketKind, new_context, open_socket
from relay_client.engine.feeds.liveness import Liveness
from relay_client.web.system import summarize
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import messages_of
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop
from tests.support.exchanges.urls import url_settings
from tests.support.feeds.ingestors import no_jitter
from tests.support.feeds.live import lift_budget
from tests.support.memory_log import MemoryEventLog
from tests.support.processes import eventually

BTC = "BTC/USDT.BINANCE"
TICKERS = {"BINANCE": BTC, "KRAKEN": "BTC/USDT.KRAKEN", "COINBASE": "BTC/USD.COINBASE"}


class AwayLog(MemoryEventLog):
    """A log that can be away."""

    is_away = False
    is_paused = False

    def append(self, topic: str, *, key: bytes, value: bytes) -> Future[LogPosition]:
        if self.is_away:
            raise RetryableError("away")
        if self.is_paused:
            return Future()
        return super().append(topic, key=key, value=value)


class RunningService:
    """A service, its jobs, and what came out of both ends."""

    def __init__(self, server: SimulatedExchange, folder: Path, log: AwayLog, **changes: object) -> None:
        self.server, self.log, self.counters = server, log, Counters()
        self.context = new_context()
        self.fast_path = open_socket(self.context, SocketKind.SUB, bind=["tcp://127.0.0.1:*"])
        self.fast_path.setsockopt(zmq.SUBSCRIBE, b"")
        self.fast_path.setsockopt(zmq.RCVHWM, 1_000_000)
        endpoint = self.fast_path.getsockopt_string(zmq.LAST_ENDPOINT)
        urls = url_settings(server.base_urls, "base_url")
        sockets = url_settings(server.socket_urls, "socket_url")
        settings = IngestorSettings(
            relay_endpoints=(endpoint,),
            spill_path=folder / "spill",
            **urls,
            **sockets,
            **{"tick_records": "batched", **changes},
        )
        clock = system_clock()
        self.exchanges = {
            name: open_exchange(name, settings, clock=clock, jitter=no_jitter, counters=self.counters)
            for name in TICKERS
        }
        for exchange in self.exchanges.values():
            lift_budget(exchange)
        self.live = open_live_service(
            settings,
            self.exchanges,
            context=self.context,
            log=log,
            source_id="test",
            epoch=random.getrandbits(63),
            clock=clock,
            jitter=no_jitter,
            counters=self.counters,
        )
        self.live.start()
        self.marks: dict[str, LoggedPosition] = {}
        self.jobs: dict[str, asyncio.Task[object]] = {}
        self._published: list[tuple[bytes, object]] = []

    def start(self, ticker: str, *, attempt: int = 1, resume_after: LoggedPosition = NOT_LOGGED) -> None:
        request = work_pb2.DataRequest(
            type=work_pb2.DataRequest.REALTIME_TICKS, job_id=ticker, attempt=attempt, ticker=ticker
        )
        if resume_after.trade_id:
            request.realtime.resume_after_trade_id = resume_after.trade_id
            request.realtime.resume_after_time = resume_after.time_ns

        def progress(_: int, __: int, watermark: LoggedPosition) -> None:
            self.marks[ticker] = watermark

        self.jobs[ticker] = asyncio.get_running_loop().create_task(self.live.run(request, progress))

    async def stop(self) -> None:
        for job in self.jobs.values():
            job.cancel()
        await asyncio.gather(*self.jobs.values(), return_exceptions=True)
        await self.live.close()
        for exchange in self.exchanges.values():
            await exchange.adapter.close()
        self.fast_path.close(0)
        self.context.term()

    def published(self) -> list[tuple[bytes, object]]:
        while self.fast_path.poll(0):
            frames = self.fast_path.recv_multipart()
            self._published.append((frames[0], decode(frames[1:], Channel.FAST_PATH).message))
        return self._published

    def live_ids(self, ticker: str) -> list[int]:
        return [int(m.trade_id) for _, m in self.published() if isinstance(m, market_pb2.Tick) and m.ticker == ticker]

    def logged(self, ticker: str) -> list[object]:
        records = self.log.read(TICK_TOPIC, key=ticker.encode(), limit=1_000_000)
        return [message for one in records for message in messages_of(RawRecord("", 0, 0, one.key, one.value))]

    def logged_ids(self, ticker: str) -> list[int]:
        return [int(m.trade_id) for m in self.logged(ticker) if isinstance(m, market_pb2.Tick)]


def new_log() -> AwayLog:
    log = AwayLog()
    log.ensure_topics(platform_topics(prefix="", partitions=2, retention_hours=1))
    return log


@asynccontextmanager
async def running(folder: Path, log: AwayLog | None = None, **changes: object) -> AsyncIterator[RunningService]:
    async with SimulatedExchange(limits=GENEROUS) as server:
        live = RunningService(server, folder, log or new_log(), **changes)
        try:
            yield live
        finally:
            await live.stop()


def gaps(messages: Sequence[object]) -> list[market_pb2.Gap]:
    return [m for m in messages if isinstance(m, market_pb2.Gap)]


def unfillable(messages: Sequence[object]) -> set[int]:
    return {
        n
        for gap in gaps(messages)
        if gap.state == market_pb2.Gap.UNFILLABLE and gap.from_trade_id
        for n in range(int(gap.from_trade_id), int(gap.to_trade_id) + 1)
    }


def is_whole(ids: Sequence[int]) -> bool:
    """Whether every id from the lowest to the highest is there once."""
    return bool(ids) and sorted(ids) == list(range(min(ids), max(ids) + 1))


@in_loop
async def test_all_exchanges_deliver_each_trade_once_to_both_ends(tmp_path: Path) -> None:
    async with running(tmp_path) as live:
        for exchange, ticker in TICKERS.items():
            live.server.drive(exchange.lower(), ticker.partition(".")[0], 200)
            live.start(ticker)
        for ticker in TICKERS.values():
            # A SUB socket subscribes when its thread looks at it, so it is looked at while trades come.
            await eventually(lambda t=ticker: len(live.live_ids(t)) >= 300, what=f"trades of {ticker}")
            ids = live.live_ids(ticker)
            assert ids == sorted(ids)
            assert is_whole(ids)
            assert is_whole(live.logged_ids(ticker))
            heartbeats = [m for _, m in live.published() if isinstance(m, market_pb2.Heartbeat) and m.ticker == ticker]
            assert any(
                heartbeat.state == market_pb2.Heartbeat.UP and heartbeat.attempt == 1 for heartbeat in heartbeats
            )
            await eventually(
                lambda t=ticker: int(live.marks[t].trade_id or 0) >= live.live_ids(t)[0], what="the mark to move"
            )


@pytest.mark.parametrize("exchange", list(TICKERS))
@in_loop
async def test_dropped_doubled_and_reordered_trades_arrive_once_and_holes_are_said_and_filled(
    exchange: str, tmp_path: Path
) -> None:
    ticker = TICKERS[exchange]
    async with running(tmp_path) as live:
        live.server.drive(exchange.lower(), ticker.partition(".")[0], 600)
        kinds = (SocketFaultKind.DROP, SocketFaultKind.DOUBLE, SocketFaultKind.REORDER)
        numbers = [live.server.socket_faults.add(SocketFault(kind, percent=3, delay_ms=20)) for kind in kinds]
        assert len(numbers) == 3
        live.start(ticker)
        await eventually(lambda: len(live.live_ids(ticker)) >= 600, what="trades")
        live.server.socket_faults.clear()
        newest = max(live.live_ids(ticker))
        await eventually(lambda: max(live.logged_ids(ticker), default=0) >= newest, what="the rest in the log")

        def settled() -> bool:
            ids = [n for n in live.logged_ids(ticker) if n <= newest]
            return is_whole(ids)

        await eventually(settled, what="every hole to be filled")
        ticks = [m for m in live.logged(ticker) if isinstance(m, market_pb2.Tick)]
        in_order = [int(t.trade_id) for t in ticks if not t.backfill]
        assert in_order == sorted(in_order)
        assert any(tick.backfill for tick in ticks)
        said = gaps(live.logged(ticker))
        assert any(g.state == market_pb2.Gap.OPEN and g.cause == market_pb2.Gap.SEQUENCE for g in said)
        assert any(g.state == market_pb2.Gap.FILLED for g in said)
        assert not unfillable(live.logged(ticker))
        assert live.counters.get("feed.repeats") > 0


@in_loop
async def test_a_connection_that_ends_is_a_gap_that_is_filled_case_59(tmp_path: Path) -> None:
    async with running(tmp_path) as live:
        live.server.drive("binance", "BTC/USDT", 600)
        live.start(BTC)
        await eventually(lambda: len(live.logged_ids(BTC)) >= 100, what="trades")
        for _ in range(3):
            before = len(live.logged_ids(BTC))
            live.server.socket_faults.add(SocketFault(SocketFaultKind.DISCONNECT, exchange="binance", count=1))
            await eventually(lambda b=before: len(live.logged_ids(BTC)) >= b + 200, what="trades again")
        await eventually(lambda: is_whole(live.logged_ids(BTC)), what="the holes to be filled")
        causes = {g.cause for g in gaps(live.logged(BTC)) if g.state == market_pb2.Gap.OPEN and g.from_trade_id}
        assert causes == {market_pb2.Gap.DISCONNECT}


@in_loop
async def test_a_trade_is_the_same_whichever_way_it_came(tmp_path: Path) -> None:
    async with running(tmp_path) as live:
        for exchange, ticker in TICKERS.items():
            live.server.drive(exchange.lower(), ticker.partition(".")[0], 100)
            live.start(ticker)
        for ticker in TICKERS.values():
            await eventually(lambda t=ticker: len(live.logged_ids(t)) >= 50, what=f"trades of {ticker}")
            market = live.live._markets[ticker.rpartition(".")[2]]
            listing = await market.find(ticker)
            ticks = {int(m.trade_id): m for m in live.logged(ticker) if isinstance(m, market_pb2.Tick)}
            first, last = min(ticks) + 5, min(ticks) + 30
            before = ticks[first - 1].timestamp
            pages = market.ordering.filler.fill(listing, first=first, last=last, after_time_ns=before)
            fetched = [trade async for page in pages for trade in page]
            assert [trade.number for trade in fetched] == list(range(first, last + 1))
            for trade in fetched:
                tick = ticks[trade.number]
                assert (trade.time_ns, trade.taker_buy) == (tick.timestamp, tick.taker_buy)
                assert (trade.price, trade.price_decimals) == (tick.price, tick.price_decimals)
                assert (trade.amount, trade.amount_decimals) == (tick.amount, tick.amount_decimals)


@in_loop
async def test_the_next_attempt_goes_on_behind_the_mark_of_the_last_one(tmp_path: Path) -> None:
    log = new_log()
    async with SimulatedExchange(limits=GENEROUS) as server:
        server.drive("binance", "BTC/USDT", 600)
        first = RunningService(server, tmp_path / "a", log)
        first.start(BTC)
        await eventually(lambda: len(first.logged_ids(BTC)) >= 100, what="trades")
        await first.stop()
        watermark = first.marks[BTC]
        last = max(
            (m for m in first.logged(BTC) if isinstance(m, market_pb2.Tick)), key=lambda tick: int(tick.trade_id)
        )
        assert watermark == (last.trade_id, last.timestamp, last.timestamp)
        down = [m for m in first.logged(BTC) if isinstance(m, market_pb2.Heartbeat)][-1]
        assert down.state == market_pb2.Heartbeat.DOWN
        second = RunningService(server, tmp_path / "b", log)
        second.start(BTC, attempt=2, resume_after=watermark)
        await eventually(lambda: len(second.live_ids(BTC)) >= 200, what="trades of the next attempt")
        await eventually(lambda: is_whole(second.logged_ids(BTC)), what="the time between to be filled")
        seen = second.live_ids(BTC)
        began = next(m for _, m in second.published() if isinstance(m, market_pb2.Gap))
        assert (began.from_trade_id, began.from_time) == (str(int(watermark.trade_id) + 1), watermark.time_ns)
        await second.stop()
        ids = seen
        assert min(ids) == int(watermark.trade_id) + 1
        assert len(ids) == len(set(ids))


@in_loop
async def test_while_the_log_is_away_the_fast_path_goes_on_and_nothing_is_lost(tmp_path: Path) -> None:
    async with running(tmp_path) as live:
        live.server.drive("binance", "BTC/USDT", 300)
        live.start(BTC)
        await eventually(lambda: len(live.logged_ids(BTC)) >= 50, what="trades")
        live.log.is_away = True
        stood = len(live.logged_ids(BTC))
        await eventually(lambda: len(live.live_ids(BTC)) >= stood + 300, what="the fast path to go on")
        assert len(live.logged_ids(BTC)) == stood
        assert live.counters.get("live.spill.kept") > 0
        live.log.is_away = False
        await eventually(lambda: len(live.logged_ids(BTC)) >= stood + 300, what="the spill to be forwarded")
        ids = live.logged_ids(BTC)
        assert ids == sorted(ids)
        assert is_whole(ids)


@in_loop
async def test_what_waited_when_the_process_died_is_forwarded_without_any_job(tmp_path: Path) -> None:
    spill = Spill(tmp_path / "spill", bytes_max=1 << 20)
    body = encode_record(market_pb2.Tick(trade_id="7", ticker=BTC))
    spill.append(LogEntry(TICK_TOPIC, BTC.encode(), body, 7, 7))
    spill.close()
    async with running(tmp_path) as live:
        await eventually(lambda: live.logged_ids(BTC) == [7], what="the record of before to be forwarded")


@in_loop
async def test_over_the_spills_bound_the_missing_trades_are_declared_and_fetched_again(tmp_path: Path) -> None:
    async with running(tmp_path, spill_bytes_max=1024 * 1024) as live:
        live.server.drive("binance", "BTC/USDT", 3_000)
        live.start(BTC)
        await eventually(lambda: len(live.logged_ids(BTC)) >= 50, what="trades")
        live.log.is_away = True
        await eventually(lambda: live.counters.get("live.ticks.dropped") > 100, what="the spill to be full")
        live.server.drive("binance", "BTC/USDT", 50)
        live.log.is_away = False

        def settled() -> bool:
            said = gaps(live.logged(BTC))
            opened = [g for g in said if g.cause == market_pb2.Gap.DROPPED and g.state == market_pb2.Gap.OPEN]
            filled = [g for g in said if g.cause == market_pb2.Gap.DROPPED and g.state == market_pb2.Gap.FILLED]
            return bool(opened) and len(filled) >= len(opened)

        await eventually(settled, what="the dropped trades to be declared and filled")
        assert sorted(set(live.logged_ids(BTC))) == list(
            range(min(live.logged_ids(BTC)), max(live.logged_ids(BTC)) + 1)
        )


@in_loop
async def test_a_ticker_that_the_exchange_does_not_have_is_a_failed_job_with_words(tmp_path: Path) -> None:
    async with running(tmp_path) as live:
        live.start("NO/COIN.BINANCE")
        with pytest.raises(Exception, match="NO/COIN"):
            await live.jobs["NO/COIN.BINANCE"]


@pytest.mark.parametrize("stops", [0, 1, 2])
@in_loop
async def test_a_ticker_is_served_again_however_it_was_stopped_while_the_log_was_paused(
    stops: int, tmp_path: Path
) -> None:
    async with running(tmp_path) as live:
        live.server.drive("binance", "BTC/USDT", 300)
        live.start(BTC)
        await eventually(lambda: live.live_ids(BTC) and live.marks[BTC].trade_id, what="logged trades")
        live.log.is_paused = True
        await eventually(lambda: live.counters.get("live.log.outstanding") > 20, what="unacknowledged records")
        first = live.jobs[BTC]
        # The manager repeats its stop with every heartbeat of the job.
        for _ in range(stops):
            first.cancel()
            await asyncio.sleep(0)
        live.start(BTC, attempt=2, resume_after=live.marks[BTC])
        live.log.is_paused = False
        await asyncio.wait([first])
        newest = max(live.live_ids(BTC))
        await eventually(lambda: max(live.logged_ids(BTC), default=0) > newest + 20, what="the next attempt")
        await eventually(lambda: is_whole(list(set(live.logged_ids(BTC)))), what="the unacknowledged trades")
        assert not live.jobs[BTC].done()


@pytest.mark.parametrize(
    "fault", [HttpFault(FaultKind.LAGGING, path="*Trades", delay_ms=50_000), HttpFault(FaultKind.EMPTY, path="*ticker")]
)
@in_loop
async def test_trades_that_rest_shows_late_are_fetched_again_and_not_given_up(fault: HttpFault, tmp_path: Path) -> None:
    shape, ticker = ("binance", BTC) if fault.kind is FaultKind.LAGGING else ("coinbase-advanced", TICKERS["COINBASE"])
    async with running(tmp_path, coinbase_api="advanced", trade_settling_seconds={"COINBASE": 600}) as live:
        live.server.drive(shape, ticker.partition(".")[0], 500)
        live.start(ticker)
        await eventually(lambda: live.logged_ids(ticker), what="trades")
        live.server.faults.add(fault)
        live.server.socket_faults.add(SocketFault(SocketFaultKind.DROP, percent=50))
        await eventually(lambda: live.counters.get("feed.gaps"), what="a gap")
        live.server.socket_faults.clear()
        live.server.drive(shape, ticker.partition(".")[0], 10)
        await eventually(lambda: live.server.faults.states()[0].happened, what="a fill without the trades")
        live.server.faults.clear()
        await eventually(lambda: is_whole(live.logged_ids(ticker)), what="the gap to be filled")
        assert not unfillable(live.logged(ticker))


@in_loop
async def test_a_snapshot_is_logged_as_backfill_and_a_halted_market_is_not_up(tmp_path: Path) -> None:
    quiet, halted = "SOL/USD.KRAKEN", "MATIC/USDT.BINANCE"
    async with SimulatedExchange(limits=GENEROUS) as server:
        service, began_ns = RunningService(server, tmp_path, new_log()), time.time_ns()
        service.start(quiet)
        service.start(halted)

        def logged(ticker, kind):
            return [message for message in service.logged(ticker) if isinstance(message, kind)]

        await eventually(lambda: len(service.logged_ids(quiet)) >= 40, what="the snapshot")
        assert all(tick.backfill for tick in logged(quiet, market_pb2.Tick) if tick.timestamp < began_ns)
        await eventually(lambda: any(one.reason for one in logged(halted, market_pb2.Heartbeat)), what="the reason")
        liveness = Liveness(halted, silence_ns=10**9, now_ns=0)
        changes = [liveness.on_heartbeat(one, 0) for one in logged(halted, market_pb2.Heartbeat)]
        [change] = filter(None, changes)
        assert (change.state, "HALTED" in change.text) == ("HALTED", True)
        await service.stop()


@in_loop
async def test_quotes_that_wait_for_a_quiet_markets_first_change_are_mute_but_no_problem(tmp_path: Path) -> None:
    quiet = "MATIC/USDT.BINANCE"
    request = work_pb2.DataRequest(type=work_pb2.DataRequest.REALTIME_RECORDS, job_id=quiet, attempt=1, ticker=quiet)
    request.realtime.kind = "quote"
    async with running(tmp_path) as used:

        def is_waiting():
            beats = [one for _, one in used.published() if isinstance(one, market_pb2.Heartbeat)]
            return any("first message" in beat.reason for beat in beats)

        used.jobs[quiet] = asyncio.create_task(used.live.run(request, lambda *_: None))
        await eventually(is_waiting, what="a heartbeat without a quote")
        await eventually(lambda: not used.live.problem(request), what="no problem")
        assert is_working({"health": "ready", "tickers": used.live.tickers()})
        assert all(isinstance(one, market_pb2.Heartbeat) for _, one in used.published())


@pytest.mark.parametrize(("status", "state", "words"), [(502, "CONNECTING", "HTTP 502"), (451, "DOWN", "blocked")])
@in_loop
async def test_a_socket_that_cannot_connect_is_reported_with_its_reason_until_it_can(tmp_path, status, state, words):
    async with running(tmp_path) as used:
        used.server.socket_faults.add(SocketFault(SocketFaultKind.REFUSE, status=status))
        used.start(BTC)
        await eventually(lambda: words in used.live.tickers().get(BTC, {}).get("reason", ""), what="the reason")
        page = {"health": "ready", "tickers": used.live.tickers()}
        assert page["tickers"][BTC]["state"] == state
        assert not is_working(page)
        assert words in summarize({"ingestor": page}).exchanges[0].reasons[0]
        if state == "CONNECTING":
            beat = await eventually(
                lambda: next((one for _, one in used.published() if getattr(one, "reason", "")), None),
                what="a heartbeat",
            )
            assert words in Liveness(BTC, silence_ns=10**10, now_ns=0).on_heartbeat(beat, 0).text
            used.server.socket_faults.clear()
            await eventually(lambda: used.live.tickers()[BTC]["state"] == "UP", what="the feed")
            assert is_working({"health": "ready", "tickers": used.live.tickers()})
