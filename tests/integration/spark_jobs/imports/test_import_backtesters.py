"""Files of a NautilusTrader catalog, and of hftbacktest's collector."""

import gzip
import json
from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import SettingsError
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from spark_jobs.imports.job import ImportRequest, import_files
from spark_jobs.imports.stored_books import book_before
from tests.integration.spark_jobs.imports.test_import_books import BTC, PERPETUAL, T0_US, Lake
from tests.integration.spark_jobs.imports.test_import_contracts import values

T0_NS, T0_MS, SECOND = T0_US * 1_000, T0_US // 1_000, 10**9
PRICE = Decimal("42000.1")


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def fixed(*numbers, width=16):
    units = [int(Decimal(one).scaleb(16 if width == 16 else 9)) for one in numbers]
    return pa.array([one.to_bytes(width, "little") for one in units], pa.binary(width)) if width else units


def catalog(folder, seconds, columns, *, delay_ns=5_001, **metadata):
    times = [T0_NS + one * SECOND for one in seconds]
    clocks = {"ts_event": times, "ts_init": [one + delay_ns for one in times]}
    metadata = {"instrument_id": "BTCUSDT.BINANCE", "price_precision": "1", "size_precision": "3"} | metadata
    columns = columns | {name: pa.array(own, pa.uint64()) for name, own in clocks.items()}
    pq.write_table(pa.table(columns, metadata=metadata), folder / "part-0.parquet")
    return folder / "part-0.parquet"


@pytest.mark.parametrize("width", [16, 8, 0])
def test_quotes_of_a_catalog_are_exact_in_every_encoding(lake, width):
    numbers = {"bid_price": PRICE, "ask_price": 42001, "bid_size": "0.001000001", "ask_size": 2}
    path = catalog(lake.folder, [0], {name: fixed(one, width=width) for name, one in numbers.items()})
    with pytest.raises(SettingsError, match=r"found one of 'BTCUSDT\.BINANCE'"):
        lake.load(path, "--ticker", PERPETUAL)
    lake.load(path, "--ticker", BTC)
    found = values(lake, QUOTE, BTC, "bid_price", "bid_amount", "time_ns", "received_ns")
    assert found == [(PRICE, Decimal("0.001"), T0_NS, T0_NS + 5_001)]


ONE_QUOTE = {"bid_price": fixed(1), "ask_price": fixed(2), "bid_size": fixed(1), "ask_size": fixed(1)}


@pytest.mark.parametrize("symbol", ["BTCUSDT", "BTCUSDT.BINANCE"])
def test_the_user_can_insist_on_an_instrument_with_or_without_its_venue(lake, symbol):
    lake.load(catalog(lake.folder, [0], ONE_QUOTE), "--ticker", PERPETUAL, "--symbol", symbol)
    assert len(lake.rows(QUOTE, PERPETUAL)) == 1


@pytest.mark.parametrize("text", ["soon", "2/1", "1/" + "9" * 19])
def test_a_damaged_list_of_holes_is_refused(tmp_path, text):
    with pytest.raises(SettingsError, match="START/END"):
        MarketFile(catalog(tmp_path, [0], ONE_QUOTE, market_relay_missing=text), parse_ticker(BTC))


def test_trades_of_a_catalog_keep_their_side_and_receipt(lake):
    columns = {"price": fixed(1, 1, 1), "size": fixed(1, 1, 1), "aggressor_side": [0, 1, 2], "trade_id": list("567")}
    path = catalog(lake.folder, [0, 0, 0], columns, instrument_id="BTCUSDT-PERP.BINANCE")
    with pytest.raises(SettingsError, match="id=trade_id"):
        lake.load(path, "--ticker", PERPETUAL)
    lake.load(path, "--ticker", PERPETUAL, "--columns", "id=trade_id")
    assert values(lake, TICK, PERPETUAL, "trade_number", "taker_buy") == [(5, None), (6, True), (7, False)]
    assert set(values(lake, TICK, PERPETUAL, "received_ns")) == {(T0_NS + 5_001,)}


@pytest.mark.parametrize(("delay_s", "stated", "start_s"), [(0, "", 0), (60, "", 60), (0, "start", 60)])
def test_a_bar_of_a_catalog_is_dated_by_its_end_unless_something_says_otherwise(tmp_path, delay_s, stated, start_s):
    columns = dict.fromkeys(("open", "high", "low", "close", "volume"), fixed(2))
    path = catalog(
        tmp_path, [60], columns, delay_ns=delay_s * SECOND, bar_type="BTCUSDT.BINANCE-1-MINUTE-LAST-EXTERNAL"
    )
    file = MarketFile(path, parse_ticker(BTC), ReadOptions(bar_time=stated))
    assert (file.read()["time"].to_pylist(), file.period_seconds) == ([T0_NS + start_s * SECOND], 60)


def test_deltas_of_a_catalog_make_a_book_unless_they_are_single_orders(lake):
    seconds = [0, 0, 0, 0, 1, 2]
    columns = {"action": [4, 1, 1, 1, 3, 2], "side": [0, 1, 1, 2, 1, 2], "price": fixed(0, 100, 99, 101, 100, 101)}
    columns |= {"size": fixed(0, 1, 1, 1, 1, 2), "order_id": [0] * 6, "flags": [0] * 6}
    lake.load(catalog(lake.folder, seconds, columns), "--ticker", BTC)
    assert lake.bids(0.5, 1.5) == [[100, 99], [99]]
    with pytest.raises(SettingsError, match="single orders"):
        lake.load(catalog(lake.folder, seconds, columns | {"order_id": list(range(6))}), "--ticker", BTC)


def test_the_padding_of_a_catalogs_depth_is_no_level(lake):
    columns = {"bid_price_0": 100, "ask_price_0": 101, "bid_size_0": 1, "ask_size_0": 1}
    columns |= {name.replace("0", "1"): 0 for name in columns}
    lake.load(catalog(lake.folder, [0, 1], {name: fixed(one, one) for name, one in columns.items()}), "--ticker", BTC)
    assert lake.bids(0) == [[100]]


def collected(folder, messages):
    lines = (
        f"{T0_NS + (at + 9) * 10**6} {json.dumps(one, separators=(',', ':'))}\n" for at, one in enumerate(messages)
    )
    (folder / "btcusdt.gz").write_bytes(gzip.compress("".join(lines).encode()))
    return folder / "btcusdt.gz"


def streamed(stream, event, at, **fields):
    return {
        "stream": f"btcusdt@{stream}",
        "data": {"e": event, "E": T0_MS + at, "T": T0_MS + at, "s": "BTCUSDT"} | fields,
    }


def test_collected_single_trades_of_a_contract_prove_no_time_across_a_missing_id(tmp_path):
    sorts = dict.fromkeys((1, 2, 3, 4, 6, 7, 8), "MARKET") | {2: "INSURANCE_FUND"}
    trades = [streamed("trade", "trade", at, t=at, p="100", q="1", X=sort, m=True) for at, sort in sorts.items()]
    [report] = import_files(ImportRequest([collected(tmp_path, trades)], None), None).reports
    [file] = report.files
    assert (report.ticker, file.rows, file.first_rows[0]["id"], len(file.proved)) == (PERPETUAL, 6, None, 2)


def test_the_command_stores_a_collected_file_of_single_trades(lake):
    trades = [streamed("trade", "trade", at, t=at, p="100", q="1", X="MARKET", m=True) for at in range(1, 21)]
    lake.load(collected(lake.folder, trades))
    assert values(lake, TICK, PERPETUAL, "price", "taker_buy") == [(100, False)] * 20


def test_single_trades_beside_aggregates_are_counted_as_skipped(tmp_path):
    single = streamed("trade", "trade", 1, t=7, p="100", q="1", X="MARKET", m=True)
    aggregate = streamed("aggTrade", "aggTrade", 1, a=3, f=7, l=7, p="100", q="1", m=True)
    outcome = import_files(ImportRequest([collected(tmp_path, [single, aggregate])], None), None)
    assert outcome.reports[0].files[0].rows == 1
    assert [count for name, count in outcome.counts[PERPETUAL].items() if "single trades skipped" in name] == [1]


def test_a_collected_book_of_binance_starts_from_the_snapshot_among_its_messages(lake):
    deltas = [streamed("depth@100ms", "depthUpdate", at, U=at, u=at, b=[[f"10{at}", "1"]], a=[]) for at in (1, 2, 3)]
    snapshot = {"lastUpdateId": 1, "bids": [["101", "1"]], "asks": [["200", "1"]]}
    lake.load(collected(lake.folder, [deltas[0], snapshot, *deltas[1:]]))
    assert lake.bids(0.0025) == [[102, 101]]


def test_the_deepest_collected_book_of_bybit_is_stored(lake):
    def whole(depth):
        data = {"s": "BTCUSDT", "b": [["100", "1"]], "a": [["101", "1"]], "u": 5, "seq": 5}
        return {"topic": f"orderbook.{depth}.BTCUSDT", "type": "snapshot", "ts": T0_MS, "data": data}

    lake.load(collected(lake.folder, [whole(50), whole(500)]))
    assert values(lake, BOOK, "BTC/USDT:USDT.BYBIT", "kind", "depth")[0] == ("SNAPSHOT", 500)


@pytest.mark.parametrize("messages", [[{"stream": "btcusdt@trade"}, {"stream": "ethusdt@trade"}], [{"other": 1}]])
def test_a_collected_file_that_no_adapter_reads_is_named_as_such(tmp_path, messages):
    with pytest.raises(SettingsError, match="hftbacktest's collector"):
        import_files(ImportRequest([collected(tmp_path, messages)], None), None)


def collected_book(folder, name, steps):
    """Return a collector's file of Binance's depth updates, ten a second. Only the first step has a snapshot."""
    lines = []
    for step in steps:
        times = {"E": T0_MS + 100 * step, "T": T0_MS + 100 * step}
        ids = {"U": 10 * step + 1, "u": 10 * step + 10, "pu": 10 * step}
        change = {"e": "depthUpdate", **times, "s": "BTCUSDT", **ids, "b": [["99.0", str(step)]], "a": []}
        messages = [{"stream": "btcusdt@depth@0ms", "data": change}]
        if step == 1:
            messages.append({"lastUpdateId": 15, **times, "bids": [["99.0", "1"]], "asks": [["101.0", "1"]]})
        lines += [f"{times['E'] * 10**6 + 5} {json.dumps(one, separators=(',', ':'))}\n" for one in messages]
    (folder / name).write_text("".join(lines))
    return folder / name


@pytest.mark.parametrize("groups", [[(0, 1)], [(0,), (1,)]], ids=["one import", "two imports"])
def test_a_book_continues_in_the_collectors_next_file(lake, groups):
    paths = [collected_book(lake.folder, "first", range(1, 11)), collected_book(lake.folder, "next", range(11, 21))]
    for group in [*groups, *groups]:
        import_files(ImportRequest([paths[at] for at in group], None), lake.settings)
    assert [kind for (kind,) in values(lake, BOOK, PERPETUAL, "kind")].count("DELTA") == 20
    within = Range(T0_NS + 2 * 10**8, T0_NS + 2 * SECOND)
    with closing(open_tables(lake.settings)) as tables:
        assert tables.proved_of([FeedRange(PERPETUAL, BOOK.name, within)]) == [[within]]
        book = book_before(tables.snapshot(BOOK), PERPETUAL, T0_NS + 15 * 10**8 + 1)
    assert (book.sequence, book.levels.counts) == (160, (1, 1))


def test_a_next_file_that_lacks_an_update_gets_no_book_and_the_loss_is_reported(lake):
    paths = [collected_book(lake.folder, "first", range(1, 11)), collected_book(lake.folder, "next", range(12, 21))]
    counts = import_files(ImportRequest(paths, None), lake.settings).counts[PERPETUAL]
    assert counts["books whose ids do not continue the last file, unknown until a snapshot"] == 1
    assert counts["books without a snapshot"] == 1
    assert [kind for (kind,) in values(lake, BOOK, PERPETUAL, "kind")].count("DELTA") == 10


@pytest.mark.parametrize(("first_step", "updates"), [(11, 20), (12, 10)])
def test_a_book_continues_in_the_next_table_of_levels_only_if_its_ids_do(lake, first_step, updates):
    header = "received_time,event_time,event_type,side,price,quantity,final_update_id,prev_final_update_id\n"
    snapshot = "".join(f"{T0_NS + 5},{T0_MS},snapshot,{level},1,0,\n" for level in ("bid,99", "ask,101"))

    def rows(steps):
        times = {step: f"{T0_NS + step * 10**8 + 5},{T0_MS + 100 * step}" for step in steps}
        return "".join(f"{at},update,bid,99,{step + 1},{10 * step},{10 * step - 10}\n" for step, at in times.items())

    paths = [lake.folder / "first.csv", lake.folder / "next.csv"]
    paths[0].write_text(header + snapshot + rows(range(1, 11)))
    paths[1].write_text(header + rows(range(first_step, 21)))
    counts = import_files(ImportRequest(paths, parse_ticker(PERPETUAL)), lake.settings).counts[PERPETUAL]
    assert [kind for (kind,) in values(lake, BOOK, PERPETUAL, "kind")].count("DELTA") == updates
    assert counts["updates before the first snapshot, skipped"] == (0 if updates == 20 else 9)
