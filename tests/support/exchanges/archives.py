"""Fetches from the stand-ins of public archives, through the log into the tables."""

import asyncio
import io
import zipfile
from decimal import Decimal

from ingestors.exchanges.registry import segment_of
from ingestors.simulation.server import SimulatedExchange
from relay.model.books.stored import missing_of, read_stretches, sampled
from relay.model.evidence import source_of
from relay.model.kinds.registry import BOOK, KINDS
from relay.model.ranges import Range, subtract
from relay.model.scaled import from_scaled
from relay.model.times import parse_iso_ns
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from tests.integration.spark_jobs.fetch.test_past_trades import ALWAYS, DAY, Lake, S
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.books import step_levels
from tests.support.feeds.ingestors import bench

MIDNIGHT = parse_iso_ns("2026-03-05T00:00:00Z")
NOW = MIDNIGHT + DAY + 7_200 * S
SWITCHES = ("bybit-archive", "okx-archive", "deribit-archive", "binance-archive")


def unzipped(packed):
    with zipfile.ZipFile(io.BytesIO(packed)) as archive:
        return archive.read(archive.namelist()[0]).splitlines()


class ArchiveLake(Lake):
    """`change` is given each file's name and content, and returns what the archive serves instead."""

    def __init__(self, folder):
        folder.mkdir(exist_ok=True)
        super().__init__(folder)
        self.now_ns = NOW
        self.change = None
        self.switches = SWITCHES
        self.faults = ()
        self.recordings = ()

    @property
    def tables(self):
        return open_tables(self.settings.tables())

    def fetch_missing(self, ticker, kind, span, *, stores=True, type=DataRequest.PAST):  # noqa: A002
        """Ask for what the tables do not prove, as the manager does."""
        request = self.request(ticker, span, type, delivered=self.proved_of(ticker, kind, span), of=kind)
        result = asyncio.run(self._run(ticker, request))
        if stores:
            self.past.turn()
        return result

    async def _run(self, ticker, request):
        symbol, _, exchange = ticker.rpartition(".")
        served = {"limits": GENEROUS, "faults": self.faults, "recordings": self.recordings}
        async with SimulatedExchange(clock=lambda: self.now_ns, **served) as server:
            self.market = server.markets("binance-usdm" if exchange == "BINANCE" else exchange.lower()).get(symbol)
            self.requests = server.requests
            settings = {"simulation_url": server.url, "public_data": self.switches, "spill_path": self.folder}
            used = bench(exchange, log=self.log, **settings)
            for source in used.exchange.segments.get(segment_of(ticker), used.exchange).sources.get(
                request.historical.kind, ()
            ):
                if self.change is not None and hasattr(source, "downloads"):
                    source.downloads.get = self._changing(source.downloads.get)
            try:
                return await used.runner.run(request, lambda *_: None)
            finally:
                await used.exchange.close()

    def _changing(self, get):
        async def changed(url):
            download = await get(url)
            download.path.write_bytes(self.change(download.path.name, download.path.read_bytes()))
            return download

        return changed

    def proved_of(self, ticker, kind, span=ALWAYS):
        return list(self.tables.proved_of([FeedRange(ticker, kind, span)])[0])

    def missing(self, ticker, kind, span):
        return subtract(span, self.proved_of(ticker, kind, span))

    def rows(self, ticker, kind):
        return self.tables.read_records(KINDS[kind], [ticker], within=ALWAYS)

    def span_sources(self, ticker, kind):
        return {source_of(row) for row in self.tables.read_spans(KINDS[kind], ticker, within=ALWAYS).to_pylist()}

    def book_reader(self, ticker):
        snapshot = self.tables.snapshot(BOOK)
        return lambda within, columns: snapshot.page(ticker, within, 16_384, columns)

    def unknown_book(self, ticker, span):
        return missing_of(self.book_reader(ticker), span)

    def check_books(self, ticker, times, depth=200):
        """The stored book equals the market's at each of the ascending times."""
        stretches = read_stretches(self.book_reader(ticker), Range(times[0], times[-1] + 1))
        for time_ns, cursor in zip(times, sampled(stretches, times), strict=True):
            levels = cursor.levels
            sides = (levels.side(is_ask, 0, depth) for is_ask in (False, True))
            found = tuple(
                [tuple(map(from_scaled, level, levels.decimals, strict=False)) for level in side] for side in sides
            )
            assert found == step_levels(self.market.book.state(self.market.book.position_at(time_ns)), depth)

    def true_trades(self, span):
        listing = self.market.listing
        return [
            (
                one.time_ns // 10**6 * 10**6,
                Decimal(one.price_units).scaleb(-listing.price_decimals),
                Decimal(one.size_units).scaleb(-listing.size_decimals),
                one.taker_buy,
            )
            for one in self.market.trades(self.market.position_at(span.start_ns), self.market.position_at(span.end_ns))
        ]

    def stored_trades(self, ticker):
        rows = self.rows(ticker, "tick").select(["time_ns", "price", "amount", "taker_buy"])
        return [tuple(row.values()) for row in rows.to_pylist()]
