"""Ranges of many files and row groups, as batches and replays, directly and through the reader."""

import asyncio
import pickle
import random
import threading
from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.model.evidence import find_consecutive_runs
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.catalog import open_catalog, open_table
from relay.tables.iceberg import data_files
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.row_groups import RowGroup
from relay.tables.offsets import SourceOffsets
from relay.tables.reader import open_tables
from relay.tables.schema import TICKS_COLUMNS
from relay.tables.upkeep.compaction import CompactionRules, compact
from relay.tables.writer import open_writable_tables
from relay_client import AsyncClient, AsyncSubscription, AsyncTickPlayer, Gap, Subscription, Tick, TickPlayer
from relay_client.live import stored_pages, tracks
from relay_client.live.batches import ticks_to_record_batch
from relay_client.stored import stored_batches
from tests.integration.relay_client.stored.test_stored_ticks import END, SECOND, START, T0, every_ticker
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import BTC

TICKERS = [BTC, "ETH/USDT.BINANCE", "A1000000LONGNAME/USDT.BINANCE"]
RANGE = {"start": START, "end": END}


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(data_files, "_GROUP_ROWS", 40)
    monkeypatch.setattr(data_files, "_OWN_GROUP_ROWS", 30)
    monkeypatch.setattr("relay.tables.iceberg.row_groups._LARGE_ROWS_MIN", 30)
    monkeypatch.setattr(stored_batches, "PAGE_ROWS", 90)
    monkeypatch.setattr(stored_pages, "_PAGE_ROWS", 40)
    monkeypatch.setattr(tracks, "_WINDOW_ROWS", 100)


def trades(ticker, count, draw, *, disorder_ns=0):
    time_ns = T0
    for number in range(1, count + 1):
        time_ns += draw.choice([0, 0, SECOND, 2 * SECOND])
        at_ns = time_ns + draw.randint(0, disorder_ns)
        yield {
            "ticker": ticker,
            "trade_number": number,
            "time": at_ns // 1000,
            "time_ns": at_ns,
            "received_ns": 5,
            "price": Decimal(draw.randint(1, 900)) / 100,
            "amount": Decimal(number) / 8,
            "backfill": False,
            "taker_buy": draw.choice([True, False, None]),
            "log_partition": 0,
            "log_offset": number,
        }


def store(world, *commits):
    tables = open_writable_tables(world.tables)
    for rows in commits:
        reached = SourceOffsets("ticks", "c", "t")
        tables.append_ticks(pa.Table.from_pylist(rows, TICKS_COLUMNS), reached=reached, batch_id=1)
    world.manager.symbols = every_ticker


def store_mixed(world):
    """Holes, a late backfill that overlaps every file, equal times, and times out of the order of ids."""
    draw = random.Random(1)
    made = [*trades(BTC, 500, draw), *trades(TICKERS[1], 300, draw, disorder_ns=SECOND), *trades(TICKERS[2], 20, draw)]
    rows = [row for row in made if row["trade_number"] not in (200, 201, 350)]
    late = [row for row in rows if row["trade_number"] in (7, 480)]
    live = sorted((row for row in rows if row not in late), key=lambda row: row["time_ns"])
    store(world, live[:100], live[100:600], live[600:], late)
    return sorted(rows, key=lambda row: (row["time_ns"], TICKERS.index(row["ticker"]), row["trade_number"]))


def test_every_way_of_reading_gives_the_same_rows_and_holes(world):
    rows = store_mixed(world)
    with world.client() as client:
        for ticker in TICKERS:
            for start_ns, end_ns in ((T0, T0 + 600 * SECOND), (T0 + 9 * SECOND, T0 + 201 * SECOND + 5)):
                span = {"start": start_ns, "end": end_ns, "unit": "ns"}
                whole, streamed = client.ticks(ticker, **span), client.batches(ticker, **span)
                wanted = [
                    r["trade_number"] for r in rows if r["ticker"] == ticker and start_ns <= r["time_ns"] < end_ns
                ]
                assert whole.to_arrow()["trade_number"].to_pylist() == wanted
                assert streamed.to_reader().read_all() == whole.to_arrow()
                assert all(0 < len(batch) < 200 for batch in streamed)
                assert streamed.completeness == whole.completeness == client.completeness(ticker, **span)
                assert client.ticks(ticker, limit=111, **span).to_arrow() == whole.to_arrow()[:111]

        played = list(client.replay(TICKERS, **RANGE).items())
        ticks = [item for item in played if isinstance(item, Tick)]
        names = ("ticker", "time_ns", "price", "amount", "taker_buy")
        assert [[getattr(t, n) for n in names] for t in ticks] == [[row[n] for n in names] for row in rows]
        times = [item.from_ns if isinstance(item, Gap) else item.time_ns for item in played]
        assert times == sorted(times)
        holes = [Range(one.from_ns, one.to_ns) for one in played if isinstance(one, Gap) and one.ticker == BTC]
        assert holes == list(client.ticks(BTC, **RANGE).missing)
        assert list(client.replay(TICKERS, **RANGE)) == ticks == pickle.loads(pickle.dumps(ticks))
        assert {str(t.amount) for t in ticks} >= {"0.125", "0.5", "10"}

        for numbers in ("decimal", "scaled"):
            objects = list(client.replay(TICKERS, numbers=numbers, **RANGE))
            assert [(t.price_text, t.amount_text) for t in objects] == [(t.price_text, t.amount_text) for t in ticks]
            player = client.replay(TICKERS, numbers=numbers, **RANGE)
            assert [next(player), next(iter(player))] == objects[:2]
            batches = list(player.batches(max_rows=64))
            assert pa.concat_batches(batches) == ticks_to_record_batch(objects[2:], is_scaled=numbers == "scaled")
            assert max(map(len, batches)) == 64
            assert player.counters()["received"] == len(rows)
            assert player.events() == [item for item in played if isinstance(item, Gap)]
        assert {(type(t.price), t.price_decimals, t.amount_decimals) for t in objects} == {(int, 2, 3)}
        with pytest.raises(PeerError, match="NOPE"):
            client.batches("NOPE/USDT.BINANCE", **RANGE)
        with pytest.raises(SettingsError, match="one topic"):
            client.batches(TICKERS, **RANGE)


def test_statistics_prove_whole_row_groups_without_reading_them(world, monkeypatch):
    store(world, list(trades(BTC, 500, random.Random(2))))
    with closing(open_tables(world.tables)) as tables:
        span = Range(T0, T0 + 600 * SECOND)
        runs = find_consecutive_runs(tables.read_numbers(TICK, BTC, within=span))
        monkeypatch.setattr(RowGroup, "read", None)
        assert tables.read_runs(TICK, BTC, within=span) == (runs, 0)
        [series] = tables.inventory("*", kind="tick")
        assert (series.rows, series.completeness) == (500, 1)


def test_a_reader_continues_after_compaction_has_removed_its_files(world, tmp_path):
    rows = [row["trade_number"] for row in store_mixed(world) if row["ticker"] == BTC]
    with world.client() as client, closing(open_catalog(world.tables)) as catalog:
        batches = iter(client.batches(BTC, **RANGE))
        first = next(batches)
        before = {task.file.file_path for task in open_table(catalog, "ticks").scan().plan_files()}
        rules = CompactionRules(small_files_min=2)
        assert compact(catalog, "ticks", rules, closed_before_ns=2**62, stopping=threading.Event()).commits
        for path in before - {task.file.file_path for task in open_table(catalog, "ticks").scan().plan_files()}:
            (tmp_path / plain_path(path)).unlink()
        assert pa.concat_batches([first, *batches])["trade_number"].to_pylist() == rows


def test_bars_come_as_batches_across_a_long_empty_range(world):
    for day in (0, 300):
        world.manager.store(Range(T0 + day * 86_400 * SECOND, T0 + (day * 86_400 + 6_000) * SECOND))
    with world.client() as client:
        found = client.batches(f"{BTC}|ohlc:60", start="2001-01-01", end="2025-01-01")
        whole = client.history(BTC, period=60, start="2023-11-01", end="2025-01-01", fetch=False)
        assert len(whole) == 200
        assert found.to_reader().read_all().to_pylist() == whole.to_arrow().to_pylist()
        assert len(found.missing) == 3


@pytest.mark.parametrize("period", [7, 60, 120, 600])
def test_batches_hold_the_whole_bars_that_shorter_bars_and_trades_give(world, period):
    store_mixed(world)
    for day in (100, 300):
        world.manager.store(Range(T0 + day * 86_400 * SECOND, T0 + (day * 86_400 + 6_000) * SECOND))
    span = {"start": "2023-01-01", "end": "2025-01-01"}
    with world.client() as client:
        found = client.batches(f"{BTC}|ohlc:{period}", **span)
        whole = client.history(BTC, period=period, fetch=False, **span)
        bars = [bar for bar in whole.to_arrow().to_pylist() if not bar["incomplete"]]
        assert found.to_reader().read_all().to_pylist() == bars != []
        assert found.missing[1:-1] == whole.missing[1:-1] != ()


def test_subscriptions_and_replays_have_the_same_calls():
    for kind in (Subscription, AsyncSubscription, TickPlayer, AsyncTickPlayer):
        assert all(callable(getattr(kind, name)) for name in ("batches", "on", "counters", "items", "events", "close"))


def test_a_replay_calls_back_and_can_be_closed_while_it_is_iterated(world):
    store(world, list(trades(BTC, 100, random.Random(3))))
    seen, events = [], []

    def strategy(tick):
        seen.append(tick.trade_id)
        assert tick.trade_id != "7"

    with world.client() as client:
        assert client.replay(BTC, **RANGE).on(strategy, on_event=events.append).wait(60)
        assert seen == [str(n) for n in range(1, 101)]
        assert [type(event).__name__ for event in events if not isinstance(event, Gap)] == ["CallbackFailed"]
        player, count = client.replay(BTC, **RANGE), 0
        for count, _ in enumerate(player, 1):
            if count == 60:
                player.close()
        assert count == player.counters()["received"] == 60
        paced = list(client.replay(BTC, speed=1_000, **RANGE).batches(max_seconds=0.01))
        assert sum(map(len, paced)) == 100
        assert all(batch["time"][-1].value - batch["time"][0].value <= 10 * SECOND for batch in paced)


def test_an_export_of_a_period_that_is_not_stored_begins_at_the_first_row_of_its_source(world, tmp_path):
    world.manager.store(Range(T0, T0 + 6_000 * SECOND))
    with world.client() as client:
        closes = [bar.close for bar in client.history(BTC, period=120, fetch=False, start=START, end="2025-01-01")]
    done = relay(world, "export", BTC, "--period", "2m", "--output", str(tmp_path / "bars.parquet"))
    assert done.returncode == 0, done.stderr
    assert pq.read_table(tmp_path / "bars.parquet")["close"].to_pylist() == closes != []


def test_a_replay_outlives_its_client(world):
    rows = store_mixed(world)
    with world.client() as client:
        player = client.replay(TICKERS, **RANGE)
    assert len(list(player)) == len(rows)


def test_the_async_client_streams_too(world):
    rows = store_mixed(world)

    async def read(settings):
        async with AsyncClient(settings=settings) as client:
            stored = [batch async for batch in await client.batches(BTC, **RANGE)]
            played = [batch async for batch in client.replay(TICKERS, **RANGE).batches()]
            queue, player = asyncio.Queue(), client.replay(TICKERS, **RANGE)
            await player.on(queue.put)
            return sum(map(len, stored)), sum(map(len, played)), queue.qsize(), player.counters()["history"]

    with world.client() as client:
        assert asyncio.run(read(client._context.settings)) == (497, len(rows), len(rows), len(rows))
