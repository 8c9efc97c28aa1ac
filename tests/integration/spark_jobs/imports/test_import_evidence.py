"""An import stores what a feed or a fetch stores, refuses contradictions, and counts what it leaves out."""

import gzip
import json
from decimal import Decimal

import pandas as pd
import pytest

from ingestors.exchanges.derivatives import make_derivative
from relay.errors import SettingsError
from relay.model.kinds.registry import BOOK, FUNDING, OPEN_INTEREST, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.venues import native_symbols
from relay.tables.reader import open_tables
from spark_jobs.imports.job import ImportRequest, import_files, run_import
from tests.integration.spark_jobs.imports.test_import_books import PERPETUAL, Lake
from tests.integration.spark_jobs.imports.test_import_kinds import LEVELS, missing, saved
from tests.support.exchanges.archives import MIDNIGHT, ArchiveLake, S
from tests.unit.relay.files.test_kinds import HOUR, TRADED, T, table

BYBIT = "BTC/USDT:USDT.BYBIT"
OTHERS = ("BTC/USD:BTC.BYBIT", "BTC/USDT.BYBIT", "BTC/USDT.OKX", PERPETUAL)


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def checked(folder, name, content, ticker=None):
    """Return the outcome of a dry run, which needs no tables."""
    path = folder / name
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return import_files(ImportRequest([path], ticker and parse_ticker(ticker)), None)


def usdm_capture(tenths, *, has_trades):
    """A quote every 100 ms, and perhaps a trade after every fifth."""
    lines = [f"wss://fstream.binance.com/stream <-> {T // 1_000}"]
    for n in tenths:
        head = {"s": "BTCUSDT", "E": T + 100 * n, "T": T + 100 * n}
        messages = [head | {"e": "bookTicker", "u": n + 1, "b": "5", "B": str(n + 1), "a": "6", "A": "1"}]
        if has_trades and n % 5 == 4:
            messages.append(head | {"e": "aggTrade", "a": n // 5 + 1, "p": "5", "q": "2", "m": True})
        lines += [f"{(T + 100 * n + 7) / 1_000:.3f}: {json.dumps(one, separators=(',', ':'))}" for one in messages]
    return "\n".join([*lines, ""])


@pytest.mark.parametrize(
    ("tenths", "has_trades", "reasons"),
    [
        ([*range(30), *range(330, 360)], False, ["quote silences of over 10 s, stored as gaps"]),
        ([*range(30), *range(50, 80)], True, ["quote silences in which numbered messages are missing, stored as gaps"]),
        ([*range(30), *range(80, 110)], False, []),
    ],
    ids=["long", "short with lost trades", "quiet"],
)
def test_quotes_do_not_bridge_a_hole_in_a_capture(tmp_path, tenths, has_trades, reasons):
    outcome = checked(tmp_path, "capture", usdm_capture(tenths, has_trades=has_trades))
    quotes = outcome.reports[0]
    assert (quotes.files[0].rows, quotes.gap_count) == (60, len(reasons))
    assert list(outcome.counts.get(PERPETUAL, ())) == reasons


def test_cuts_in_a_real_capture_are_gaps_of_its_quotes_and_its_single_trades_are_counted(tmp_path, recorded_data):
    kept = []
    first = 0.0
    with gzip.open(recorded_data / "books" / "binance-usdm-btcusdt-2024.gz", "rb") as lines:
        for line in lines:
            received = float(line.partition(b":")[0]) if line[:1].isdigit() else first
            first = first or received
            if received - first > 45:
                break
            if not (5 <= received - first < 7 or 10 <= received - first < 40):
                kept.append(line)
    outcome = checked(tmp_path, "capture", b"".join(kept))
    assert [one.gap_count for one in outcome.reports if one.files[0].kind == "quote"] == [2]
    [count] = [count for name, count in outcome.counts[PERPETUAL].items() if name.startswith("single trades")]
    assert count == sum(b'"e":"trade"' in line for line in kept) > 0


def test_what_no_adapter_reads_of_a_capture_is_counted(tmp_path):
    other = f'{T // 1_000 + 1}: {{"e":"kline","s":"BTCUSDT"}}\n{T // 1_000 + 1}: {{"result":null,"id":1}}\n'
    outcome = checked(tmp_path, "capture", usdm_capture(range(5), has_trades=False) + other + '"B":"7"}\n')
    assert outcome.counts[""] == {"messages of the channel kline": 1, "damaged lines": 1}


def test_a_captured_trade_has_the_values_of_a_live_one(lake):
    trade = {"T": T, "s": "BTCUSDT", "S": "Buy", "v": "0.5", "p": "7.25", "i": "a-1", "BT": False, "seq": 91}
    message = {"topic": "publicTrade.BTCUSDT", "type": "snapshot", "ts": T, "data": [trade]}
    text = f"wss://stream.bybit.com/v5/public/linear <-> {T // 1_000}\n{T // 1_000 + 1}: {json.dumps(message)}\n"
    lake.load(saved(lake, "capture", text))
    rows = lake.rows(TICK, BYBIT).select(["quote_amount", "sequence", "exchange_trade_id"]).to_pylist()
    assert rows == [{"quote_amount": Decimal("3.625"), "sequence": 91, "exchange_trade_id": "a-1"}]


@pytest.mark.parametrize("ticker", [BYBIT, *OTHERS])
def test_an_archives_trades_are_the_same_by_fetch_and_by_import(tmp_path, ticker):
    fetched = ArchiveLake(tmp_path / "fetched")
    imported = ArchiveLake(tmp_path / "imported")
    paths = []

    def keep(name, packed):
        paths.append(tmp_path / name)
        paths[-1].write_bytes(packed)
        return packed

    fetched.change = keep
    span = Range(MIDNIGHT + 3_600 * S, MIDNIGHT + 7_200 * S)
    fetched.fetch_missing(ticker, "tick", span)
    run_import(ImportRequest(paths, parse_ticker(ticker)), imported.settings.tables())
    names = ["time_ns", "price", "amount", "quote_amount", "taker_buy", "exchange_trade_id", "sequence"]
    ours, theirs = (one.rows(ticker, "tick").select(names).to_pylist() for one in (fetched, imported))
    assert ours == [row for row in theirs if span.start_ns <= row["time_ns"] < span.end_ns] != []
    if ticker == BYBIT:
        fetched.fetch_missing(ticker, "tick", Range(MIDNIGHT, MIDNIGHT + 86_400 * S))
        report = run_import(ImportRequest(paths[:1], parse_ticker(ticker)), fetched.settings.tables())
        assert report.counts == {"already stored": len(theirs)}


def test_a_quote_amount_that_no_column_holds_exactly_stays_null(lake):
    rows = ("0.0000000001,0.0000000001", "99999999999,99999999999", "0.5,0.25")
    text = table("time,price,amount", lambda n: f"{T + n},{rows[n]}", 3)
    lake.load(saved(lake, "a.csv", text), "--ticker", "A/B.OTHER")
    assert lake.rows(TICK, "A/B.OTHER")["quote_amount"].to_pylist() == [None, None, Decimal("0.125")]


@pytest.mark.parametrize(("error_us", "words"), [(7_000_000, "stored as gaps"), (-7_000_000, "dated by their receipt")])
def test_misdated_rows_of_a_book_are_counted(tmp_path, error_us, words):
    lines = LEVELS.splitlines(keepends=True)
    for at in (100, 200):
        time_us = (T + 500 * (at - 1)) * 1_000
        lines[at] = lines[at].replace(str(time_us), str(time_us + error_us), 1)
    outcome = checked(tmp_path, "book.csv", "".join(lines), PERPETUAL)
    assert [count for name, count in outcome.counts[PERPETUAL].items() if words in name] == [2]
    assert ("2 gaps between the rows are not covered" in outcome.lines()) == (error_us > 0)


def test_placeholders_are_missing_and_counted(lake):
    path = saved(lake, "oi.csv", table("time,open_interest", lambda n: f"{T + 300_000 * n},{'0E-8' if n == 1 else 7}"))
    with pytest.raises(SettingsError, match="leave out --complete"):
        lake.load(path, "--ticker", PERPETUAL, "--complete")
    report = lake.load(path, "--ticker", PERPETUAL)
    assert (report["added"], report["skipped"], report["gaps"]) == (3, {"rows with 0 in place of a value": 1}, 1)
    assert missing(lake, OPEN_INTEREST, T + 300_001, T + 300_001)
    text = table("time,mark_price,open_interest", lambda n: f"{T + n},5,{n}")
    [states] = checked(lake.folder, "states.csv", text, PERPETUAL).reports
    assert [row["open_interest"] for row in states.files[0].first_rows] == [None, "1", "2", "3"]
    assert states.skipped.total() == 1
    live = make_derivative(PERPETUAL, time_ns=1, received_ns=2, mark_price="5", open_interest="0.00")
    assert (live.mark_price, live.open_interest) == ("5", "")


def test_settlements_in_local_time_do_not_double_the_proved_ones(lake):
    head = "calc_time,funding_interval_hours,last_funding_rate"
    lake.load(saved(lake, "a.csv", table(head, lambda n: f"{T + 8 * n * HOUR},8,0.0001", 30)), "--ticker", PERPETUAL)
    local = saved(lake, "b.csv", table("time,funding_rate", lambda n: f"{T + (8 * n + 3) * HOUR},0.0001", 30))
    with pytest.raises(SettingsError, match=r"found 29 from 2024-01-01T03:00.*--timezone"):
        lake.load(local, "--ticker", PERPETUAL)
    special = table("time,funding_rate,is_special", lambda _: f"{T + HOUR},0.01,true", 1)
    assert lake.load(saved(lake, "c.csv", special), "--ticker", PERPETUAL)["added"] == 1
    assert lake.load(local, "--ticker", PERPETUAL, "--replace")["replaced"] == 29
    assert len(lake.rows(FUNDING, PERPETUAL)) == 32


@pytest.mark.parametrize(
    ("head", "cells"), [("open_interest", "{0}"), ("open,high,low,close,volume", "{0},{0},{0},{0},1")]
)
def test_rows_that_equal_the_stored_ones_of_another_hour_are_refused(lake, head, cells):
    def shifted(hours):
        text = table(f"time,{head}", lambda n: f"{T + hours * HOUR + 300_000 * n},{cells.format(100 + n)}", 100)
        return saved(lake, f"{hours}.csv", text)

    lake.load(shifted(0), "--ticker", PERPETUAL)
    with pytest.raises(SettingsError, match="equal those of 3:00 h earlier; check --timezone"):
        lake.load(shifted(3), "--ticker", PERPETUAL)


@pytest.mark.parametrize(("step_ms", "order"), [(300, 1), (300_000, 1), (300_000, -1)])
def test_daily_files_of_books_are_imported_one_after_another(lake, step_ms, order):
    def line(n, kind):
        data = {"s": "BTCUSDT", "b": [["5", str(n + 1)]], "a": [["6", "2"]], "u": 5_000 + n}
        times = {"ts": T + n * step_ms + 5, "cts": T + n * step_ms}
        return json.dumps({"topic": "orderbook.200.BTCUSDT", "type": kind, **times, "data": data}) + "\n"

    def day(first):
        deltas = (line(n, "delta") for n in range(first + 1, first + 11))
        return saved(lake, f"{first}.data", "".join([line(first, "snapshot"), *deltas, line(first + 10, "snapshot")]))

    days = [day(0), day(10)][::order]
    outcomes = [lake.load(path, "--ticker", BYBIT)["series"][0]["outcome"] for path in (*days, days[0])]
    assert outcomes == ["new", "new", "equal"]
    books = lake.books(BYBIT, [(T + n * step_ms) * 10**6 + 1 for n in (9, 10, 11)])
    assert [book.bids[0].amount for book in books] == [10, 11, 12]
    assert len(lake.rows(BOOK, BYBIT)) > 20


@pytest.mark.parametrize(
    ("ticker", "content"),
    [
        ("BTC/USDT.BYBIT", f"id,timestamp,price,volume,side\n1,{T},82529.9,0.0045,sell,0\n"),
        ("DOGE/USDT:USDT-260605.BYBIT", f"timestamp,symbol,side,size,price\n{T},DOGEUSDT-05JUN26,Buy,51,0.104\n"),
        ("BTC/USD:BTC-250926.BYBIT", f"timestamp,symbol,side,size,price\n{T},BTCUSDU25,Buy,51,90000\n"),
        ("BTC/USD:BTC-250704.DERIBIT", f"timestamp,symbol,side,size,price\n{T},BTC-4JUL25,Buy,50,90000\n"),
        ("BTC/USDT.OKX", f"trade_id/撮合id,side/交易方向,size/数量,price/价格,created_time/成交时间\n7,buy,4,5,{T}\n"),
    ],
)
def test_the_archives_own_names_and_headers_need_no_option(tmp_path, ticker, content):
    assert checked(tmp_path, "a.csv", content.encode("gbk"), ticker).reports[0].counts["added"] == 1


def test_deribits_saved_answers_keep_their_numbers_and_rates(tmp_path):
    def answer(name, result):
        return checked(tmp_path, name, json.dumps({"result": result}), "BTC/USD:BTC.DERIBIT").reports[0]

    trade = {"amount": 10.0, "direction": "sell", "instrument_name": "BTC-PERPETUAL", "price": 5.5, "timestamp": T}
    [file] = answer("a.json", {"trades": [trade | {"trade_id": "43", "trade_seq": 29}]}).files
    assert (file.first_rows[0]["id"], file.unread_columns) == (29, ["trade_id"])
    rates = [{"index_price": 5, "interest_1h": 2e-4, "interest_8h": 0.5, "timestamp": T + n * HOUR} for n in range(3)]
    report = answer("funding.json", rates)
    assert (report.files[0].first_rows[0]["rate"], report.is_unproved) == ("0.0002", False)
    with pytest.raises(SettingsError, match="--kind funding"):
        answer("b.json", rates)


def test_bars_and_trades_are_imported_by_one_command(lake):
    trades = saved(lake, "trades.csv", table("time,price,amount", lambda n: f"{T + n},10,2"))
    reports = lake.load(saved(lake, "bars.csv", TRADED), trades, "--ticker", PERPETUAL)["reports"]
    assert [(one["kind"], one["added"]) for one in reports] == [("bars", 4), ("trades", 4)]


def test_replace_keeps_the_settlements_that_a_file_merely_lacks(lake):
    head = "calc_time,funding_interval_hours,last_funding_rate"
    lake.load(saved(lake, "a.csv", table(head, lambda n: f"{T + 8 * n * HOUR},8,0.0001", 30)), "--ticker", PERPETUAL)
    hours = sorted([12, 100, *(8 * n for n in range(60) if not 10 <= n < 20)])
    text = table("time,funding_rate", lambda n: f"{T + hours[n] * HOUR},0.0001", len(hours))
    lake.load(saved(lake, "b.csv", text), "--ticker", PERPETUAL, "--replace")
    assert len(lake.rows(FUNDING, PERPETUAL)) == 62


def test_a_stablecoins_bars_are_not_taken_for_those_of_another_time_zone(lake):
    def bars(count, is_high):
        def row(n):
            return f"{T + 60_000 * n},1.0001,1.0002,1.0,{'1.0002' if is_high(n) else '1.0001'},5"

        return saved(lake, f"{count}.csv", table("time,open,high,low,close,volume", row, count))

    lake.load(bars(720, lambda n: n % 11 == 0), "--ticker", "USDC/USDT.BINANCE")
    assert lake.load(bars(1_440, lambda n: n % 11 == 0 and n > 130), "--ticker", "USDC/USDT.BINANCE")["added"] == 720


@pytest.mark.parametrize(
    ("ticker", "symbols"),
    [("GONE/USD:GONE.BYBIT", ["GONEUSD"]), ("GONE/USD:USD.BYBIT", []), ("GON/EUSD:EUSD.BYBIT", [])],
)
def test_a_mistyped_contract_does_not_get_anothers_name(ticker, symbols):
    assert list(native_symbols(parse_ticker(ticker))) == symbols


def bybit_trades(lake, numbers):
    """Two trades share each millisecond, and the file has tenths of it."""
    head = "timestamp,symbol,side,size,price,trdMatchID"
    rows = (f"{T // 1_000 + n // 2}.001{n % 2 * 4},BTCUSDT,Buy,1,{50 + n},a-{n}" for n in numbers)
    return saved(lake, "a.csv", "\n".join([head, *rows, ""]))


def test_a_file_extends_an_older_releases_import_with_finer_times(lake, monkeypatch):
    with monkeypatch.context() as older:
        older.setattr("spark_jobs.imports.intake.has_finer_times", lambda *_: False)
        lake.load(bybit_trades(lake, range(3, 9)), "--ticker", BYBIT)
    report = lake.load(bybit_trades(lake, range(20)), "--ticker", BYBIT)
    assert (report["added"], report["unchanged"]) == (14, 6)
    assert sorted(lake.rows(TICK, BYBIT)["price"].to_pylist()) == list(range(50, 70))


def test_files_that_are_cut_inside_a_millisecond_give_each_trade_once(lake):
    for numbers in (range(5), range(5, 9), range(2, 12)):
        lake.load(bybit_trades(lake, numbers), "--ticker", BYBIT)
    rows = lake.rows(TICK, BYBIT)
    assert rows["price"].to_pylist() == list(range(50, 62))
    assert len(set(rows["trade_number"].to_pylist())) == 12
    with pytest.raises(SettingsError, match="would double"):
        lake.load(bybit_trades(lake, [0, 1, 10, 11, 12]), "--ticker", BYBIT)


def test_so_do_files_without_ids_while_a_corrected_copy_is_still_told_from_a_neighbor(lake):
    def load(numbers, *options, first_price=None):
        prices = [first_price or 100 + numbers[0], *(100 + n for n in numbers[1:])]
        lines = [f"{T + 1 + n // 4 * 7},{price},1,buy" for n, price in zip(numbers, prices, strict=True)]
        path = lake.folder / "trades.csv"
        path.write_text("\n".join(["time,price,amount,side", *lines, ""]))
        report = lake.load(path, "--ticker", PERPETUAL, *options)
        return report["added"], report["unchanged"]

    assert [load(range(18)), load(range(18, 40))] == [(18, 0), (22, 0)]
    assert load(range(18, 40)) == (0, 22)
    load(range(18, 40), "--replace")
    assert load(range(18), first_price=7) == (0, 17)
    assert lake.rows(TICK, PERPETUAL).sort_by("trade_number")["price"].to_pylist() == list(range(100, 140))


@pytest.mark.parametrize(
    ("name", "head", "cells", "noun"),
    [
        ("trades.csv", "price,amount,side", "5,1,buy", "trades"),
        ("liquidations.csv", "price,amount,side", "5,1,buy", "liquidations"),
        ("quotes.csv", "bid_price,bid_amount,ask_price,ask_amount", "5,1,6,1", "quotes"),
        ("bars.csv", "open,high,low,close,volume", "5,5,5,5,1", "bars"),
    ],
)
def test_rows_in_time_that_is_proved_to_have_none_are_refused(lake, name, head, cells, noun):
    def load(minutes, *options):
        text = table(f"time,{head}", lambda n: f"{T + 60_000 * minutes[n]},{cells}", len(minutes))
        return lake.load(saved(lake, name, text), "--ticker", PERPETUAL, *options)

    # No silence is too long for liquidations.
    load([0, 1, 2, 200], *([] if noun == "liquidations" else ["--complete"]))
    with pytest.raises(SettingsError, match=f"no other {noun} in time that the tables prove.*--timezone.*--fill"):
        load([60, 61, 62])
    assert load([60, 61, 62], "--replace")["added"] == 3


def test_liquidations_that_another_route_has_stored_are_recognized(lake):
    def load(head, cells):
        text = table(f"time,price,amount,side{head}", lambda n: f"{T + n},5,{n + 1},buy{cells}")
        return lake.load(saved(lake, "liquidations.csv", text), "--ticker", PERPETUAL)

    load(",is_sample,local_timestamp", f",false,{T + 50}")
    report = load("", "")
    assert (report["added"], report["unchanged"]) == (0, 4)


def test_a_capture_proves_its_trades_without_ids_except_in_a_silence(lake):
    lines = [f"wss://stream.bybit.com/v5/public/linear <-> {T // 1_000}"]
    for second in (0, 1, 2, 30, 31, 32):
        trade = {"T": T + 1_000 * second, "s": "BTCUSDT", "S": "Buy", "v": "1", "p": "7", "i": f"a-{second}"}
        lines.append(f"{T // 1_000 + second}.1: {json.dumps({'topic': 'publicTrade.BTCUSDT', 'data': [trade]})}")
    outcome = import_files(ImportRequest([saved(lake, "capture", "\n".join(lines))], None), lake.settings)
    assert outcome.counts[BYBIT] == {"tick silences of over 10 s, stored as gaps": 1}
    [series] = open_tables(lake.settings).inventory(BYBIT)
    assert list(series.covered) == [Range(T * 10**6 + first * S + 1, T * 10**6 + (first + 2) * S) for first in (0, 30)]


@pytest.mark.parametrize("form", ["csv", "jsonl", "parquet"])
def test_cryptofeeds_trades_keep_their_times_of_receipt(lake, form):
    trade = {"exchange": "BINANCE", "symbol": "BTC-USDT", "side": "buy", "amount": 0.5, "price": 7.25}
    receipts = [T / 1_000 + 0.123456, T / 1_000 + 1.5, None]
    rows = [
        trade | {"id": n + 1, "timestamp": T / 1_000 + n, "receipt_timestamp": one} for n, one in enumerate(receipts)
    ]
    path = lake.folder / f"trades.{form}"
    frame = pd.DataFrame(rows)
    if form == "jsonl":
        path.write_text("\n".join(map(json.dumps, rows)))
    else:
        getattr(frame, f"to_{form}")(path, index=False)
    lake.load(path, "--ticker", "BTC/USDT.BINANCE")
    expected = [T * 10**6 + 123_456_000, T * 10**6 + 1_500_000_000, 0]
    assert lake.rows(TICK, "BTC/USDT.BINANCE")["received_ns"].to_pylist() == expected


def test_the_book_of_a_dated_future_of_bybit_needs_no_option(tmp_path):
    data = {"s": "DOGEUSDT-05JUN26", "b": [["0.104", "10"]], "a": [["0.105", "10"]], "u": 7}
    line = json.dumps({"topic": "orderbook.200.DOGEUSDT-05JUN26", "type": "snapshot", "ts": T, "cts": T, "data": data})
    [report] = checked(tmp_path, "a.data", line + "\n", "DOGE/USDT:USDT-260605.BYBIT").reports
    assert report.files[0].kind == "book"


@pytest.mark.parametrize("parts", [[(18, 40), (0, 18)], [(0, 17), (17, 40)], [(18, 40), (0, 40)], [(19, 40), (0, 19)]])
def test_trades_without_ids_keep_their_order_wherever_files_are_cut(lake, parts):
    for first, end in parts:
        lines = [f"{T + 1 + n // 4 * 7},{100 + n},1,buy" for n in range(first, end)]
        lake.load(saved(lake, "trades.csv", "\n".join(["time,price,amount,side", *lines, ""])), "--ticker", PERPETUAL)
    assert lake.rows(TICK, PERPETUAL).sort_by("trade_number")["price"].to_pylist() == list(range(100, 140))


def quote_file(lake, first, end):
    """Four quotes share each timestamp."""
    head = "update_id,best_bid_price,best_bid_qty,best_ask_price,best_ask_qty,transaction_time,event_time"
    lines = [f"{n + 1},{100 + n},1,{200 + n},1,{T + n // 4 * 700},{T + 3 + n // 4 * 700}" for n in range(first, end)]
    return saved(lake, f"{first}-{end}.csv", "\n".join([head, *lines, ""]))


@pytest.mark.parametrize("imports", [[[0], [1]], [[1], [0]], [[0, 1]]])
def test_files_of_quotes_may_be_cut_inside_a_millisecond(lake, imports):
    paths = quote_file(lake, 0, 18), quote_file(lake, 18, 40)
    for places in imports:
        lake.load(*(paths[at] for at in places), "--ticker", PERPETUAL)
    for path in paths:
        lines = import_files(ImportRequest([path], parse_ticker(PERPETUAL)), lake.settings).lines()
        assert any(line.endswith("Z, already stored") for line in lines)
    assert lake.rows(QUOTE, PERPETUAL).sort_by("number")["bid_price"].to_pylist() == list(range(100, 140))
    [series] = open_tables(lake.settings).inventory(PERPETUAL)
    cut_ns = (T + 2_800) * 10**6
    assert series.missing == [Range(cut_ns, cut_ns + 1)]


def test_files_that_share_a_quote_at_their_cut_are_refused(lake):
    paths = quote_file(lake, 0, 18), quote_file(lake, 17, 40)
    with pytest.raises(SettingsError, match="would be doubled"):
        lake.load(*paths, "--ticker", PERPETUAL)
    lake.load(paths[0], "--ticker", PERPETUAL)
    with pytest.raises(SettingsError, match="found 1 stored rows"):
        lake.load(paths[1], "--ticker", PERPETUAL)
    lake.load(paths[1], "--ticker", PERPETUAL, "--replace")
    assert lake.rows(QUOTE, PERPETUAL).sort_by("number")["bid_price"].to_pylist() == list(range(100, 140))


@pytest.mark.parametrize("form", ["capture", "archive", "table"])
def test_a_book_that_is_lost_until_its_file_ends_has_a_hole_in_the_inventory(lake, form):
    """The fifth of ten updates is missing."""
    lines = {
        "capture": [f"wss://stream.bybit.com/v5/public/linear <-> {T // 1_000}"],
        "archive": [],
        "table": ["exchange,symbol,timestamp,local_timestamp,is_snapshot,side,price,amount"],
    }[form]
    for n in range(10):
        time_ms = T + 1_000 * n
        data = {"s": "BTCUSDT", "b": [["5", str(n + 1)]], "a": [["6", "2"]], "u": 5_000 + n, "seq": n + 1}
        head = {"topic": "orderbook.200.BTCUSDT", "type": "delta" if n else "snapshot", "ts": time_ms}
        text = json.dumps(head | {"data": data, "cts": time_ms}, separators=(",", ":"))
        if form == "table":
            price = "x" if n == 4 else 5
            lines.append(f"bybit,BTCUSDT,{time_ms}000,{time_ms}000,{str(not n).lower()},bid,{price},{n + 1}")
        elif n != 4:
            lines.append(f"{time_ms // 1_000}.0: {text}" if form == "capture" else text)
    path = saved(lake, "book", "\n".join([*lines, ""]))
    ticker = None if form == "capture" else parse_ticker(BYBIT)
    import_files(ImportRequest([path], ticker, skip_bad_rows=form == "table"), lake.settings)
    [series] = open_tables(lake.settings).inventory(BYBIT, kind="book")
    assert series.missing == [Range((T + 3_000) * 10**6, (T + 9_000) * 10**6)]


def test_a_complete_file_with_whole_seconds_may_begin_within_its_first_second(lake):
    first_ms = T + 61_000
    path = saved(lake, "part.csv", table("time,price,amount", lambda n: f"{first_ms + 1_000 * n},5,1"))
    lake.load(path, "--ticker", PERPETUAL, "--complete")
    [hole] = missing(lake, TICK, first_ms, first_ms + 2_000)
    assert (hole.start_ns, hole.end_ns) == (first_ms * 10**6, first_ms * 10**6 + S)
