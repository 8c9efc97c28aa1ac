"""Joins, replays, exports and SQL are judged by the market: takers pay the spread, whatever the host's clock shows."""

import csv
import gzip
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import SettingsError
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay_client import ClockWarning, Gap, Quote
from relay_client.live.batches import Batcher
from spark_jobs.batch.research import JoinJob, plan_join_shards, traded_times
from spark_jobs.batch.shards import OutputFolder
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.real_takers import check_against_the_market, joined_by_the_job
from tests.support.stored.research import MS, SPAN, START_NS, Market, made_up_book, manuals_join, store, store_books

SECOND = 10**9
SHIFTS = {"BEHIND": -2, "EVEN": 0, "AHEAD": 2}
ALWAYS = {"start": "2020-01-01", "end": "2030-01-01"}


def overtaken_market(name, shift_s, *, has_receipts=True):
    """Each second a buyer lifts the ask. The quote that this causes arrives up to 9 ms before the trade."""
    ticker = f"{name}/USDT.BINANCE"
    quotes, trades = [], []
    for step in range(200):
        time_ns = START_NS + step * SECOND
        arrival_ns = time_ns + shift_s * SECOND + 20 * MS
        row = {"ticker": ticker, "log_partition": 0, "log_offset": 0}
        prices = {"bid_price": Decimal(100 + step), "ask_price": Decimal(101 + step), "bid_amount": 1, "ask_amount": 1}
        quotes.append(row | prices | {"number": step + 1, "time_ns": arrival_ns, "received_ns": arrival_ns})
        received_ns = (arrival_ns + (step % 10) * MS) * has_receipts
        row |= {"trade_number": step + 1, "time_ns": time_ns, "received_ns": received_ns, "backfill": False}
        trades.append(row | {"price": Decimal(100 + step), "amount": 1, "taker_buy": True})
    return Market(ticker, quotes, trades, quotes[:100] + quotes[110:], trades)


MARKETS = [overtaken_market(name, shift_s) for name, shift_s in SHIFTS.items()]
FETCHED = overtaken_market("FETCHED", 0, has_receipts=False)
BOOKED = made_up_book("BOOKED/USDT.BINANCE", 1)
ASKS = [None if step == 0 or 100 <= step <= 110 else 100 + step for step in range(200)]
each_clock = pytest.mark.parametrize("ticker", [market.ticker for market in MARKETS])


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    trades = [
        MARKETS[0].trades[0] | {"ticker": BOOKED.ticker, "trade_number": number, "time_ns": state.time_ns}
        for number, state in enumerate(BOOKED.states)
    ]
    with ready_world(tmp_path_factory.mktemp("clocks")) as running, running_reader(running.tables) as running.reader:
        store(running.tables, [*MARKETS, FETCHED, Market(BOOKED.ticker, [], [], [], trades)], files=1)
        store_books(running.tables, [BOOKED])
        yield running


@pytest.fixture
def client(world):
    with world.client(reader_endpoint=world.reader) as opened:
        yield opened


def asks_in_replay(items):
    """Return the ask that a strategy knows at each trade."""
    asks, ask = [], None
    for item in items:
        if isinstance(item, Quote):
            ask = item.ask_price
        elif isinstance(item, Gap):
            ask = None if item.kind == "quote" else ask
        else:
            asks.append(ask)
    return asks


@each_clock
def test_a_join_and_sql_give_the_quote_that_the_trade_has_met(client, ticker):
    rows = client.ticks(ticker, **SPAN, with_quote=True, markouts="1500ms").to_arrow()
    assert rows["ask_price"].to_pylist() == manuals_join(client, ticker)["ask_price"].to_pylist() == ASKS
    assert rows["mid_1500ms"][5].as_py() == Decimal("106.5")
    assert set(rows["quote_clock"].to_pylist()) == {"estimated", None}


@each_clock
def test_a_replay_plays_a_quote_after_the_trade_that_caused_it(client, ticker):
    span = {"start": START_NS + 20 * SECOND, "end": START_NS + 150 * SECOND, "unit": "ns"}
    player = client.replay([ticker, f"{ticker}|quote"], **span)
    items = list(player)
    quotes = [item for item in items if isinstance(item, Quote)]
    assert [(one.time_ns, one.is_time_estimated) for one in quotes] == [
        (START_NS + step * SECOND + MS, True) for step in (*range(20, 100), *range(110, 150))
    ]
    assert asks_in_replay(items)[1:80] == ASKS[21:100]
    [gap] = player.events()
    assert (gap.from_ns, gap.to_ns) == (START_NS + 99 * SECOND + MS, START_NS + 110 * SECOND + MS + 1)
    assert not player.warning


def test_a_replay_by_receipt_or_of_one_topic_keeps_the_stored_times(client):
    ticker = MARKETS[0].ticker
    span = SPAN | {"start": START_NS - 10 * SECOND}
    stored = list(client.quotes(ticker, **span))
    assert list(client.replay(f"{ticker}|quote", **span)) == stored
    arrived = client.replay([ticker, f"{ticker}|quote"], **span, clock="receipt")
    assert [item for item in arrived if isinstance(item, Quote)] == stored
    assert not stored[0].is_time_estimated


def test_exports_have_the_estimate_and_say_so(world, tmp_path):
    ticker = MARKETS[0].ticker
    expected = [START_NS + (quote["number"] - 1) * SECOND + MS for quote in MARKETS[0].stored_quotes]
    done = relay(world, "export", ticker, "--kind", "quote", "--output", str(tmp_path / "q.parquet"))
    assert "the exchange time of 190 rows is estimated" in done.stderr
    assert pq.read_table(tmp_path / "q.parquet")["exchange_time_ns"].to_pylist() == expected
    output = tmp_path / "tardis.csv"
    done = relay(
        world, "export", ticker, FETCHED.ticker, "--kind", "quote", "--format", "tardis", "--output", str(output)
    )
    assert f"{FETCHED.ticker}|quote: 190 rows share no clock" in done.stderr
    rows = [row for row in csv.DictReader(output.read_text().splitlines()) if row["symbol"] == "BEHINDUSDT"]
    assert [int(row["timestamp"]) * 1_000 for row in rows] == expected
    assert int(rows[0]["local_timestamp"]) * 1_000 == MARKETS[0].quotes[0]["received_ns"]


def test_without_a_shared_clock_nothing_is_joined_and_the_result_says_so(client, caplog):
    ticker = FETCHED.ticker
    ticks = client.ticks(ticker, **SPAN, with_quote=True)
    assert "200 of 200 trades have no quote" in ticks.warning
    assert manuals_join(client, ticker)["ask_price"].null_count == 200
    player = client.replay([ticker, f"{ticker}|quote"], **SPAN)
    assert f"{ticker}|quote shares no clock" in player.warning
    assert player.warning in caplog.text
    assert [item.is_time_estimated for item in player if isinstance(item, Quote)] == [False] * 190


def test_without_quotes_a_trade_gets_the_book_strictly_before_it(world, client, tmp_path):
    rows = client.ticks(BOOKED.ticker, **SPAN, with_quote=True, markouts="100ms").to_arrow()
    for row in rows.to_pylist():
        before, later = (BOOKED.at(row["time_ns"] + offset_ns - 1) for offset_ns in (0, 100 * MS))
        best = (*before.bids[0], *before.asks[0]) if before else (None,) * 4
        assert (row["bid_price"], row["bid_amount"], row["ask_price"], row["ask_amount"]) == best
        assert row["mid_100ms"] == (later and (later.bids[0][0] + later.asks[0][0]) / 2)
        assert row["quote_clock"] == ("book" if before or later else None)
    assert 0 < rows["bid_price"].null_count < 20

    tables = open_tables(world.tables)
    join = QuoteJoin(with_quote=True, markouts={"mid_100ms": 100 * MS})
    trades, quotes, books = (BulkWriter(world.tables).view(kind.storage.table, "") for kind in (TICK, QUOTE, BOOK))
    for shard in plan_join_shards(tables, traded_times(tables, [BOOKED.ticker], Range(0, 2**62)), join):
        OutputFolder(f"file://{tmp_path}", {}).write_shard(JoinJob(trades, quotes, join, books), shard)
    assert pq.read_table(tmp_path).to_pylist() == rows.to_pylist()


def shifted(source, target, symbol, shift_s):
    """Copy a capture's first 30 s under another name, as a host with another clock would have written it."""
    first = None
    with gzip.open(source, "rt") as lines, gzip.open(target, "wt", compresslevel=1) as copy:
        for line in lines:
            url, arrow, rest = ("", "", line) if line[0].isdigit() else line.partition("-> ")
            received, colon, message = rest.partition(": ")
            first = first or Decimal(received)
            if Decimal(received) > first + 30:
                return
            text = f"{url}{arrow}{Decimal(received) + shift_s}{colon}{message}" + "\n" * (not colon)
            copy.write(text.replace("BTCUSDT", symbol).replace("btcusdt", symbol.lower()))


def test_the_hosts_clock_changes_no_real_quote_by_any_route(tmp_path, recorded_data):
    answers = []
    with ready_world(tmp_path) as world, world.client() as client:
        for name, shift_s in SHIFTS.items():
            path = tmp_path / f"{name}.gz"
            shifted(recorded_data / "books" / "binance-spot-btcusdt-2024.gz", path, f"{name}USDT", shift_s)
            run_import(ImportRequest([path], None), world.tables)
            ticker = f"{name}/USDT.BINANCE"
            rows = client.ticks(ticker, **ALWAYS, with_quote=True, markouts="1s").to_arrow()
            answers.append(rows.select(["bid_amount", "ask_price", "ask_amount", "mid_1s", "quote_clock"]))
            by_sql = manuals_join(client, ticker)["ask_price"].to_pylist()
            replayed = asks_in_replay(client.replay([ticker, f"{ticker}|quote"], **ALWAYS))
            by_route = zip(rows["ask_price"].to_pylist(), by_sql, replayed, strict=True)
            joined = [set(asks) for asks in by_route if asks[1] is not None]
            assert len(joined) > 0.95 * len(rows)
            assert all(len(asks) == 1 for asks in joined)
    check_against_the_market(world.tables, joined_by_the_job(world.tables, tmp_path / "joined"))
    assert answers[0] == answers[1] == answers[2]


@each_clock
def test_quotes_have_their_exchange_time_and_warn_once_of_their_index(client, ticker):
    with pytest.warns(ClockWarning, match='clock="exchange"') as caught:
        quotes = client.quotes(ticker, **ALWAYS)
    assert [str(one.message) for one in caught] == [quotes.warning]
    assert caught[0].filename == __file__
    rows = quotes.to_arrow()
    assert rows.column_names == [*QUOTE.storage.columns.names, "exchange_time_ns", "quote_clock"]
    assert rows["time_ns"] == rows["received_ns"]
    assert rows["exchange_time_ns"][5].as_py() == START_NS + 5 * SECOND + MS
    with pytest.warns(ClockWarning):
        assert client.batches(f"{ticker}|quote", **ALWAYS).to_reader().read_all().to_pylist() == rows.to_pylist()
    assert not client.quotes(ticker, **ALWAYS, clock="stored").warning
    assert "quote_clock" not in client.records(ticker, kind="late_quotes", **ALWAYS).to_arrow().column_names


@each_clock
def test_the_exchanges_clock_gives_the_quotes_and_holes_of_a_replay(client, ticker):
    span = {"start": START_NS + 20 * SECOND, "end": START_NS + 150 * SECOND, "unit": "ns"}
    player = client.replay([ticker, f"{ticker}|quote"], **span)
    played = [(item.time_ns, item.is_time_estimated) for item in player if isinstance(item, Quote)]
    quotes = client.quotes(ticker, **span, clock="exchange")
    assert [(one.time_ns, one.is_time_estimated) for one in quotes] == played
    assert quotes.missing == (Range(START_NS + 99 * SECOND + MS, START_NS + 110 * SECOND + MS + 1),)
    assert not quotes.warning
    assert client.quotes(ticker, **span, clock="exchange", limit=3).to_arrow() == quotes.to_arrow()[:3]
    assert client.batches(f"{ticker}|quote", **span, clock="exchange").to_reader().read_all() == quotes.to_arrow()


def test_quotes_without_an_estimate_warn_and_give_no_samples_on_the_exchanges_clock(client):
    with pytest.warns(ClockWarning, match="where quote_clock is null"):
        client.quotes(FETCHED.ticker, **SPAN, clock="exchange")
    samples = client.quote_samples(FETCHED.ticker, **SPAN)
    assert not any(samples)
    assert "try the other clock" in samples.warning


def test_quotes_of_several_markets_are_sampled_on_one_grid_of_either_clock(client):
    tickers = [market.ticker for market in MARKETS]
    found = client.quote_samples(tickers, start=START_NS, end=START_NS + 200 * SECOND, unit="ns")
    for ticker, shift_s in zip(tickers, SHIFTS.values(), strict=True):
        assert found[ticker].to_arrow()["ask_price"].to_pylist() == ASKS
        times = [START_NS + (step + shift_s) * SECOND for step in reversed(range(200))]
        received = client.quote_samples(ticker, at=times, unit="ns", clock="receipt")
        assert received.to_arrow()["ask_price"].to_pylist() == ASKS[::-1]
        assert received[0]["exchange_time_ns"] == START_NS + 198 * SECOND + MS
    assert not len(client.quote_samples(tickers[0], at=[]))
    assert not len(client.quote_samples(tickers[0], at=[], clock="receipt"))


def test_markouts_take_another_markets_mid_price(client):
    rows = client.ticks(FETCHED.ticker, **SPAN, with_quote=True, markouts="1500ms", mid_of=MARKETS[0].ticker).to_arrow()
    assert rows["mid_1500ms"][5].as_py() == Decimal("106.5")
    assert rows["ask_price"].null_count == len(rows)
    assert "no mid price of" in client.ticks(MARKETS[0].ticker, **SPAN, markouts="1s", mid_of=FETCHED.ticker).warning
    with pytest.raises(SettingsError, match="expected markouts"):
        client.ticks(FETCHED.ticker, **SPAN, mid_of=BOOKED.ticker)


def test_the_sdk_and_the_job_report_the_holes_of_the_other_market(world, client, tmp_path):
    ticker, other, _ = (market.ticker for market in MARKETS)
    asked = ALWAYS | {"with_quote": True, "markouts": "500ms", "mid_of": other}
    trades = client.ticks(ticker, **asked)
    assert f"no mid price of {other} is known for mid_500ms of 12 of 200 trades" in trades.warning
    assert f"the quotes of {other} are missing in" in client.batches(ticker, **asked).warning
    tables = open_tables(world.tables)
    join = QuoteJoin(with_quote=True, markouts={"mid_500ms": 500 * MS}, mid_of=other)
    views = (BulkWriter(world.tables).view(kind.storage.table, "") for kind in (TICK, QUOTE))
    job = JoinJob(*views, join)
    output = OutputFolder(f"file://{tmp_path}", {})
    shards = plan_join_shards(tables, traded_times(tables, [FETCHED.ticker], Range(0, 2**62)), join)
    assert sum(output.write_shard(job, shard)[1]["without_mid"] for shard in shards) == 12
    assert pq.read_table(tmp_path).to_pylist() == client.ticks(FETCHED.ticker, **asked).to_arrow().to_pylist()


def test_samples_with_a_hole_keep_their_nanoseconds_in_a_frame(client):
    samples = client.quote_samples(MARKETS[0].ticker, start=START_NS, end=START_NS + 200 * SECOND, unit="ns")
    for name in ("received_ns", "exchange_time_ns"):
        assert samples.to_df()[name].dropna().tolist() == samples.to_arrow()[name].drop_null().to_pylist()


@pytest.mark.parametrize("clock", ["exchange", "receipt"])
@pytest.mark.parametrize("kinds", [["quote"], ["quote", "tick"]])
def test_the_batches_of_a_replay_end_with_the_exchange_time_and_its_clock(client, kinds, clock):
    ticker = MARKETS[0].ticker
    player = client.replay([f"{ticker}|{kind}" for kind in kinds], **ALWAYS, clock=clock)
    played = pa.Table.from_batches(player.batches(kind="quote"))
    assert played.columns[-2:] == client.quotes(ticker, **ALWAYS, clock="stored").to_arrow().columns[-2:]


@pytest.mark.parametrize(
    ("clock", "time_ns", "name"), [("stored", None, None), ("exchange", START_NS + MS, "estimated")]
)
def test_a_live_batch_gives_no_time_of_receipt_as_the_exchanges(client, clock, time_ns, name):
    batcher = Batcher(QUOTE, is_scaled=False)
    batcher.add(client.quotes(MARKETS[0].ticker, **ALWAYS, clock=clock, limit=1))
    [row] = batcher.flush().to_pylist()
    assert (row["exchange_time_ns"], row["quote_clock"]) == (time_ns, name)
