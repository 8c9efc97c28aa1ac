"""Raw messages: a real feed keeps them, and `relay import --raw` parses them again."""

import asyncio
import gzip
import json
import time
from contextlib import asynccontextmanager, closing
from decimal import Decimal
from itertools import pairwise
from operator import itemgetter
from types import SimpleNamespace

import pytest

from ingestors.captures.keeper import RawMessageRecorder
from ingestors.captures.reader import read_captures
from ingestors.clock import system_clock
from ingestors.exchanges.binance import books as binance_books
from ingestors.exchanges.binance.stand_in import socket as binance_socket
from ingestors.exchanges.binance.stand_in.sbe import SIMULATED_KEY
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.factory import open_live_service
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from relay.errors import SettingsError
from relay.files.captures import CaptureOptions
from relay.files.messages import MessageRows
from relay.model.books.levels import PriceLevels
from relay.model.books.stored import missing_of, read_stretches, sampled
from relay.model.books.updates import update_pages
from relay.model.evidence import SpanSource
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.model.ranges import Range, describe, subtract
from relay.model.scaled import from_scaled
from relay.model.times import format_ns
from relay.observability import Counters
from relay.protocol.v1 import work_pb2
from relay.tables.catalog import open_catalog
from relay.tables.reader import open_tables
from relay.tables.rows.loss_marks import loss_row
from relay.tables.rows.spans import spans_table, unordered_row
from relay.tables.schema import SPANS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay.tables.verify.marks import Finding, store_findings
from relay.transport import new_context
from relay_client.cli.data import command as data
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.imports.cli import command
from spark_jobs.imports.raw import RawRequest, save_capture
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import messages_of
from tests.integration.ingestors.feeds.test_service import new_log
from tests.integration.spark_jobs.imports.test_fill import Installation, table
from tests.integration.spark_jobs.imports.test_import import BTC
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import no_jitter
from tests.support.feeds.live import lift_budget
from tests.support.processes import eventually


@asynccontextmanager
async def ingestor(server, folder, ticker, kinds, *, name="a", **more):
    """Run the feeds of one ticker. Ingestors of one folder share its raw messages."""
    exchange_name = ticker.rpartition(".")[2]
    settings = IngestorSettings(
        simulation_url=server.url, spill_path=folder / name, relay_endpoints=(f"ipc://{folder}/x",), raw_days=1, **more
    )
    shared = {"clock": system_clock(), "counters": Counters()}
    exchange = open_exchange(exchange_name, settings, jitter=no_jitter, **shared)
    for part in (exchange, *exchange.separate_segments.values()):
        lift_budget(part)
    raw = RawMessageRecorder(settings, [exchange], **shared)
    log, context = new_log(), new_context()
    own = {"context": context, "log": log, "source_id": name, "epoch": 1, "jitter": no_jitter, "raw": raw}
    live = open_live_service(settings, {exchange_name: exchange}, **own, **shared)
    live.start()
    requests = [work_pb2.DataRequest(job_id=kind, ticker=ticker, attempt=1, realtime={"kind": kind}) for kind in kinds]
    jobs = [asyncio.create_task(live.run(request, lambda *_: None)) for request in requests]

    def rows(kind):
        records = log.read(kind.log_topic, key=ticker.encode(), limit=1_000_000)
        found = (one for record in records for one in messages_of(RawRecord("", 0, 0, record.key, record.value)))
        return [one for one in found if isinstance(one, kind.message)]

    async def flow(count=3):
        since_ns = time.time_ns()
        for kind in map(KINDS.get, kinds):
            await eventually(lambda k=kind: sum(one.timestamp > since_ns for one in rows(k)) >= count, what=kind.name)

    try:
        yield SimpleNamespace(raw=raw, live=live, log=log, rows=rows, flow=flow, counters=shared["counters"])
    finally:
        for job in jobs:
            job.cancel()
        await asyncio.wait(jobs)
        await live.close()
        await raw.close()
        await exchange.close()
        context.term()


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


class Parsed:
    """What a capture holds, by kind."""

    def __init__(self, path):
        self.rows = {kind: [] for kind in KINDS}
        self.counts = []
        self.proved = {kind: [] for kind in KINDS}
        read_captures([path], CaptureOptions(), self)

    def on_tick(self, _ticker, tick):
        self.rows[TICK.name].append(tick)

    def on_row(self, _ticker, kind, body):
        self.rows[kind].append(KINDS[kind].message.FromString(body))

    def on_count(self, _ticker, name):
        self.counts.append(name)

    def on_proved(self, _ticker, kind, within):
        self.proved[kind].append(within)


def store(lake, kind, messages):
    rows = MessageRows(kind)
    for message in messages:
        rows.add(message.SerializeToString())
    lake.store(kind, rows.take())


def again(lake, folder, within, *arguments, ticker=BTC):
    times = "--start", format_ns(within.start_ns), "--end", format_ns(within.end_ns)
    return json.loads(lake.run(command, "--raw", ticker, *times, "--raw-folder", folder / "raw", "--json", *arguments))


def stored_book(lake, within):
    """Return the missing time, and the best levels every 100 ms."""
    with closing(open_tables(lake.settings)) as tables:
        snapshot = tables.snapshot(BOOK)

        def read(span, columns):
            return snapshot.page(BTC, span, 10_000, columns)

        books = sampled(read_stretches(read, within), range(within.start_ns, within.end_ns, 10**8))
        return missing_of(read, within), [one and one.levels.encode(100) for one in books]


@in_loop
async def test_books_that_a_new_format_made_unreadable_are_recovered_with_the_mended_adapter(
    tmp_path,
    ours,
    monkeypatch,
):
    monkeypatch.setattr("ingestors.captures.folder._FILES_MIN", 10**15)
    written, decoder = binance_socket.book_event, binance_books._DEPTHS
    changed = []
    mended = SimpleNamespace(decode=lambda data: decoder.decode(data.replace(b'"bids":[', b'"b":[')))

    def changing(*arguments, **options):
        text = written(*arguments, **options)
        return text.replace('"b":[', '"bids":[') if changed else text

    monkeypatch.setattr(binance_socket, "book_event", changing)
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["book"]) as feed:
        await feed.flow()
        # The connection's start and its snapshot expire.
        feed.raw.flush()
        await eventually(lambda: feed.counters.get("raw.written.bytes"), what="a file")
        for path in (tmp_path / "raw").iterdir():
            path.unlink()
        await feed.flow()
        changed.append(time.time_ns())
        await eventually(lambda: feed.counters.get("live.binance.trades.bad") >= 12, what="unreadable updates")
        monkeypatch.setattr(binance_books, "_DEPTHS", mended)
        await feed.flow(5)
    end_ns = feed.rows(BOOK)[-3].timestamp
    store(ours, BOOK, feed.rows(BOOK))
    within = Range(changed[0] - 2 * 10**8, end_ns)
    [hole], _ = stored_book(ours, within)
    assert hole.end_ns - hole.start_ns > 10**9

    monkeypatch.setattr(binance_books, "_DEPTHS", decoder)
    [unmended] = again(ours, tmp_path, within, "--fill", "--dry-run")["series"]
    assert unmended["missing"]

    monkeypatch.setattr(binance_books, "_DEPTHS", mended)
    [planned] = again(ours, tmp_path, within, "--fill", "--dry-run")["series"]
    assert planned["added"] > 0
    assert stored_book(ours, within)[0]
    [report] = again(ours, tmp_path, within, "--fill")["series"]
    assert (report["added"], report["disagreements"]) == (planned["added"], 0)
    assert stored_book(ours, within)[0] == []
    rows = sorted(ours.rows(BOOK, BTC), key=lambda row: row["time_ns"])
    sequences = [row["sequence"] for row in rows if row["kind"] != "INVALID"]
    assert sequences == sorted(sequences)

    # The exchange's later snapshots are a second witness: without the stored book, they give the same levels.
    save_capture(RawRequest(tmp_path / "raw", BTC, within), None, tmp_path / "alone.gz")
    other = Installation(tmp_path / "other")
    other.run(command, tmp_path / "alone.gz")
    pairs = [pair for pair in zip(stored_book(ours, within)[1], stored_book(other, within)[1], strict=True) if pair[1]]
    assert pairs
    assert all(one == two for one, two in pairs)


def missing(lake, within, kind):
    """Return the missing time according to the inventory, which a read must confirm."""
    [series] = lake.reader.inventory("*", kind=kind.name)
    holes = subtract(within, series.covered)
    if kind is BOOK:
        assert stored_book(lake, within)[0] == holes
    else:
        report, _ = read_completeness_and_rows(lake.reader, kind, series.ticker, within, now_ns=time.time_ns() + 10**12)
        assert bool(report.missing_ranges) == bool(holes)
    return holes


def delta_sequences(lake, within):
    """Return the sequence numbers of the deltas that a reader gets."""
    snapshot = lake.reader.snapshot(BOOK)
    pages = update_pages(lambda span, columns: snapshot.page(BTC, span, 10_000, columns), within)
    return [row["sequence"] for rows, _, _ in pages for row in rows.to_pylist() if row["kind"] == "DELTA"]


@in_loop
async def test_wrong_rows_are_replaced_without_holes_and_errors_say_what_is_there(tmp_path, ours, monkeypatch):
    async with SimulatedExchange() as server:
        server.drive("binance", "BTC/USDT", 50)
        async with ingestor(server, tmp_path, BTC, ["book", "quote"]) as feed:
            await feed.flow(15)
    books, quotes = feed.rows(BOOK), feed.rows(QUOTE)
    within = Range(books[4].timestamp - 1_000, books[7].timestamp)
    whole = Range(books[0].timestamp + 1, books[-2].timestamp)
    quoted = Range(quotes[0].timestamp + 1, quotes[-1].timestamp)
    # A checkpoint after the range, so that stored rows are kept on both sides.
    levels = PriceLevels(books[0].price_decimals, books[0].amount_decimals)
    for book in books[:11]:
        levels.apply_message(book.SerializeToString())
    [body] = levels.encode(0)
    checkpoint = BOOK.message.FromString(body)
    for name in ("ticker", "timestamp", "received_at", "sequence"):
        setattr(checkpoint, name, getattr(books[10], name))
    checkpoint.kind = checkpoint.CHECKPOINT
    books.insert(11, checkpoint)
    for number, book in enumerate(books, books[0].number):
        book.number = number
    right = Installation(tmp_path / "right")
    store(right, BOOK, books)
    for book in books[4:7]:
        book.bid_amounts[:] = [amount * 2 + 1 for amount in book.bid_amounts]
    wrong = sum(bool(book.bid_amounts) for book in books[4:7])
    store(ours, BOOK, books)
    store(ours, QUOTE, quotes)
    before = stored_book(ours, whole)
    assert before != stored_book(right, whole)

    planned = again(ours, tmp_path, within, "--replace", "--dry-run")
    assert planned["dry_run"]
    assert [one["differences"] for one in planned["reports"]] == [
        {"new": wrong, "stored": wrong},
        {"new": 0, "stored": 0},
    ]
    assert planned["series"][0]["outcome"].endswith(f"replaced; {wrong} new and {wrong} stored deltas differ")
    assert planned["series"][1]["outcome"].endswith("replaced; no rows differ")
    assert stored_book(ours, whole) == before

    assert again(ours, tmp_path, within, "--replace")["warnings"] == []
    assert stored_book(ours, whole) == stored_book(right, whole)
    assert missing(ours, whole, BOOK) == missing(ours, quoted, QUOTE) == []
    # The empty delta that ends the new rows repeats a sequence number, but only in the table.
    sequences = delta_sequences(ours, whole)
    assert sequences == sorted(set(sequences))
    assert [row["sequence"] for row in ours.rows(QUOTE, BTC)] == [one.sequence for one in quotes]
    replaced = [row["time_ns"] for row in ours.rows(QUOTE, BTC) if row["imported_from"]]
    assert replaced == [one.timestamp for one in quotes if within.start_ns <= one.timestamp < within.end_ns]

    # An edge inside the rows of an earlier import, whose span says nothing of what can be read.
    inner = Range(books[6].timestamp - 1_000, within.end_ns)
    assert again(ours, tmp_path, inner, "--replace", "--kind", "book")["warnings"] == []
    assert stored_book(ours, whole) == stored_book(right, whole)
    assert missing(ours, whole, BOOK) == []

    with pytest.raises(SettingsError, match=r"found none; .* has them for 20"):
        again(ours, tmp_path, Range(within.start_ns - 10**12, within.start_ns - 10**11), "--fill")
    with pytest.raises(SettingsError, match=f"only other markets, such as {BTC};"):
        again(ours, tmp_path, within, "--fill", ticker="BTC/USD.BINANCE")
    with pytest.raises(SettingsError, match="only other kinds"):
        again(ours, tmp_path, within, "--fill", "--kind", "tick")
    with pytest.raises(SettingsError, match="none at all"):
        again(ours, tmp_path / "elsewhere", within, "--fill")

    # An adapter that cannot read an update loses the book from there on.
    def failing(data):
        return decoder.decode(data.replace(b'"b":[', b'"bids":[') if unreadable in data else data)

    decoder = binance_books._DEPTHS
    unreadable = b'"u":%d,' % books[5].sequence
    monkeypatch.setattr(binance_books, "_DEPTHS", SimpleNamespace(decode=failing))
    wider = Range(books[3].timestamp - 1_000, within.end_ns)
    [warning] = again(ours, tmp_path, wider, "--replace", "--kind", "book")["warnings"]
    assert f"book is now missing in {describe(stored_book(ours, whole)[0])}," in warning


@in_loop
async def test_a_replacement_is_refused_where_raw_messages_lack_stored_rows(tmp_path, ours):
    async with SimulatedExchange() as server:
        server.drive("binance", "BTC/USDT", 50)
        quotes = []
        for name, folder in ("a", tmp_path), ("b", tmp_path / "elsewhere"), ("c", tmp_path):
            async with ingestor(server, folder, BTC, ["quote"], name=name) as feed:
                await feed.flow()
            quotes += feed.rows(QUOTE)
    store(ours, QUOTE, quotes)
    before = ours.rows(QUOTE, BTC)
    with pytest.raises(SettingsError, match=r"give no quote rows .* where rows are stored; .* Nothing was stored"):
        again(ours, tmp_path, Range(quotes[0].timestamp, quotes[-1].timestamp + 1), "--replace")
    assert ours.rows(QUOTE, BTC) == before


def trade_row(tick, number):
    return {
        "time_ns": tick.timestamp,
        "trade_number": number,
        "exchange_trade_id": tick.exchange_trade_id or None,
        "price": from_scaled(tick.price, tick.price_decimals),
        "amount": from_scaled(tick.amount, tick.amount_decimals),
        "taker_buy": tick.taker_buy,
        "backfill": False,
    }


@pytest.mark.parametrize("ticker", [BTC, "BTC/USDT:USDT.BYBIT"], ids=["consecutive ids", "local numbers"])
@in_loop
async def test_trades_of_two_ingestors_are_filled_and_replaced_once(tmp_path, ours, ticker):
    symbol, _, exchange = ticker.rpartition(".")
    async with SimulatedExchange() as server:
        server.drive(exchange.lower(), symbol, 50)
        async with ingestor(server, tmp_path, ticker, ["tick"]) as feed:
            await feed.flow(1)
            async with ingestor(server, tmp_path, ticker, ["tick"], name="b") as second:
                await second.flow(1)
                await feed.flow(60)
    right = [trade_row(one, int(one.trade_id)) for one in feed.rows(TICK)[-60:]]
    times = [row["time_ns"] for row in right]
    whole = Range(times[0] + 1, times[-1])
    wrong = [row | {"price": row["price"] * 2} for row in right[35:40]]
    ours.store(TICK, table(TICK, ticker, [*right[:10], *right[20:35], *wrong, *right[40:]]))
    assert missing(ours, whole, TICK)

    filled = again(ours, tmp_path, Range(times[2], times[28]), "--fill", ticker=ticker)
    assert (filled["series"][0]["added"], filled["warnings"]) == (10, [])
    assert missing(ours, whole, TICK) == []

    within = Range(times[32], times[50])
    planned = again(ours, tmp_path, within, "--replace", "--dry-run", ticker=ticker)
    assert planned["series"][0]["outcome"].endswith("5 new and 5 stored rows differ")
    replaced = again(ours, tmp_path, within, "--replace", ticker=ticker)
    assert replaced["warnings"] == []
    assert replaced["series"][0]["rows"] == sum(within.start_ns <= one < within.end_ns for one in times)
    assert missing(ours, whole, TICK) == []
    values = itemgetter("time_ns", "price", "amount", "taker_buy")
    assert sorted(map(values, ours.rows(TICK, ticker))) == sorted(map(values, right))
    live = feed.rows(TICK)[-25:-20]
    parsed = {(row["time_ns"], row["quote_amount"], row["sequence"] or 0) for row in ours.rows(TICK, ticker)}
    assert {
        (one.timestamp, Decimal(one.quote_amount).scaleb(-one.quote_decimals), one.sequence) for one in live
    } <= parsed


async def sixty_trades_without_ids(tmp_path):
    ticker = "BTC/USDT:USDT.BYBIT"
    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 50)
        async with ingestor(server, tmp_path, ticker, ["tick"]) as feed:
            await feed.flow(60)
    return ticker, [trade_row(one, int(one.trade_id)) for one in feed.rows(TICK)[-60:]]


@in_loop
async def test_raw_messages_do_not_mend_an_order_that_another_source_has_refuted(tmp_path, ours):
    ticker, rows = await sixty_trades_without_ids(tmp_path)
    wrong = rows[30] | {"price": rows[30]["price"] * 2}
    ours.store(TICK, table(TICK, ticker, [*rows[:30], wrong, *rows[31:]]))
    marked = Range(wrong["time_ns"], wrong["time_ns"] + 1)
    ours.writer.merge_spans(spans_table([unordered_row(ticker, marked.start_ns, source=SpanSource.FEED)]))

    again(ours, tmp_path, Range(rows[2]["time_ns"], rows[-3]["time_ns"]), "--replace", ticker=ticker)

    assert wrong["price"] not in [row["price"] for row in ours.rows(TICK, ticker)]
    assert ours.reader.missing(TICK, ticker, within=marked) == [marked]


@in_loop
async def test_raw_messages_do_not_fill_trades_that_their_candle_has_refuted(tmp_path, ours):
    ticker, rows = await sixty_trades_without_ids(tmp_path)
    ours.store(TICK, table(TICK, ticker, rows))
    whole = Range(rows[0]["time_ns"] + 1, rows[-1]["time_ns"])
    lost = Range(rows[20]["time_ns"], rows[40]["time_ns"])
    store_findings(open_catalog(ours.settings), [Finding(ticker, TICK.name, lost=[lost])])

    again(ours, tmp_path, whole, "--fill", ticker=ticker)

    assert missing(ours, whole, TICK) == [lost]


@pytest.mark.parametrize("witness", ["check", "feed"])
@pytest.mark.parametrize(("kind", "ticker"), [(TICK, "BTC/USDT:USDT.BYBIT"), (QUOTE, BTC)], ids=["trades", "quotes"])
@in_loop
async def test_a_replacement_from_raw_messages_keeps_the_losses_that_were_found(tmp_path, ours, kind, ticker, witness):
    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 50)
        async with ingestor(server, tmp_path, ticker, [kind.name]) as feed:
            await eventually(lambda: len({one.timestamp for one in feed.rows(kind)}) >= 40, what="rows")
    messages = feed.rows(kind)
    times = sorted({one.timestamp for one in messages})[-36:]
    wrong = next(one for one in messages if one.timestamp == times[5])
    if kind is TICK:
        wrong.amount += 1
        ours.store(TICK, table(TICK, ticker, [trade_row(one, int(one.trade_id)) for one in messages]))
    else:
        wrong.bid_amount += 1
        store(ours, QUOTE, messages)
    lost = Range(times[12], times[24])
    if witness == "check":
        store_findings(open_catalog(ours.settings), [Finding(ticker, kind.name, lost=[lost])])
    else:
        writer = BulkWriter(ours.settings)
        view = writer.view(SPANS_TABLE, ticker)
        writer.commit(view, view.write(spans_table([loss_row(ticker, kind.name, lost, "pong")])))
    before = ours.rows(kind, ticker)

    again(ours, tmp_path, Range(times[1], times[-2]), "--replace", ticker=ticker)

    amount = itemgetter("amount" if kind is TICK else "bid_amount")
    assert sum(map(amount, ours.rows(kind, ticker))) < sum(map(amount, before))
    assert missing(ours, Range(times[3], times[-4]), kind) == [lost]


@pytest.mark.parametrize("option", ["--fill", "--replace"])
@in_loop
async def test_a_later_check_makes_trades_from_raw_messages_missing(tmp_path, ours, option):
    ticker, rows = await sixty_trades_without_ids(tmp_path)
    ours.store(TICK, table(TICK, ticker, rows if option == "--replace" else [*rows[:5], *rows[-5:]]))
    whole = Range(rows[2]["time_ns"], rows[-3]["time_ns"])
    again(ours, tmp_path, whole, option, ticker=ticker)
    inner = Range(rows[10]["time_ns"], rows[50]["time_ns"])
    assert missing(ours, inner, TICK) == []
    lost = Range(rows[20]["time_ns"], rows[40]["time_ns"])

    store_findings(open_catalog(ours.settings), [Finding(ticker, TICK.name, lost=[lost])])

    assert missing(ours, inner, TICK) == [lost]


@pytest.mark.parametrize("options", [(), ("--fill",), ("--replace",)], ids=["plain", "fill", "replace"])
@in_loop
async def test_a_capture_of_the_same_recording_does_not_make_lost_trades_complete(tmp_path, ours, options):
    ticker, rows = await sixty_trades_without_ids(tmp_path)
    ours.store(TICK, table(TICK, ticker, rows))
    lost = Range(rows[20]["time_ns"], rows[40]["time_ns"])
    store_findings(open_catalog(ours.settings), [Finding(ticker, TICK.name, lost=[lost])])
    times = "--start", format_ns(rows[2]["time_ns"]), "--end", format_ns(rows[-3]["time_ns"])
    ours.run(command, "--raw", ticker, *times, "--raw-folder", tmp_path / "raw", "--output", tmp_path / "report.gz")

    ours.run(command, tmp_path / "report.gz", *options)

    assert missing(ours, Range(rows[10]["time_ns"], rows[50]["time_ns"]), TICK) == [lost]


@in_loop
async def test_deleted_trades_come_back_from_raw_messages_with_their_losses(tmp_path, ours):
    ticker, rows = await sixty_trades_without_ids(tmp_path)
    ours.store(TICK, table(TICK, ticker, rows))
    lost = Range(rows[20]["time_ns"], rows[40]["time_ns"])
    store_findings(open_catalog(ours.settings), [Finding(ticker, TICK.name, lost=[lost])])
    ours.run(data, "delete", ticker, "--kind", "tick", "--yes")
    assert ours.reader.inventory(ticker) == []

    again(ours, tmp_path, Range(rows[2]["time_ns"], rows[-3]["time_ns"]), "--replace", ticker=ticker)

    assert missing(ours, Range(rows[10]["time_ns"], rows[50]["time_ns"]), TICK) == [lost]


@pytest.mark.parametrize("case", ["fill", "fill that ends after its commit", "replace"])
@in_loop
async def test_quotes_from_raw_messages_are_checked_against_the_stored_book(tmp_path, ours, monkeypatch, case):
    if "ends" in case:
        monkeypatch.setattr("spark_jobs.imports.raw._check_quotes", lambda *_: [])
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["quote", "book"]) as feed:
        await feed.flow(1)
        await feed.flow(40)
    updates = feed.rows(BOOK)
    quotes = feed.rows(QUOTE)
    deltas = {one.sequence: one for one in updates if one.kind == one.DELTA}
    before, after = [
        (one, other)
        for one, other in pairwise(quotes[:-10])
        if one.sequence in deltas and one.number + 1 == other.number and one.timestamp < other.timestamp
    ][-1]
    # With a better bid than any quote has, this update shows that a quote was lost.
    deltas[before.sequence].bid_prices.insert(0, 2 * max(price for one in updates for price in one.bid_prices))
    deltas[before.sequence].bid_amounts.insert(0, 1)
    store(ours, BOOK, updates)
    quotes[-2].bid_amount += case == "replace"
    store(ours, QUOTE, quotes if case == "replace" else quotes[-3:])
    within = Range(quotes[0].timestamp, quotes[-1].timestamp)

    report = again(ours, tmp_path, within, f"--{case.split()[0]}", "--kind", "quotes")

    assert len(ours.rows(QUOTE, BTC)) >= len(quotes) - 1
    assert "where its book shows lost or late quotes" in json.dumps(report)
    assert not subtract(Range(before.timestamp + 1, after.timestamp), ours.reader.missing(QUOTE, BTC, within=within))


def content(row, without=()):
    own = ("number", "stamp", "amount_unit", "received_at", "timestamp" if row.timestamp == row.received_at else "")
    return [(field.name, value) for field, value in row.ListFields() if field.name not in (*own, *without)]


# A feed has these once its whole poll has returned. The raw messages have each answer from the moment it came.
POLLED = {("binance-usdm", "derivative"): ("open_interest", "funding_interval_seconds")}


FEEDS = {
    "binance": (BTC, ["tick", "book", "quote"], {}),
    "binance-sbe": (BTC, ["tick"], {"binance_transport": "sbe", "binance_api_key": SIMULATED_KEY}),
    "binance-usdm": ("BTC/USDT:USDT.BINANCE", ["tick", "book", "derivative"], {}),
    "bybit": ("BTC/USDT:USDT.BYBIT", ["tick", "book", "quote", "derivative"], {}),
    "okx": ("BTC/USDT:USDT.OKX", ["tick", "book", "quote", "derivative"], {}),
    "kraken": ("BTC/USD.KRAKEN", ["tick", "book", "quote"], {}),
    "coinbase-advanced": ("BTC/USD.COINBASE", ["tick", "book", "quote"], {"coinbase_api": "advanced"}),
    "bybit-liquidations": ("BTC/USDT:USDT.BYBIT", ["liquidation"], {}),
    "coinbase": ("BTC/USD.COINBASE", ["tick", "book", "quote"], {}),
    "deribit": ("BTC/USDT.DERIBIT", ["tick", "book", "quote"], {}),
    "hyperliquid": ("BTC/USDC:USDC.HYPERLIQUID", ["tick", "book", "quote", "derivative"], {}),
}


@pytest.mark.parametrize("api", FEEDS)
@in_loop
async def test_two_ingestors_that_overlap_give_each_row_of_the_feeds_once(tmp_path, api):
    ticker, kinds, more = FEEDS[api]
    if "sbe" in api:
        pytest.importorskip("relay_accel")
    symbol, _, exchange = ticker.rpartition(".")
    start_ns = time.time_ns()
    async with SimulatedExchange() as server:
        server.drive(api if api == "binance-usdm" else exchange.lower(), symbol, 100)
        leaving = ingestor(server, tmp_path, ticker, kinds, **more)
        first = await leaving.__aenter__()
        await first.flow(1)
        async with ingestor(server, tmp_path, ticker, kinds, name="b", **more) as second:
            await second.flow(1)
            await leaving.__aexit__(None, None, None)
            await second.flow(1)
    path = tmp_path / "report.gz"
    save_capture(RawRequest(tmp_path / "raw", ticker, Range(start_ns, time.time_ns() + 10**9)), None, path)
    assert SIMULATED_KEY.encode() not in gzip.decompress(path.read_bytes())
    parsed = Parsed(path)
    assert parsed.counts == []
    for kind in map(KINDS.get, kinds):
        rows = parsed.rows[kind.name]
        live = [one for one in (*first.rows(kind), *second.rows(kind)) if one.timestamp >= start_ns]
        if kind is TICK:
            assert {one.timestamp for one in live} <= {one.time_ns for one in rows}
            local = [one.exchange_trade_id for one in rows if one.number is None]
            assert len(local) == len(set(local))
            assert bool(local) == bool(parsed.proved[kind.name])
            continue
        assert all(late.number == early.number + 1 for early, late in pairwise(rows)) or kind is not BOOK
        if kind is BOOK:
            updates = [one for one in live if one.kind == one.DELTA and (one.bid_prices or one.ask_prices)]
            assert {one.timestamp for one in updates} <= {one.timestamp for one in rows}
            deltas = [str(content(one)) for one in rows if one.kind == one.DELTA]
            assert len(deltas) == len(set(deltas))
        else:
            polled = POLLED.get((api, kind.name), ())
            found = [content(one, polled) for one in rows]
            received = [one for one in first.rows(kind) if one.timestamp >= start_ns]
            assert [one for one in received if content(one, polled) not in found] == []
            for name in polled:
                values = {getattr(one, name) for one in received if one.HasField(name)}
                assert values <= {getattr(one, name) for one in rows}
            assert rows[-1].timestamp > first.rows(kind)[-1].timestamp
            assert len(found) == len(set(map(str, found)))


@pytest.mark.parametrize("option", ["--fill", "--replace"])
@in_loop
async def test_quotes_that_the_feed_has_found_late_stay_late_and_their_time_missing(tmp_path, ours, option):
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["quote"]) as feed:
        await eventually(lambda: len({one.timestamp for one in feed.rows(QUOTE)}) >= 20, what="quotes")
    times = sorted({one.timestamp for one in feed.rows(QUOTE)})[-18:]
    quotes = [one for one in feed.rows(QUOTE) if one.timestamp in times]
    late = [one for one in quotes if one.timestamp in times[6:10]]
    timely = [one for one in quotes if one not in late]
    store(ours, QUOTE, timely)
    store(ours, QUOTE.late, late)
    within = Range(times[1], times[-2])

    report = again(ours, tmp_path, within, option)

    assert [row["sequence"] for row in ours.rows(QUOTE, BTC)] == [one.sequence for one in timely]
    assert len(ours.rows(QUOTE.late, BTC)) == len(late)
    unknown = Range(times[5] + 1, times[10])
    assert not subtract(unknown, ours.reader.missing(QUOTE, BTC, within=within))
    assert "already stored in late_quotes" in json.dumps(report)
