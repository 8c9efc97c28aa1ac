"""Brings one simulated market into the tables by each route: a feed, raw messages, a capture, fetches and files.

The exchange and the ingestor are the real ones, on loopback and in virtual time.
"""

import asyncio
import gzip
import json
import selectors
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import httpx

from ingestors.captures.keeper import RawMessageRecorder
from ingestors.captures.recorded_side import RecordedSide
from ingestors.clock import Clock
from ingestors.exchanges.definition import BookSync
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.factory import open_live_service
from ingestors.fetch.statistics import fetch_statistics
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from relay.files.capture_lines import ANSWER, CONNECTED, NOTE, format_capture_line, parse_line
from relay.files.options import ReadOptions
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables import TableSettings
from relay.tables.reader import open_tables
from relay.tables.verify.units import DayVolume
from relay.tables.verify.verdicts import VerifiedDay
from relay.transport import new_context
from spark_jobs.imports.job import ImportRequest, import_files
from spark_jobs.imports.raw import RawRequest, import_raw, save_capture
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.sink.job import SINKS
from spark_jobs.verify.raw_messages import with_raw_messages
from tests.support.exchanges.archives import DAY, MIDNIGHT, SWITCHES, ArchiveLake, S
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import bench, history_request, no_jitter
from tests.support.feeds.live import lift_budget
from tests.support.stored.stream_jobs import DrivenJob

MARKET_LISTS = {
    "okx": "okx/api/v5/public/instruments?instType=SWAP",
    "gate": "gate/api/v4/futures/usdt/contracts",
    "kucoin": "kucoin/api/v1/contracts/active",
    "mexc": "mexc/api/v1/contract/detail",
}
"""By stand-in, the answer from which a capture takes the sizes of contracts."""
ROUTES = ("feed", "raw", "capture", "api", "archive", "file")
RECORDED = Range(MIDNIGHT + 2 * S, MIDNIGHT + 14 * S)
_STEP_NS = 50_000_000
_TRADES_A_SECOND = 10


class _Selector(selectors.DefaultSelector):
    """Moves the time on when no socket has anything to say."""

    elapsed_ns = 0

    def select(self, timeout=None):
        events = super().select(0 if timeout == 0 else 0.001)
        if timeout != 0 and not events:
            self.elapsed_ns += _STEP_NS
        return events


class SteppingLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.selector = _Selector()
        super().__init__(self.selector)

    def time(self):
        return self.selector.elapsed_ns / 1e9

    def run_in_executor(self, executor, func, *arguments):
        async def inline():
            return func(*arguments)

        return self.create_task(inline())


class Routes:
    """A set of tables for each route. They are shared by markets, each of which is brought in once."""

    def __init__(self, folder):
        self.folder = folder
        self.lakes = {route: ArchiveLake(folder / route) for route in (*ROUTES, "download")}
        feed = self.lakes["feed"]
        self._sinks = [DrivenJob(lambda name=name: STREAMING_JOBS[name](feed.context())) for name in SINKS]

    def bring(self, api, ticker, *, live, past, within, **settings):
        """Record the kinds ``live`` during RECORDED, and later fetch the kinds ``past`` for a range."""
        market = _Market(self._folder_of(api, ticker, past[0]), api, ticker, settings)
        with asyncio.Runner(loop_factory=SteppingLoop) as runner:
            runner.run(market.run(self.lakes, live, past, within))
        for route in ("api", "archive"):
            self.lakes[route].past.turn()
        if market.files:
            is_sized = ticker.endswith(":USDT.OKX") and "tick" in past
            options = ReadOptions(volume_unit="0.01BTC" if is_sized else "")
            import_files(ImportRequest(market.files, parse_ticker(ticker), options), self._tables("file"))
        if live:
            for sink in self._sinks:
                sink.turn()
            raw = RawRequest(market.folder / "raw", ticker, Range(MIDNIGHT, MIDNIGHT + DAY))
            import_raw(raw, self._tables("raw"), is_fill=False, is_dry_run=False)
            import_files(ImportRequest([market.capture(raw)], None), self._tables("capture"))

    def raw_testimonies(self, api, ticker, first_past, within):
        """Return by kind what the raw messages say of the feed's rows."""
        tables = self._tables("feed")
        days = [
            VerifiedDay(ticker, kind, within, len(self.rows("feed", ticker, kind, within)), None, ())
            for kind in KINDS
            if kind != "gap"
        ]
        heard = with_raw_messages(days, self._folder_of(api, ticker, first_past) / "raw", tables)
        return {day.kind: said for day in heard for said in day.testimonies}

    def _folder_of(self, api, ticker, first_past):
        return self.folder / f"{api} {ticker} {first_past}".replace("/", "-")

    def rows(self, route, ticker, kind, within):
        with closing(open_tables(self._tables(route))) as tables:
            return tables.snapshot(KINDS[kind]).read(ticker, within)

    def _tables(self, route):
        return self.lakes[route].settings.tables()


def first_minutes(
    folder: Path, api: str, ticker: str, seconds: int, **settings: object
) -> tuple[TableSettings, Range, DayVolume]:
    """Record a market without raw messages, and at once fetch what `relay verify --fetch` does.

    Return the tables' settings, the recorded time, and the 24 h volume.
    """
    lake = ArchiveLake(folder)
    jobs = [DrivenJob(lambda name=name: STREAMING_JOBS[name](lake.context())) for name in (*SINKS, "history")]
    span = Range(RECORDED.start_ns, RECORDED.start_ns + seconds * S)
    with asyncio.Runner(loop_factory=SteppingLoop) as runner:
        row = runner.run(_Market(folder / "market", api, ticker, settings).first_minutes(lake.log, span))
    for job in jobs:
        job.turn()
    with closing(lake.tables) as tables:
        candles = tables.read_bars(ticker, 900, within=Range(0, span.end_ns))
    return lake.settings.tables(), span, DayVolume(row.time_ns, row.volume, row.quote_volume, candles)


class _Market:
    def __init__(self, folder, api, ticker, settings):
        folder.mkdir()
        self.folder = folder
        self.files = []
        self._api = api
        self._ticker = ticker
        self._exchange = parse_ticker(ticker).exchange
        self._settings = settings
        self._start_ns = MIDNIGHT - 60 * S
        self._market_list = b""

    async def run(self, lakes, live, past, within):
        now_ns = self._start_clock()
        async with SimulatedExchange(clock=now_ns, wall_clock=now_ns, limits=GENEROUS) as server:
            self._settings |= {"simulation_url": server.url, "spill_path": self.folder / "spill"}
            if live:
                # Without other trades, the files of these days are small.
                for rate, from_ns in ((0, MIDNIGHT - DAY), (_TRADES_A_SECOND, MIDNIGHT), (0, RECORDED.end_ns + 5 * S)):
                    server.drive(self._api, self._ticker.rpartition(".")[0], rate, from_ns)
                await self._record(server, lakes["feed"].log, live)
            self._start_ns += 3_600 * S
            await self._fetch(lakes["api"], past, within, ())
            # By then the archives have that time, and are preferred.
            self._start_ns += 130 * DAY
            await self._fetch(lakes["archive"], past, within, SWITCHES)

    async def first_minutes(self, log, span):
        now_ns = self._start_clock()
        async with SimulatedExchange(clock=now_ns, wall_clock=now_ns, limits=GENEROUS) as server:
            self._settings |= {"simulation_url": server.url, "spill_path": self.folder / "spill"}
            await self._record(server, log, ("tick", "quote", "book"), span.end_ns, raw_days=0)
            used = bench(self._exchange, log=log, **self._settings)
            try:
                for period, start_ns in ((60, span.start_ns), (900, span.end_ns - DAY - 7_200 * S)):
                    aligned = Range(*(one // (period * S) * period * S for one in (start_ns, span.end_ns)))
                    request = history_request(self._ticker, aligned, period_seconds=period)
                    request.job_id = f"candles-{period}"
                    await used.runner.run(request, lambda *_: None)
                rows, _ = await fetch_statistics(used.exchange.of(self._ticker), lambda ask: ask(), now_ns=now_ns)
            finally:
                await used.exchange.close()
        return next(row for row in rows if str(row.ticker) == self._ticker)

    def _start_clock(self):
        selector = asyncio.get_running_loop().selector
        self._clock = Clock(
            lambda: self._start_ns + selector.elapsed_ns, lambda: 10**13 + selector.elapsed_ns, elapse_ns
        )
        return self._clock.wall_ns

    def capture(self, raw):
        """Return a file of the same traffic as another program would keep it: without the recorder's notes."""
        save_capture(raw, None, self.folder / "raw.gz")
        lines = []
        is_wanted = True
        for line in map(parse_line, gzip.decompress((self.folder / "raw.gz").read_bytes()).splitlines()):
            source = json.loads(line.text).get("source") if line.arrow == NOTE else None
            if source is not None:
                # Where quotes are read off a book, the book's connection has them already.
                is_wanted = source["kind"] != "quote" or not isinstance(RecordedSide(source).live.ordering, BookSync)
                # Likewise for liquidations that are marked trades.
                is_wanted &= (self._api, source["kind"]) != ("krakenfutures", "liquidation")
            if is_wanted and line.arrow != NOTE:
                lines.append(format_capture_line(*line))
            elif is_wanted and source is not None:
                lines.append(format_capture_line(line.url, CONNECTED, line.time_ns))
                if self._market_list:
                    url = f"https://{MARKET_LISTS[self._api]}"
                    lines.append(format_capture_line(url, ANSWER, line.time_ns, self._market_list))
        path = self.folder / "capture"
        # Only its host tells Binance's contracts from its spot markets.
        host = {"binance-usdm": b"//fstream/", "binance-coinm": b"//dstream/"}.get(self._api, b"//")
        path.write_bytes(b"\n".join([*lines, b""]).replace(b"//127.0.0.1", host + b"127.0.0.1"))
        return path

    async def _record(self, server, log, kinds, end_ns=RECORDED.end_ns, raw_days=1):
        own = {"relay_endpoints": (f"inproc://{id(self)}",), "raw_days": raw_days, "raw_path": self.folder / "raw"}
        settings = IngestorSettings(**self._settings, **own)
        shared = {"clock": self._clock, "counters": Counters()}
        exchange = open_exchange(self._exchange, settings, jitter=no_jitter, **shared)
        for part in (exchange, *exchange.separate_segments.values()):
            lift_budget(part)
        # Loading the markets takes some exchanges seconds.
        await exchange.of(self._ticker).markets.find(self._ticker)
        self._start_ns += RECORDED.start_ns - self._clock.wall_ns()
        raw = RawMessageRecorder(settings, [exchange], **shared) if raw_days else None
        context = new_context()
        parts = {"context": context, "log": log, "source_id": "a", "epoch": 1, "jitter": no_jitter, "raw": raw}
        service = open_live_service(settings, {self._exchange: exchange}, **parts, **shared)
        service.start()
        requests = [DataRequest(job_id=one, ticker=self._ticker, attempt=1, realtime={"kind": one}) for one in kinds]
        jobs = [asyncio.create_task(service.run(request, lambda *_: None)) for request in requests]
        try:
            await elapse_ns(end_ns - self._clock.wall_ns())
        finally:
            for job in jobs:
                job.cancel()
            await asyncio.wait(jobs)
            await service.close()
            if raw is not None:
                await raw.close()
            await exchange.close()
            context.term()
        if self._api in MARKET_LISTS:
            async with httpx.AsyncClient(trust_env=False) as http:
                answer = await http.get(f"{server.url}/{MARKET_LISTS[self._api]}")
            self._market_list = answer.content

    async def _fetch(self, lake, kinds, within, switches):
        used = bench(self._exchange, log=lake.log, public_data=switches, **self._settings)
        try:
            for kind in kinds:
                sources = used.exchange.of(self._ticker).sources.get(kind, [])
                for source in sources:
                    if hasattr(source, "downloads"):
                        source.downloads.get = self._keeping(source.downloads.get)
                if not switches or any(getattr(source, "is_archive", False) for source in sources):
                    await used.runner.run(lake.request(self._ticker, within, of=kind), lambda *_: None)
        finally:
            await used.exchange.close()

    def _keeping(self, get):
        async def kept(url):
            download = await get(url)
            # The folders name the kind of Binance's candles.
            path = self.folder / urlsplit(url).path.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(download.path.read_bytes())
            self.files.append(path)
            return download

        return kept


async def elapse_ns(duration_ns):
    passed = asyncio.Event()
    asyncio.get_running_loop().call_later(max(0, duration_ns) / 1e9, passed.set)
    await passed.wait()
