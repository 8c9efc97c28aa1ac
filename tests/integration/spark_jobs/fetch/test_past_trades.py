"""Past trades from an exchange's API and files, through the log, into the tables."""

import asyncio
import random
from collections import Counter
from contextlib import closing
from decimal import Decimal

import pyarrow.parquet as pq
import pytest

from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.stand_in import stand_ins
from relay.errors import PeerError
from relay.eventlog import PAST_TOPIC, TICK_TOPIC
from relay.model.evidence import proved, source_of, unrefuted_spans
from relay.model.id_series import SERIES_STEP
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, intersect, subtract, to_wire, union
from relay.model.times import parse_iso_ns
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import market_pb2
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.fetch.bars.decode import _batch_to_bars
from spark_jobs.fetch.rows.decode import read_fetched
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.records import RawRecord
from tests.integration.spark_jobs.upkeep.test_deletion_limits import before_the_rows, killed
from tests.support.exchanges.binance_files import API, ARCHIVE, BinanceWithFiles, Trade, trade_line, zipped
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import batches, bench, covered, history_request, rows
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.stream_jobs import DrivenJob

TICKER, S, DAY = "XRP/ETH.BINANCE", 10**9, 86_400 * 10**9
NEW_YEAR = parse_iso_ns("2025-01-01T00:00:00Z")
DAYS = Range(NEW_YEAR - DAY, NEW_YEAR + DAY)
"""The archive's times are milliseconds on the first day, and microseconds on the second."""
ALWAYS = Range(0, 4 * 10**18)


def made_trades(count=12_000, within=Range(DAYS.start_ns - DAY, DAYS.end_ns + DAY)):  # noqa: B008
    rng = random.Random(5)
    times = sorted(rng.randrange(within.start_ns // 10**6, within.end_ns // 10**6) * 10**6 for _ in range(count // 2))
    # Every time occurs twice, and one amount exceeds 64 bits at the archive's eight decimals.
    amounts = [Decimal(10**12 if index == 5_000 else rng.randrange(1, 999)) for index in range(count)]
    prices = [Decimal(rng.randrange(1, 10**6)).scaleb(-4) for _ in range(count)]
    return [Trade(70 + n, times[n // 2], prices[n], amounts[n], rng.random() < 0.5) for n in range(count)]


TRADES = made_trades()


class Lake(FeedLog):
    def __init__(self, folder):
        super().__init__(folder, random.Random(1))
        self.folder, self.jobs = folder, 0
        copied_tables(self.settings.tables())
        self.past = DrivenJob(lambda: STREAMING_JOBS["past"](self.context()))

    def request(self, ticker, span, kind=DataRequest.PAST, delivered=(), trade=None, of="tick"):
        self.jobs += 1
        request = history_request(ticker, span, period_seconds=0)
        request.type, request.job_id = kind, f"job-{self.jobs}"
        request.historical.kind = of
        request.covered.extend(to_wire(delivered))
        if trade is not None:
            request.historical.trade.number, request.historical.trade.timestamp = trade
        return request

    def fetch(self, exchange, span, *, archive=True, stream="trade", stores=True, **more):
        own = {"base_url": API, "archive_url": ARCHIVE if archive else "", "stream": stream}
        self.used = bench(
            "BINANCE", transport=exchange.transport(), log=self.log, exchange={"binance": own}, spill_path=self.folder
        )
        result = asyncio.run(self.used.run(self.request(TICKER, span, **more)))
        if stores:
            self.past.turn()
        return result

    def trades(self, ticker=TICKER):
        found = open_tables(self.settings.tables()).read_ticks(ticker, within=ALWAYS)
        return [
            Trade(*row.values())
            for row in found.select(["trade_number", "time_ns", "price", "amount", "taker_buy"]).to_pylist()
        ]

    def proved(self, within=ALWAYS, ticker=TICKER):
        tables = open_tables(self.settings.tables())
        [self.covered] = tables.proved_of([FeedRange(ticker, "tick", within)])
        return [part for one in tables.inventory(ticker, kind="tick") for part in intersect(within, one.covered)]


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def inside(trades, span):
    return [trade for trade in trades if span.start_ns <= trade.time_ns < span.end_ns]


@pytest.mark.parametrize("api", ["binance", "binance-usdm", "binance-coinm", "kraken", "coinbase"])
def test_each_api_gives_exactly_the_trades_of_a_range_and_the_bar_up_to_one(api, lake):
    now_ns = parse_iso_ns("2024-03-05T12:07:00Z")
    span, (name, stand_in) = Range(now_ns - 5 * 3600 * S + 123, now_ns - 3600 * S - 7), stand_ins()[api]
    ticker, hour = f"{stand_in.symbols[0]}.{name}", Range(now_ns - 4020 * S, now_ns - 420 * S)

    async def run():
        async with SimulatedExchange(clock=lambda: now_ns, limits=GENEROUS) as server:
            own = {name.lower(): {"api": "advanced"} if api.endswith("advanced") else {}}
            used = bench(name, log=lake.log, simulation_url=server.url, exchange=own)
            source = server.markets(api)[stand_in.symbols[0]]
            true, of_hour = (source.trades(*map(source.position_at, (r.start_ns, r.end_ns))) for r in (span, hour))
            running, until = history_request(ticker, hour, period_seconds=3600), of_hour[: len(of_hour) * 2 // 3]
            running.type, running.historical.trade.number = DataRequest.RUNNING_BAR, until[-1].trade_id
            bar = (await used.runner.run(running, print)).bar
            return true, await used.run(lake.request(ticker, span)), bar, until, source.listing

    true, result, bar, until, listing = asyncio.run(run())
    lake.past.turn()
    assert (result.success, result.code, result.rows) == (True, "", len(true))
    assert [(t.number, t.price, t.taker_buy) for t in lake.trades(ticker)] == [
        (t.trade_id, Decimal(t.price_units).scaleb(-listing.price_decimals), t.taker_buy) for t in true
    ]
    assert lake.proved(ticker=ticker) == [span] == lake.covered
    # The bar adds up candles, and Coinbase's have float noise.
    volume = round(Decimal(bar.volume), 12) if name == "COINBASE" else Decimal(bar.volume)
    assert volume == Decimal(sum(t.size_units for t in until)).scaleb(-listing.size_decimals)
    prices, scale = [t.price_units for t in until], 10 ** (listing.price_decimals - bar.price_decimals)
    assert [one * scale for one in (bar.open, bar.high, bar.low, bar.close)] == [
        prices[0],
        max(prices),
        min(prices),
        prices[-1],
    ]


def _header(_, lines):
    return ["id,price,qty,quote_qty,time,is_buyer_maker,is_best_match", *lines]


DAMAGE = {
    "none": (lambda _, lines: lines, 0),
    "a header": (_header, 0),
    "rows twice": (lambda _, lines: lines[:900] + lines[800:], 0),
    "a missing day": (lambda date, lines: None if date == "2024-12-31" else lines, 4),
    "a hole": (lambda _, lines: lines[:500] + lines[700:], 2),
    "cut at both ends": (lambda _, lines: lines[3:-3], 3),
    "no zip": (lambda *_: b"PK nonsense", 7),
    "a cut zip": (lambda _, lines: zipped("\n".join(lines).encode())[:-200], 7),
    "a row of nonsense": (lambda _, lines: [*lines[:9], "1,2", *lines[10:]], 7),
    "a price of zero": (
        lambda _, lines: [lines[0], lines[1].split(",")[0] + ",0,1,0," + lines[1].split(",", 4)[4], *lines[2:]],
        2,
    ),
    "times in seconds": (lambda _, lines: [line.replace("000,", ",") for line in lines], 7),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_the_api_supplies_what_the_archive_lacks(damage, lake):
    exchange = BinanceWithFiles(TRADES)
    exchange.change, pages_max = DAMAGE[damage]
    result = lake.fetch(exchange, DAYS)
    assert (result.success, result.code) == (True, "")
    assert lake.trades() == inside(TRADES, DAYS)
    assert lake.proved() == [DAYS] == lake.covered
    assert bool(pages_max) <= exchange.count("historicalTrades") <= pages_max


@pytest.mark.parametrize("parts", ["both days", "forth", "back"])
@pytest.mark.parametrize("in_api", ["both", "the earlier"])
def test_two_trades_that_share_an_id_at_midnight_are_both_kept(lake, parts, in_api):
    trades = made_trades(20_000)
    trades = [one._replace(number=one.number - (one.time_ns >= NEW_YEAR)) for one in trades]
    later = next(one for one in trades if one.time_ns >= NEW_YEAR)
    exchange = BinanceWithFiles(trades)
    if in_api == "the earlier":
        exchange = BinanceWithFiles([one for one in trades if one is not later])
        line = trade_line(later, is_single=True)
        exchange.change = lambda date, lines: [line, *lines] if date == "2025-01-01" else lines
    days = [Range(DAYS.start_ns, NEW_YEAR), Range(NEW_YEAR, DAYS.end_ns)]
    for span in 2 * {"both days": [DAYS], "forth": days, "back": days[::-1]}[parts]:
        assert lake.fetch(exchange, span).success
    stored = [one._replace(number=abs(one.number)) for one in lake.trades()]
    assert sorted(stored) == sorted(inside(trades, DAYS))
    assert lake.proved() == [DAYS]


def test_each_trade_and_each_span_names_the_archive_or_the_api(lake):
    exchange = BinanceWithFiles(TRADES)
    exchange.change = DAMAGE["a missing day"][0]
    lake.fetch(exchange, DAYS)
    tables = open_tables(lake.settings.tables())
    stored = tables.read_ticks(TICKER, within=ALWAYS).to_pylist()
    assert {(row["time_ns"] < NEW_YEAR, row["fetched_from"]) for row in stored} == {
        (True, "api"),
        (False, "archive:binance"),
    }
    spans = tables.read_spans(TICK, TICKER, within=ALWAYS).to_pylist()
    times = {
        name: union(Range(row["start_ns"], row["end_ns"]) for row in spans if source_of(row) == name)
        for name in ("api", "archive:binance")
    }
    edge_ns = max(row["time_ns"] for row in stored if row["time_ns"] < NEW_YEAR)
    assert times == {"api": [Range(DAYS.start_ns, edge_ns)], "archive:binance": [Range(edge_ns, DAYS.end_ns)]}
    assert len(spans) == 3, "the pages of one source are one span"


def test_a_file_with_another_checksum_is_not_used_and_a_month_falls_back_to_its_days(lake):
    trades = made_trades(8_000, Range(NEW_YEAR - DAY, NEW_YEAR + 32 * DAY))
    exchange, month = BinanceWithFiles(trades), Range(NEW_YEAR, NEW_YEAR + 31 * DAY)
    exchange.checksums = {"2025-01": "0" * 64, "2025-01-09": "0" * 64}
    exchange.change = lambda date, lines: (
        [line.replace("True,", "False,") for line in lines] if date in exchange.checksums else lines
    )
    cost = lake.fetch(exchange, month, kind=DataRequest.PAST_COST)
    assert ("1 archive file" in cost.message, cost.file_count) == (True, 1)
    assert not exchange.count(".zip")
    lake.fetch(exchange, month, stream="aggTrade")
    assert lake.trades() == inside(trades, month)
    assert (exchange.count("/monthly/aggTrades/"), exchange.count("/daily/aggTrades/"), exchange.count("fromId")) == (
        2,
        62,
        1,
    )


def test_recorded_trades_give_the_same_rows_through_pages_and_through_files(recorded_data, tmp_path):
    real = pq.read_table(recorded_data / "binance/XRPETH-trades-2019-10-11_13.parquet").to_pylist()
    numbers = (Decimal(str(row[name])) for row in real for name in ("price", "amount"))
    trades = [
        Trade(int(r["id"]), r["timestamp"] * 10**6, next(numbers), next(numbers), r["side"] == "buy") for r in real
    ]
    span, tables = Range(trades[0].time_ns // DAY * DAY, trades[-1].time_ns + 1), []
    for archive in (False, True):
        (tmp_path / str(archive)).mkdir()
        lake, exchange = Lake(tmp_path / str(archive)), BinanceWithFiles(trades)
        lake.fetch(exchange, span, archive=archive, stream="aggTrade")
        assert lake.trades() == trades
        assert (bool(exchange.count(".zip")), bool(exchange.count("fromId"))) == (archive, not archive)
        stored = open_tables(lake.settings.tables()).read_ticks(TICKER, within=ALWAYS)
        tables.append(stored.drop_columns(["received_ns", "log_offset", "fetched_from"]).to_pylist())
    assert tables[0] == tables[1]


@pytest.mark.parametrize("seed", range(6))
def test_nothing_is_claimed_around_trades_that_the_exchange_has_lost(seed, lake):
    rng, exchange = random.Random(seed), BinanceWithFiles(TRADES)
    at = rng.randrange(2_000, 9_000)
    span = Range(TRADES[at].time_ns + rng.choice((0, 1, -S // 2)), TRADES[at + 1_500].time_ns + rng.choice((0, 1)))
    wanted = inside(TRADES, span)
    lost = [wanted[len(wanted) // 2], *[wanted[1]] * (seed % 2), *[wanted[-2]] * (seed % 3 == 0)]
    exchange.lost = {trade.number for trade in lost}
    result = lake.fetch(exchange, span, archive=False)
    assert (result.code, lake.trades()) == ("NO_DATA", [trade for trade in wanted if trade not in lost])
    proved = lake.proved()
    assert proved == lake.covered == intersect(span, proved)
    assert not [trade for part in proved for trade in inside(lost, part)]
    assert len([trade for part in subtract(span, proved) for trade in inside(wanted, part)]) <= 4 * len(lost)


def test_time_without_trades_is_complete_only_on_evidence(lake):
    exchange, first_ns, last_ns = BinanceWithFiles(TRADES), TRADES[0].time_ns, TRADES[-1].time_ns
    before, after = Range(first_ns - 400 * DAY, first_ns - 100 * DAY), Range(last_ns + 50 * DAY, last_ns + 51 * DAY)
    dropped = lake.fetch(exchange, before)
    assert (dropped.code, dropped.message[:37]) == ("BEFORE_LISTING", "BINANCE serves no trades from before ")
    assert lake.fetch(exchange, after).rows == 0
    lake.proved()
    assert lake.covered == [after]
    exchange.lost = {trade.number for trade in TRADES}
    lake.fetch(exchange, DAYS)
    lake.proved(DAYS)
    assert not lake.covered


def _listed_at(start_ns, first_number):
    return [Trade(first_number + n, start_ns + n * S, Decimal(5), Decimal(n + 1), True) for n in range(100)]


def _is_complete(lake, span):
    tables = open_tables(lake.settings.tables())
    runs, _ = tables.snapshot(TICK).runs(TICKER, ALWAYS)
    spans = unrefuted_spans(tables.read_spans(TICK, TICKER, within=ALWAYS), tables.read_gaps(TICKER))
    return not subtract(span, proved(runs, spans))


def test_the_time_before_the_oldest_trade_that_is_served_stays_missing(lake):
    served = _listed_at(NEW_YEAR, 5_000)
    result = lake.fetch(BinanceWithFiles(served), Range(NEW_YEAR - DAY, NEW_YEAR + 50 * S), archive=False)
    assert (result.code, lake.trades()) == ("BEFORE_LISTING", served[:50])
    assert not _is_complete(lake, Range(NEW_YEAR - S, NEW_YEAR))
    assert _is_complete(lake, Range(NEW_YEAR + 1, NEW_YEAR + 50 * S))


def test_the_time_before_a_markets_first_trade_is_empty(lake):
    before = Range(NEW_YEAR - DAY, NEW_YEAR - S)
    lake.fetch(BinanceWithFiles(_listed_at(NEW_YEAR, 1)), before)
    assert _is_complete(lake, before)


@pytest.mark.parametrize("old_first", [20, 1_000_000])
def test_a_relisted_market_keeps_both_series_and_the_time_between_is_missing(lake, old_first):
    old, new = _listed_at(NEW_YEAR, old_first), _listed_at(NEW_YEAR + 600 * S, 1)
    lake.fetch(BinanceWithFiles(old), Range(NEW_YEAR, NEW_YEAR + 50 * S), archive=False)
    relisted, between = BinanceWithFiles(new), Range(NEW_YEAR + 60 * S, NEW_YEAR + 90 * S)
    cost = lake.fetch(relisted, between, kind=DataRequest.PAST_COST, trade=(old[49].number, old[49].time_ns))
    assert cost.success
    for span in (between, Range(NEW_YEAR + 50 * S, NEW_YEAR + 640 * S), Range(NEW_YEAR + 620 * S, NEW_YEAR + 690 * S)):
        lake.fetch(relisted, span, archive=False)
    assert lake.trades() == [*old[:50], *(one._replace(number=SERIES_STEP + one.number) for one in new[:90])]
    assert not _is_complete(lake, Range(between.start_ns, between.start_ns + 1))
    assert _is_complete(lake, Range(NEW_YEAR + 600 * S, NEW_YEAR + 690 * S))


def test_a_fetch_across_a_restart_stores_the_old_series_and_the_next_one_the_new(lake):
    old = _listed_at(NEW_YEAR, 1_000_000)
    new = _listed_at(NEW_YEAR + 600 * S, 1)
    exchange = BinanceWithFiles([*old, *new])
    end_ns = NEW_YEAR + 690 * S
    result = lake.fetch(exchange, Range(NEW_YEAR, end_ns), archive=False)
    assert (result.success, lake.trades()) == (True, old[:99])
    assert result.message.endswith("start again after 2025-01-01T00:01:39Z; fetch again for the trades after that")
    assert lake.fetch(exchange, Range(old[99].time_ns, end_ns), archive=False).success
    assert lake.trades() == [*old[:99], *(one._replace(number=SERIES_STEP + one.number) for one in new[:90])]
    assert not _is_complete(lake, Range(old[99].time_ns, old[99].time_ns + 1))
    assert _is_complete(lake, Range(NEW_YEAR + 600 * S, end_ns))


def _with_local_numbers(lake, start_ns):
    """Store trades as a feed without the exchange's ids does, more than a read of neighbors returns."""
    trades = [Trade(start_ns // 1_000 + n, start_ns + n * S, Decimal(1), Decimal(1), True) for n in range(40)]
    for one in trades:
        tick = market_pb2.Tick(
            ticker=TICKER, trade_id=str(one.number), timestamp=one.time_ns, price=1, amount=1, taker_buy=True
        )
        lake.log.append(TICK_TOPIC, key=TICKER.encode(), value=encode_record(tick))
    DrivenJob(lambda: STREAMING_JOBS["ticks"](lake.context())).turn()


def _numbers_after(lake, time_ns):
    return [one.number for one in inside(lake.trades(), Range(time_ns, ALWAYS.end_ns))]


def test_ids_after_local_numbers_are_no_restart(lake):
    _with_local_numbers(lake, NEW_YEAR)
    later = _listed_at(NEW_YEAR + 600 * S, 5_000)
    lake.fetch(BinanceWithFiles(later), Range(NEW_YEAR + 610 * S, NEW_YEAR + 620 * S), archive=False)
    assert _numbers_after(lake, NEW_YEAR + 600 * S) == list(range(5_010, 5_020))


@pytest.mark.parametrize(("first", "base"), [(5_000, 0), (1, SERIES_STEP)], ids=["continued", "restarted"])
def test_local_numbers_do_not_hide_the_ids_before_them(lake, first, base):
    lake.fetch(BinanceWithFiles(_listed_at(NEW_YEAR, 1)), Range(NEW_YEAR, NEW_YEAR + 50 * S), archive=False)
    _with_local_numbers(lake, NEW_YEAR + 200 * S)
    later = _listed_at(NEW_YEAR + 600 * S, first)
    lake.fetch(BinanceWithFiles(later), Range(NEW_YEAR + 610 * S, NEW_YEAR + 620 * S), archive=False)
    assert _numbers_after(lake, NEW_YEAR + 600 * S) == [base + first + n for n in range(10, 20)]


def test_old_time_is_not_called_empty_because_its_ids_now_name_later_trades(lake):
    exchange = BinanceWithFiles([*_listed_at(NEW_YEAR, 1), *_listed_at(NEW_YEAR + 600 * S, 1)])
    span = Range(NEW_YEAR + 10 * S, NEW_YEAR + 50 * S)
    result = lake.fetch(exchange, span, archive=False)
    assert not _is_complete(lake, span)
    assert (result.code, lake.trades()) == ("REQUEST_CONFLICT", [])


def test_an_interrupted_fetch_resumes_and_overlapping_ones_store_each_trade_once(lake):
    exchange = BinanceWithFiles(TRADES)
    exchange.fails = lambda _: exchange.count("historicalTrades") > 3
    assert not lake.fetch(exchange, DAYS, archive=False, stores=False).success
    delivered, exchange = lake.used.progress[-1][1], BinanceWithFiles(TRADES)
    lake.fetch(exchange, DAYS, archive=False, stores=False, delivered=delivered)
    assert exchange.count("historicalTrades") == -(-(len(inside(TRADES, DAYS)) - 2_998) // 1_000)
    wider = Range(NEW_YEAR, DAYS.end_ns + DAY // 2)
    lake.fetch(exchange, wider, stores=False)
    lake.past.turn(cores=2)
    lake.past.restart(is_killed=True)
    lake.fetch(exchange, wider)
    assert lake.trades() == inside(TRADES, *union([DAYS, wider]))
    assert lake.proved() == union([DAYS, wider])


def test_fetched_and_recorded_trades_merge_in_either_order(lake):
    def record(trades, shift=0):
        for one in trades:
            numbers = {"price": int(one.price.scaleb(4)), "price_decimals": 4, "amount": int(one.amount)}
            tick = market_pb2.Tick(
                ticker=TICKER,
                trade_id=str(one.number + shift),
                timestamp=one.time_ns,
                taker_buy=one.taker_buy,
                **numbers,
            )
            lake.log.append(TICK_TOPIC, key=TICKER.encode(), value=encode_record(tick))
        live.turn()

    live, exchange = DrivenJob(lambda: STREAMING_JOBS["ticks"](lake.context())), BinanceWithFiles(TRADES)
    record(TRADES[100:200])
    lake.fetch(exchange, Range(TRADES[0].time_ns, TRADES[300].time_ns))
    record(TRADES[200:400])
    assert lake.trades() == TRADES[:400]

    record(TRADES[600:610], shift=-500)
    stored = lake.trades()
    lake.fetch(exchange, Range(TRADES[500].time_ns, TRADES[700].time_ns))
    [row] = open_tables(lake.settings.tables()).job_coverage([f"job-{lake.jobs}"])
    assert (lake.trades(), row.error_code, row.is_last, row.covered) == (stored, "REQUEST_CONFLICT", True, ())
    for shift, code in ((0, ""), (-500, "REQUEST_CONFLICT")):
        known = TRADES[609].number + shift, TRADES[609].time_ns
        assert lake.fetch(exchange, DAYS, kind=DataRequest.PAST_COST, trade=known).code == code


def test_too_many_trades_are_refused_before_any_is_fetched(lake):
    exchange = BinanceWithFiles([TRADES[0], TRADES[-1]._replace(number=3 * 10**9)])
    result = lake.fetch(exchange, Range(TRADES[0].time_ns, TRADES[-1].time_ns - S))
    assert (result.code, exchange.count("fromId"), exchange.count(".zip")) == ("TOO_MANY_ROWS", 0, 0)
    assert "2,000,000,000" in result.message


def test_damaged_records_are_refused_or_give_valid_rows(lake):
    lake.fetch(BinanceWithFiles(TRADES), Range(TRADES[0].time_ns, TRADES[8].time_ns), stores=False)
    partitions = (lake.log.read(PAST_TOPIC, partition=partition, limit=9) for partition in (0, 1))
    values, rng = [one.value for records in partitions for one in records], random.Random(2)
    for offset in range(3_000):
        value = bytearray(rng.choice(values))
        for _ in range(rng.randint(1, 3)):
            value[rng.randrange(len(value))] = rng.choice((0, 255, rng.randrange(256)))
        if offset % 10 == 0:
            lake.log.append(PAST_TOPIC, key=TICKER.encode(), value=bytes(value[:12]))
        try:
            fetched = read_fetched(RawRecord(PAST_TOPIC, 0, offset, TICKER.encode(), bytes(value)))
        except ValueError, PeerError:
            continue
        assert all(row["price"] > 0 for row in fetched.rows.select(["price"]).to_pylist())
    lake.past.turn()
    assert lake.trades() == TRADES[:8]
    assert lake.counters.get("past.records.quarantined") == 300


@pytest.mark.parametrize("damage", ["none", "a hole", "no zip"])
def test_candles_of_a_month_come_from_its_file_where_it_has_every_row(damage, tmp_path):
    starts = range(NEW_YEAR // 10**6 - 300_000, (NEW_YEAR + 32 * DAY) // 10**6, 300_000)
    candles = {
        ms: [ms, "2", str(3 + n), "1", "2", "5", ms + 299_999, "10", 4, "3", "6", 0] for n, ms in enumerate(starts)
    }
    month, results = Range(NEW_YEAR, NEW_YEAR + 31 * DAY), []
    for url in ("", ARCHIVE):
        exchange = BinanceWithFiles([], candles=candles)
        exchange.change = DAMAGE[damage][0]
        own = {"binance": {"base_url": API, "archive_url": url}}
        used = bench("BINANCE", transport=exchange.transport(), exchange=own, spill_path=tmp_path)
        assert asyncio.run(used.run(history_request(TICKER, month, period_seconds=300))).success
        # Several batches are appended at once, so their order in the log varies.
        logged = sorted(rows(batches(used.log)), key=lambda row: row.timestamp)
        results.append((logged, covered(batches(used.log)), exchange.count("/api/v3/klines")))
    assert results[0][:2] == results[1][:2]
    sources = Counter()
    for batch in batches(used.log):
        record = RawRecord("market-ohlc", 0, 0, TICKER.encode(), b"")
        sources.update(_batch_to_bars(batch, record)["fetched_from"].to_pylist() if batch.rows else ())
    from_api = {"none": 0, "a hole": 1_000, "no zip": 31 * 288}[damage]
    assert sources == Counter({"api": from_api, "archive:binance": 31 * 288 - from_api})
    assert (len(results[1][0]), results[1][1]) == (31 * 288, [month])
    assert results[1][2] == {"none": 0, "a hole": 1, "no zip": results[0][2]}[damage]


def test_a_fetch_into_an_unfinished_deletion_is_refused_until_that_is_done(lake):
    exchange = BinanceWithFiles(TRADES)
    lake.fetch(exchange, DAYS)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        with pytest.raises(SystemExit), killed(before_the_rows):
            tables.order("one", Deletion(TICKER, "tick", 0, 0, DAYS.end_ns, 1))
        lake.fetch(exchange, DAYS)
        [row] = open_tables(lake.settings.tables()).job_coverage(["job-2"])
        assert (row.error_code, list(row.covered)) == ("REQUEST_CONFLICT", [])
        tables.finish()
    assert lake.trades() == []
    lake.fetch(exchange, DAYS)
    assert lake.trades() == inside(TRADES, DAYS)


def test_the_manager_finds_which_ranges_hold_a_row(lake):
    lake.fetch(BinanceWithFiles(_listed_at(NEW_YEAR, 1)), Range(NEW_YEAR, NEW_YEAR + 50 * S), archive=False)
    held = [Range(NEW_YEAR - S, NEW_YEAR + 1), Range(NEW_YEAR + 7 * S, NEW_YEAR + 7 * S + 1), ALWAYS]
    empty = [Range(NEW_YEAR + 7 * S + 1, NEW_YEAR + 8 * S), Range(NEW_YEAR + 50 * S, NEW_YEAR + 99 * S)]
    wanted = [FeedRange(TICKER, "tick", within) for within in (*held, *empty)]
    others = [FeedRange("A/B.BINANCE", "tick", ALWAYS), FeedRange(TICKER, "book", ALWAYS)]
    assert set(open_tables(lake.settings.tables()).having_rows([*wanted, *others])) == set(wanted[:3])


def test_a_quiet_feed_whose_newest_trade_was_deleted_does_not_count_as_unstored(lake):
    lake.fetch(BinanceWithFiles(_listed_at(NEW_YEAR, 1)), Range(NEW_YEAR, NEW_YEAR + 50 * S), archive=False)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        tables.order("one", Deletion(TICKER, "", 0, 0, ALWAYS.end_ns, NEW_YEAR + 60 * S))
    assert lake.trades() == []
    deleted = FeedRange(TICKER, "tick", Range(NEW_YEAR + 49 * S, NEW_YEAR + DAY))
    later = deleted._replace(within=Range(NEW_YEAR + 61 * S, NEW_YEAR + DAY))
    other = deleted._replace(ticker="A/B.BINANCE")
    assert open_tables(lake.settings.tables()).having_rows([deleted, later, other]) == [deleted]
