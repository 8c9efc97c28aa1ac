"""The research calls on real traffic of Binance, against plain loops over the captured frames."""

import gzip
import json
from bisect import bisect_left
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import groupby

import pyarrow.parquet as pq
import pytest

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay_client import Book, Quote, Tick
from spark_jobs.batch.research import JoinJob, TradeBarsJob, bar_shards, plan_join_shards, traded_times
from spark_jobs.batch.shards import OutputFolder
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.client_world import ready_world
from tests.support.feeds.books import levels_of
from tests.support.stored.research import MS, expected_bars, order_price, rounded, run_example

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
SPOT = "BTC/USDT.BINANCE"
PERPETUAL = "BTC/USDT:USDT.BINANCE"
FILES = {SPOT: "binance-spot-btcusdt-2024.gz", PERPETUAL: "binance-usdm-btcusdt-2024.gz"}
ALTS = "binance-usdm-alts-2021.gz"
"""Has trades of perpetuals too. The capture of BTC has theirs in a stream that is not imported."""
START_NS = 1_723_161_260 * 10**9
END_NS = START_NS + 330 * 10**9
SPAN = {"start": START_NS, "end": END_NS, "unit": "ns"}


@dataclass
class Capture:
    """The frames of one market, each with ``received_ns`` and ``time_ns``."""

    snapshot: dict = field(default_factory=dict)
    trades: list[dict] = field(default_factory=list)
    quotes: list[dict] = field(default_factory=list)
    updates: list[dict] = field(default_factory=list)

    @classmethod
    def of(cls, path, symbol="btcusdt"):
        capture = cls()
        streams = {
            "trade": capture.trades,
            "aggTrade": capture.trades,
            "bookTicker": capture.quotes,
            "depth": capture.updates,
        }
        with gzip.open(path, "rt") as lines:
            for line in lines:
                head, _, text = line.partition(": ")
                if "/depth?" in head:
                    capture.snapshot = json.loads(text)
                elif text.startswith(f'{{"stream":"{symbol}@') and "@kline" not in text:
                    frame = json.loads(text)
                    data = frame["data"] | {"received_ns": int(Decimal(head) * 10**9)}
                    data["time_ns"] = data.get("T", data.get("E", 0)) * MS or data["received_ns"]
                    streams[frame["stream"].split("@")[1]].append(data)
        return capture

    def books(self, times):
        """Yield the bids and asks within the snapshot's prices at each ascending time; without any, the quote's bid."""
        bids, asks = ({Decimal(p): Decimal(a) for p, a in self.snapshot[side]} for side in ("bids", "asks"))
        known = min(bids), max(asks)
        updates = [one for one in self.updates if one["u"] > self.snapshot["lastUpdateId"]][::-1]
        for time_ns in times:
            while updates and updates[-1]["time_ns"] <= time_ns:
                update = updates.pop()
                for side, name in ((bids, "b"), (asks, "a")):
                    side.update((Decimal(price), Decimal(amount)) for price, amount in update[name])
            sides = [
                sorted(one for one in bids.items() if one[1] and one[0] >= known[0]),
                sorted(one for one in asks.items() if one[1] and one[0] <= known[1]),
            ]
            if not sides[0]:
                quote = next(one for one in reversed(self.quotes) if one["u"] <= update["u"])
                sides[0] = [(Decimal(quote["b"]), Decimal(quote["B"]))]
            yield sides[0][::-1], sides[1]


def within(frames):
    return [one for one in frames if START_NS <= one["time_ns"] < END_NS]


@pytest.fixture(scope="module")
def captures(recorded_data):
    return {ticker: Capture.of(recorded_data / "books" / name) for ticker, name in FILES.items()}


@pytest.fixture(scope="module")
def world(tmp_path_factory, recorded_data):
    with ready_world(tmp_path_factory.mktemp("recordings")) as running:
        for name in (*FILES.values(), ALTS):
            run_import(ImportRequest([recorded_data / "books" / name], None), running.tables)
        yield running


@pytest.fixture
def client(world):
    with world.client() as opened:
        yield opened


def test_the_basis_and_the_cost_of_an_order_on_one_grid(client, captures):
    samples = client.book_samples(list(FILES), **SPAN, every="2s", depth=1, amounts="base", cost_value=5_000_000)
    for ticker, capture in captures.items():
        rows = samples[ticker].to_arrow().to_pylist()
        valid = [row for row in rows if row["is_valid"]]
        assert len(valid) > 0.98 * len(rows)
        for row, (bids, asks) in zip(valid, capture.books(row["time_ns"] for row in valid), strict=True):
            assert (row["mid"], row["bids[0].amount"]) == ((bids[0][0] + asks[0][0]) / 2, bids[0][1])
            assert row["buy_price"] == rounded(order_price(asks, value=5_000_000))
            assert row["sell_price"] == rounded(order_price(bids, value=5_000_000))


@pytest.mark.parametrize("ticker", FILES)
def test_the_book_before_a_trade_prices_its_amount(client, captures, ticker):
    trades = sorted(within(captures[SPOT].trades)[:3_000:40], key=lambda trade: trade["time_ns"])
    times = [trade["time_ns"] - 1 for trade in trades]
    samples = client.book_samples(ticker, at=times, unit="ns", depth=50)
    for trade, book, (bids, asks) in zip(trades, samples, captures[ticker].books(times), strict=True):
        assert levels_of(book) == (bids[:50], asks[:50])
        assert book.cost("buy", amount=trade["q"]).price == rounded(order_price(asks, amount=trade["q"]))


def mids_after(capture, trades):
    """Return the mid price strictly before one second after each trade; None outside the captured quotes."""
    times = [quote["time_ns"] for quote in capture.quotes]
    mids = [None, *((Decimal(quote["b"]) + Decimal(quote["a"])) / 2 for quote in capture.quotes[:-1]), None]
    return [mids[bisect_left(times, trade["time_ns"] + 1_000 * MS)] for trade in trades]


def test_markouts_of_a_perpetual_are_taken_on_the_time_of_the_exchange(client, recorded_data):
    capture = Capture.of(recorded_data / "books" / ALTS, "sushiusdt")
    rows = client.ticks("SUSHI/USDT:USDT.BINANCE", start="2021-07-22", end="2021-07-24", markouts="1s").to_arrow()
    pairs = zip(rows["mid_1s"].to_pylist(), mids_after(capture, capture.trades), strict=True)
    assert all(found == expected for found, expected in pairs if expected is not None)
    assert rows["mid_1s"].null_count < len(rows) / 2


def test_bars_by_value_are_those_of_the_captured_trades(client, captures):
    trades = [trade | {"trade_number": trade["t"]} for trade in within(captures[SPOT].trades)]
    expected = expected_bars(trades, lambda trade: Decimal(trade["p"]) * Decimal(trade["q"]), 250_000)
    bars = client.trade_bars(SPOT, by="value", size=250_000, **SPAN).to_arrow().to_pylist()
    assert [(bar["last_trade_id"], bar["volume"]) for bar in bars] == [
        (some[-1]["t"], sum(Decimal(trade["q"]) for trade in some)) for some, _ in expected
    ]


def test_a_replay_by_receipt_has_the_order_of_the_captured_lines(client, captures):
    topics = [f"{ticker}|{kind}" for ticker in FILES for kind in ("tick", "quote", "book")]
    items = list(client.replay(topics, **SPAN, clock="receipt", books=True, depth=5))
    received = [one.received_ns for one in items if not (isinstance(one, Book) and one.time_ns == START_NS)]
    assert received == sorted(received)
    trades = [(one.received_ns, int(one.trade_id)) for one in items if isinstance(one, Tick)]
    assert trades == [(one["received_ns"], one["t"]) for one in within(captures[SPOT].trades)]
    for ticker, capture in captures.items():
        own = [one for one in items if one.ticker == ticker]
        quotes = [(one.received_ns, one.sequence) for one in own if isinstance(one, Quote)]
        assert quotes == [(one["received_ns"], one["u"]) for one in within(capture.quotes)]
        by_time = groupby((one for one in own if isinstance(one, Book)), lambda book: book.time_ns)
        books = [list(alike)[-1] for _, alike in by_time][:1_000:20]
        expected = capture.books(book.time_ns for book in books)
        assert list(map(levels_of, books)) == [(bids[:5], asks[:5]) for bids, asks in expected]


def test_the_tasks_of_the_batch_jobs_write_what_the_sdk_returns(world, client, tmp_path):
    span = Range(START_NS, END_NS)
    join = QuoteJoin(with_quote=True, markouts={"mid_1m": 60_000 * MS})
    tables = open_tables(world.tables)
    tickers = traded_times(tables, ["BTC/*"], span)
    trades, quotes, books = (BulkWriter(world.tables).view(kind.storage.table, SPOT) for kind in (TICK, QUOTE, BOOK))
    for shard in plan_join_shards(tables, tickers, join):
        OutputFolder(f"file://{tmp_path}/joined", {}).write_shard(JoinJob(trades, quotes, join, books), shard)
    for shard in bar_shards(tables, tickers, span):
        OutputFolder(f"file://{tmp_path}/bars", {}).write_shard(TradeBarsJob(trades, "count", Decimal(100)), shard)
    joined = client.ticks(SPOT, **SPAN, with_quote=True, markouts="1m").to_arrow()
    assert pq.read_table(tmp_path / "joined").to_pylist() == joined.to_pylist()
    assert pq.read_table(tmp_path / "bars") == client.trade_bars(SPOT, by="count", size=100, **SPAN).to_arrow()


def test_the_example_plots_a_real_recording(world, tmp_path):
    printed = run_example(world, SPOT, "--last", "12m", "--end", "2024-08-09T00:06Z", "--output", tmp_path / "real.png")
    assert "nan" not in printed
    assert (tmp_path / "real.png").stat().st_size
