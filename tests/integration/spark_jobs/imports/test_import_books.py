"""Captures and Tardis's files become stored books that equal the expected ones, and the batch jobs read them."""

import gzip
import json
from bisect import bisect_right
from contextlib import closing
from decimal import Decimal
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import tomlkit
from click.testing import CliRunner

from relay.errors import SettingsError
from relay.model.books.updates import update_pages
from relay.model.kinds.registry import BOOK, LIQUIDATION, QUOTE, TICK
from relay.model.ranges import Range, intersect
from relay.model.times import format_ns
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.store.bulk import BulkWriter
from relay.tables.upkeep.deletion import TableDeleter
from relay_client.common.files import write_batches
from relay_client.export.tardis import tardis_batches
from spark_jobs import cli
from spark_jobs.imports.cli import command
from spark_jobs.upkeep.deletion.cli import command as delete_command
from tests.support.feeds.books import expected_books, levels_of, stored_books
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import lake_in

BTC, T0_US, ALWAYS = "BTC/USDT.BINANCE", 1_750_003_190_000_000, Range(0, 2**62)
PERPETUAL = "BTC/USDT:USDT.BINANCE"
HEAD = "exchange,symbol,timestamp,local_timestamp"


class Lake:
    def __init__(self, folder):
        self.folder, self.settings = folder, lake_in(folder)
        copied_tables(self.settings)
        job = {"catalog_uri": self.settings.catalog_uri, "warehouse": self.settings.warehouse}
        (folder / "relay.toml").write_text(tomlkit.dumps({"job": job}))

    def run(self, group, *arguments):
        arguments = [*map(str, arguments), "--config", str(self.folder / "relay.toml"), "--json"]
        result = CliRunner().invoke(group, arguments, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    def load(self, *arguments):
        return self.run(command, *arguments)

    def increments(self, rows, *options, symbol="BTCUSDT"):
        """Each row is exchange and local seconds, then the rest."""
        lines = [f"binance,{symbol},{T0_US + a * 10**6},{T0_US + b * 10**6},{rest}" for a, b, rest in rows]
        (path := self.folder / "book.csv").write_text("\n".join([f"{HEAD},is_snapshot,side,price,amount", *lines]))
        return self.load(path, "--ticker", BTC, *options)

    def books(self, ticker, times, depth=0, *, is_cut=True):
        snapshot = open_tables(self.settings).snapshot(BOOK)
        return stored_books(
            lambda span, columns: snapshot.page(ticker, span, 1_000, columns), times, depth, is_cut=is_cut
        )

    def bids(self, *seconds):
        books = self.books(BTC, [(T0_US + int(one * 10**6)) * 1_000 for one in seconds])
        return [book and [level.price for level in book.bids] for book in books]

    def rows(self, kind, ticker):
        return open_tables(self.settings).read_records(kind, [ticker], within=ALWAYS)


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def check_expected(lake, path, stored_as=None):
    for ticker, time_ns, levels, counts in expected_books(path):
        # The expected books have every level of the file, also those beyond the snapshot's range.
        [book] = lake.books(stored_as or ticker, [time_ns], is_cut=False)
        assert book, (ticker, time_ns)
        assert tuple(side[:10] for side in levels_of(book)) == levels, (ticker, time_ns)
        assert counts in (None, [len(book.bids), len(book.asks)])


@pytest.mark.parametrize(
    ("name", "checksums", "trades"),
    [
        ("kraken-v2-btcusd-2023", 510, 0),
        ("kraken-v1-2021", 2_308, None),
        ("coinbase-advanced-btc-usd-2026", 0, None),
        pytest.param("coinbase-exchange-2021", 0, 107, marks=pytest.mark.release),
        ("binance-spot-btcusdt-2024", 0, 19_904),
        ("okx-2022", 191, 70),
        ("binance-usdm-alts-2021", 0, None),
        pytest.param("binance-usdm-btcusdt-2024", 0, None, marks=pytest.mark.release),
        ("bybit-linear-2026", 0, None),
        ("bybit-spot-2026", 0, 11),
        ("deribit-options-2021-07", 0, 0),
        ("hyperliquid-btc-2025", 0, 32),
    ],
)
def test_a_capture_gives_its_expected_books(lake, recorded_data, name, checksums, trades):
    report = lake.load(recorded_data / "books" / f"{name}.gz")
    check_expected(lake, recorded_data / "books" / f"{name}.expected.json")
    counts = report["counts"].values()
    assert sum(one.get("checksums that agree", 0) for one in counts) == checksums
    assert not [name for one in counts for name in one if "lost" in name or "unreadable" in name]
    assert trades in (None, sum(len(lake.rows(TICK, ticker)) for ticker in report["counts"] if ticker))
    if name.startswith("binance-spot"):
        # The exchange's own quotes say where the rebuilt best bid is wrong. It must be marked there.
        quotes = lake.rows(QUOTE, BTC).select(["sequence", "bid_price"]).to_pydict()
        best = dict(zip(*quotes.values(), strict=True))
        books = lake.books(BTC, sorted(set(lake.rows(BOOK, BTC)["time_ns"].to_pylist())), 1)
        known = [book for book in books if book.bids and book.sequence in best]
        assert known
        assert all(book.bids[0].price == best[book.sequence] for book in known)
        assert sum(not book.is_complete for book in books) == 918
        assert not any(book.is_complete for book in books if book.sequence in (50093478174, 50093480542))


def test_an_altered_capture_has_a_gap_from_its_wrong_checksum_on(lake, recorded_data):
    lines = gzip.decompress((recorded_data / "books" / "kraken-v2-btcusd-2023.gz").read_bytes()).splitlines(True)
    lines[200] = lines[200].replace(b'"checksum":', b'"checksum":1')
    (path := lake.folder / "altered.gz").write_bytes(gzip.compress(b"".join(lines)))
    report = lake.load(path, "--depth", 10, "--price-decimals", 1, "--amount-decimals", 8)
    assert any("checksum" in name and "lost" in name for name in report["counts"]["BTC/USD.KRAKEN"])
    times = [
        time_ns for _, time_ns, *_ in expected_books(recorded_data / "books" / "kraken-v2-btcusd-2023.expected.json")
    ]
    assert [book is not None for book in lake.books("BTC/USD.KRAKEN", times)] == [True, True, False, False, False]


def test_a_lost_update_in_an_okx_capture_without_sequence_numbers_fails_its_checksum(lake, recorded_data):
    lines = gzip.decompress((recorded_data / "books" / "okx-2022.gz").read_bytes()).splitlines(True)
    lines.remove(next(line for line in lines if b'"instId":"BTC-USDT"},"action":"update"' in line))
    (path := lake.folder / "altered.gz").write_bytes(gzip.compress(b"".join(lines)))
    counts = lake.load(path, "--dry-run")["counts"]["BTC/USDT.OKX"]
    assert any("checksum" in name and "lost" in name for name in counts)


def test_a_late_update_in_an_okx_capture_without_sequence_numbers_ends_the_book(lake, recorded_data):
    """The later update overwrites what the earlier one changes among the best levels, so both checksums agree."""
    lines = gzip.decompress((recorded_data / "books" / "okx-2022.gz").read_bytes()).splitlines(True)
    early, late = [at for at, line in enumerate(lines) if b'"instId":"UNI-USD-SWAP"},"action"' in line][37:39]
    lines[early], lines[late] = lines[late], lines[early]
    (path := lake.folder / "altered.gz").write_bytes(gzip.compress(b"".join(lines)))
    counts = lake.load(path, "--dry-run")["counts"]["UNI/USD:UNI.OKX"]
    assert (counts["checksums that agree"], counts["book invalidated"]) == (38, 1)


def test_a_late_snapshot_does_not_replace_a_newer_one_and_no_level_outlives_its_snapshot(lake):
    def line(second, price):
        levels = [[{"px": str(price), "sz": "1", "n": 1}], [{"px": "99", "sz": "1", "n": 1}]]
        data = {"coin": "BTC", "time": T0_US // 1_000 + second * 1_000, "levels": levels}
        return f"{T0_US // 10**6 + 9}: " + json.dumps({"channel": "l2Book", "data": data}, separators=(",", ":"))

    lines = [f"wss://api.hyperliquid.xyz/ws <-> {T0_US // 10**6}", line(0, 5), line(2, 7), line(1, 6), line(4, 4)]
    (path := lake.folder / "late.gz").write_bytes(gzip.compress("\n".join(lines).encode()))
    [ticker] = lake.load(path)["counts"]
    books = lake.books(ticker, [T0_US * 1_000 + second * 10**9 for second in (0, 3, 4)])
    assert [[level.price for level in book.bids] for book in books] == [[5], [7], [4]]


def test_tardis_files_give_their_expected_books_and_quotes(lake, recorded_data):
    folder = recorded_data / "books"
    for expected in folder.glob("tardis-*.expected.json"):
        [ticker] = json.loads(expected.read_text())["tickers"]
        lake.load(folder / expected.name.replace("expected.json", "csv.gz"), "--ticker", ticker)
        check_expected(lake, expected)
    lake.load(folder / "tardis-real-binance-futures_book_snapshot_5_BTCUSDT.csv.gz", "--ticker", PERPETUAL)
    assert [len(side) for side in levels_of(lake.books(PERPETUAL, [1598918403888000000])[0])] == [5, 5]
    lake.load(folder / "tardis-real-huobi-dm-swap_quotes_BTC-USD.csv.gz", "--ticker", "BTC/USD.HTX")
    assert lake.rows(QUOTE, "BTC/USD.HTX")["ask_price"][0].as_py() == Decimal("8629.3")


ROWS = [
    (0, 0, "false,bid,1,1"),
    (1, 1, "true,bid,10,1"),
    (1, 1, "true,ask,20,1"),
    (2, 2, "false,bid,11,1"),
    (2, 3, "false,bid,12,1"),
    (5, 5, "false,bid,10,0"),
    (8, 8, "true,bid,7.5,1"),
    (9, 9, "true,bid,6,1"),
    (9, 9, "true,ask,8,1"),
    (20, 20, "false,bid,7,1"),
]


def test_a_later_snapshot_clears_the_book_after_a_gap_and_rows_are_grouped_by_their_local_time(lake):
    report = lake.increments(ROWS)
    assert report["counts"][BTC]["updates before the first snapshot, skipped"] == 1
    assert lake.bids(0, 1, 2, 5, 6, 8.5, 9) == [None, [10], [12, 11, 10], [12, 11], None, [7.5], [6]]
    assert lake.rows(BOOK, BTC)["kind"].to_pylist().count("DELTA") == 4


def test_a_second_import_changes_nothing_and_other_rows_need_replace(lake):
    lake.increments(ROWS)
    assert lake.increments(ROWS)["series"][0]["outcome"] == "equal"
    changed = [*ROWS[:-1], (20, 20, "false,bid,7,2")]
    with pytest.raises(SettingsError, match="--replace"):
        lake.increments(changed)
    count = len(lake.rows(BOOK, BTC))
    assert lake.increments(changed, "--replace")["series"][0]["outcome"] == "replaced"
    assert (len(lake.rows(BOOK, BTC)), lake.books(BTC, [(T0_US + 20 * 10**6) * 1_000])[0].bids[0].amount) == (count, 2)


def day_file(lake, name, first, layout="is_snapshot,side,price,amount", rests=("true,bid,5,1", "false,bid,6,1")):
    lines = [f"binance,BTCUSDT,{(at := T0_US + (first + 2 * n) * 10**6)},{at},{rest}" for n, rest in enumerate(rests)]
    (path := lake.folder / f"{name}.csv").write_text("\n".join([f"{HEAD},{layout}", *lines]))
    return path


def test_rows_between_two_files_stay_and_a_longer_list_adds_only_its_new_files(lake):
    first, second, third, fourth = (day_file(lake, at, at) for at in (0, 10, 20, 30))
    lake.load(second, "--ticker", BTC)
    lake.load(first, third, "--ticker", BTC, "--replace")
    report = lake.load(first, second, third, fourth, "--ticker", BTC)
    assert [one["outcome"] for one in report["series"]] == ["equal", "equal", "equal", "new"]
    assert lake.bids(2, 5, 10, 12, 22, 32) == [[6, 5], None, [5], [6, 5], [6, 5], [6, 5]]


SNAPSHOTS = "asks[0].price,asks[0].amount,bids[0].price,bids[0].amount"
QUOTES = "ask_amount,ask_price,bid_price,bid_amount"


def timed_file(lake, name, layout, rows):
    """Each row is exchange and local seconds, then the rest."""
    lines = [f"binance,BTCUSDT,{T0_US + round(a * 10**6)},{T0_US + round(b * 10**6)},{rest}" for a, b, rest in rows]
    (path := lake.folder / f"{name}.csv").write_text("\n".join([f"{HEAD},{layout}", *lines]))
    return path


def test_a_long_silence_between_whole_books_or_quotes_is_a_gap(lake):
    for layout in (SNAPSHOTS, QUOTES):
        path = timed_file(lake, "silent", layout, [(at, at, f"99,1,{at + 1},1") for at in (0, 10, 21, 22)])
        assert lake.load(path, "--ticker", BTC)["counts"][BTC]["silences of over 10 s, stored as gaps"] == 1
    assert lake.bids(9, 10, 11, 20, 21.5) == [[1], [11], None, None, [22]]
    numbers = sorted(lake.rows(QUOTE, BTC)["number"].to_pylist())
    assert [number - numbers[0] for number in numbers] == [0, 1, 3, 4]


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
@pytest.mark.parametrize(("kind", "layout"), [(BOOK, SNAPSHOTS), (QUOTE, QUOTES)])
def test_days_whose_exchange_times_overlap_at_midnight_leave_each_other_alone(lake, order, kind, layout):
    days = [[(0, 0, "99,1,1,1"), (8.998, 8.999, "99,1,2,1")], [(8.997, 9.001, "99,1,3,1"), (18, 18, "99,1,4,1")]]
    paths = [timed_file(lake, at, layout, rows) for at, rows in enumerate(days)]

    def outcomes(*arguments):
        return [one["outcome"] for one in lake.load(*arguments, "--ticker", BTC)["series"]]

    assert outcomes(paths[order[0]]) == ["new"]
    assert outcomes(*paths) == [("equal", "new")[at] for at in order]
    count, rows = len(lake.rows(kind, BTC)), days[order[0]]
    timed_file(lake, order[0], layout, [(*row[:2], row[2] + "0") for row in rows])
    assert outcomes(paths[order[0]], "--replace") == ["replaced"]
    assert (outcomes(*paths), len(lake.rows(kind, BTC))) == (["equal", "equal"], count)
    assert kind is QUOTE or lake.bids(8, 9, 18) == [[1], [3], [4]]


@pytest.mark.parametrize("lag", [-0.007, 0.007])
@pytest.mark.parametrize("seconds", [(2, 3, 4), (3,)])
def test_a_replacement_doubles_no_edge_that_was_received_at_another_time(lake, seconds, lag):
    everything = (1, 2, 3, 4, 5)
    recorded = [(second, second + 0.08, f"99,9,8,{second}") for second in everything]
    lake.load(timed_file(lake, "recorded", QUOTES, recorded), "--ticker", BTC)
    parsed = [(second, second + 0.08 + lag, f"99,9,8,{second}") for second in seconds]
    path = timed_file(lake, "parsed", QUOTES, parsed)
    assert lake.load(path, "--ticker", BTC)["series"][0]["outcome"] == "equal"
    assert lake.load(path, "--ticker", BTC, "--replace")["series"][0]["outcome"] == "replaced"
    assert sorted(lake.rows(QUOTE, BTC)["bid_amount"].to_pylist()) == list(everything)


def liquidation_files(lake):
    """Return a file that ends with a liquidation, and one that begins with it, but has received it 7 ms later."""
    files = (
        [(5, 5.1, ",sell,1,1"), (9.9, 9.996, ",sell,1,2")],
        [(9.9, 10.003, ",sell,1,2"), (15, 15.1, ",sell,1,3")],
    )
    paths = [timed_file(lake, f"liquidations-{at}", "id,side,price,amount", rows) for at, rows in enumerate(files)]
    for path in paths:
        path.write_text(path.read_text().replace("binance,", "binance-futures,"))
    return paths


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_liquidation_at_the_edge_of_two_sites_files_is_not_doubled(lake, order):
    paths = liquidation_files(lake)
    first, second = (paths[at] for at in order)
    options = "--ticker", PERPETUAL, "--kind", LIQUIDATION.name
    with pytest.raises(SettingsError, match="would be doubled"):
        lake.load(first, second, *options)
    lake.load(first, *options)
    with pytest.raises(SettingsError, match="pass --replace"):
        lake.load(second, *options)
    lake.load(second, *options, "--replace")
    assert sorted(lake.rows(LIQUIDATION, PERPETUAL)["amount"].to_pylist()) == [1, 2, 3]


def test_a_replacement_does_not_double_the_only_recorded_liquidation(lake):
    recorded = feed_rows(LIQUIDATION.name, [PERPETUAL], [(T0_US + 10**6) * 1_000], T0_US)
    [row] = recorded.to_pylist()
    recorded = pa.Table.from_pylist([row | {"position_side": "long", "is_sample": True}], recorded.schema)
    writer = BulkWriter(lake.settings)
    view = writer.view(LIQUIDATION.storage.table, PERPETUAL)
    writer.commit(view, view.write(recorded))
    path = timed_file(lake, "liquidations", "id,side,price,amount", [(1, 1.1, ",sell,1,1"), (30, 30.1, ",sell,1,2")])
    path.write_text(path.read_text().replace("binance,", "binance-futures,"))
    lake.load(path, "--ticker", PERPETUAL, "--kind", LIQUIDATION.name, "--replace")
    assert sorted(lake.rows(LIQUIDATION, PERPETUAL)["amount"].to_pylist()) == [1, 2]


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_file_that_begins_with_the_last_quote_of_the_one_before_leaves_it_alone(lake, order):
    days = [[(0, 0.1, "99,9,8,1"), (8, 8.1, "99,9,8,2")], [(8, 9.1, "99,9,8,2"), (18, 18.1, "99,9,8,3")]]
    paths = [timed_file(lake, at, QUOTES, rows) for at, rows in enumerate(days)]
    outcomes = [lake.load(paths[at], "--ticker", BTC, "--replace")["series"][0]["outcome"] for at in order * 2]
    assert outcomes == ["new", "new", "equal", "equal"]


def test_quotes_of_overlapping_files_are_not_doubled(lake):
    quotes = QUOTES, ["1,9,8,1", "1,9,8,2", "1,9,8,3"]
    first, second = day_file(lake, "a", 0, *quotes), day_file(lake, "b", 2, *quotes)
    with pytest.raises(SettingsError, match="doubled"):
        lake.load(first, second, "--ticker", BTC)
    lake.load(first, first, "--ticker", BTC)
    assert len(lake.rows(QUOTE, BTC)) == 3


def test_the_rest_of_a_replaced_run_never_continues_the_new_rows(lake):
    lake.increments([(0, 0, "true,bid,1,1"), *((at, at, f"false,bid,{at + 1},1") for at in range(1, 5))])
    shorter = [(0, 0, "true,bid,1,1"), (2, 2, "false,bid,9,1")]
    with pytest.raises(SettingsError, match="relay data delete") as refusal:
        lake.increments(shorter, "--replace")
    assert lake.bids(4) == [[5, 4, 3, 2, 1]]
    advice = str(refusal.value).split("`")[1].split()[3:]
    assert delete(lake, delete_command, *advice).exit_code == 0
    lake.increments(shorter)
    assert lake.bids(2, 3, 4) == [[9, 1], None, None]


def delete(lake, group, *arguments):
    arguments = [*map(str, arguments), "--yes", "--config", str(lake.folder / "relay.toml")]
    return CliRunner().invoke(group, arguments, catch_exceptions=False)


def second_ns(second):
    return (T0_US + round(second * 10**6)) * 1_000


def delete_seconds(lake, first, end):
    times = "--start", format_ns(second_ns(first)), "--end", format_ns(second_ns(end))
    # With a warning about this machine's disk, a deletion would write no whole book.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("spark_jobs.upkeep.deletion.room.disk_state", lambda *_: SimpleNamespace(warning=""))
        assert delete(lake, delete_command, BTC, "--kind", "book", *times).exit_code == 0


def listed_holes(lake):
    [series] = open_tables(lake.settings).inventory(BTC, kind="book")
    return series.missing


def test_a_book_is_known_from_the_end_of_deleted_time(lake):
    lake.increments(ROWS)
    delete_seconds(lake, 2, 3)
    assert lake.bids(1, 1.5, 2, 3, 5, 8.5) == [[10], None, None, [12, 11, 10], [12, 11], [7.5]]
    assert listed_holes(lake)[0] == Range(second_ns(1) + 1, second_ns(3))


GROWING = [(0, 0, "true,bid,1,1"), *((at, at, f"false,bid,{at + 1},1") for at in range(1, 20))]


def best_bids(lake, *seconds):
    return [bids and (bids[0], len(bids)) for bids in lake.bids(*seconds)]


def test_the_time_of_a_single_deleted_update_stays_missing(lake):
    """A whole book in its place would close the hole in the numbers."""
    lake.increments(GROWING)
    delete_seconds(lake, 5, 6)
    assert best_bids(lake, 4, 5, 5.5) == [(5, 5), None, None]


def test_a_deletion_of_the_next_time_moves_the_whole_book(lake):
    lake.increments(GROWING)
    delete_seconds(lake, 5, 10)
    delete_seconds(lake, 10, 12.5)
    assert best_bids(lake, 4, 10, 12, 12.5, 15) == [(5, 5), None, None, (13, 13), (16, 16)]
    assert lake.rows(BOOK, BTC)["kind"].to_pylist().count("CHECKPOINT") == 1


def test_a_book_is_known_from_the_cut_off_of_retention(lake):
    lake.increments(GROWING)
    with closing(TableDeleter(lake.settings)) as deleter:
        deleter.delete("retention-book", Deletion("", BOOK.name, 0, 0, second_ns(10), second_ns(100), keep_days=1))
    assert best_bids(lake, 9, 10, 15) == [None, (11, 11), (16, 16)]
    assert listed_holes(lake) == []


def test_the_whole_book_at_the_end_of_deleted_time_goes_with_its_file(lake):
    lake.increments(GROWING)
    delete_seconds(lake, 5, 10)
    assert delete(lake, command, "--undo", "book.csv", "--ticker", BTC).exit_code == 0
    assert not len(lake.rows(BOOK, BTC))


@pytest.mark.parametrize("last", [(10.5, 10.5), (10.5, 9.5)], ids=["same delay", "an update is received after it"])
def test_a_book_is_known_from_the_end_of_replaced_time(lake, last):
    lake.increments(GROWING)
    rows = [(4.5, 4.5, "true,bid,100,1"), (*last, "false,bid,101,1")]
    path = timed_file(lake, "other", "is_snapshot,side,price,amount", rows)
    for outcome in ("replaced", "equal"):
        assert lake.load(path, "--ticker", BTC, "--replace")["series"][0]["outcome"] == outcome
        assert best_bids(lake, 4, 6, 10.75, 15) == [(5, 5), (100, 1), (11, 11), (16, 16)]
        assert listed_holes(lake) == [Range(second_ns(4) + 1, second_ns(4.5))]


@pytest.mark.parametrize(
    ("last", "symbol", "cause"),
    [
        ((21, 21, "false,bid,x,1"), "BTCUSDT", "row 11, column 'price'"),
        ((21, 21, "false,up,1,1"), "BTCUSDT", "ask or bid"),
        ((21, 21, "maybe,bid,1,1"), "BTCUSDT", "maybe"),
        ((10, 10, "false,bid,1,1"), "BTCUSDT", "in the order of local_timestamp"),
        ((21, 21, "false,bid"), "BTCUSDT", "columns"),
        ((10**10, 21, "false,bid,1,1"), "BTCUSDT", "1985 and 2100"),
        (ROWS[-1], "ETHUSDT", "--symbol"),
    ],
)
def test_a_bad_file_stores_nothing(lake, last, symbol, cause):
    with pytest.raises(SettingsError, match=cause):
        lake.increments([*ROWS, last], symbol=symbol)
    assert not len(lake.rows(BOOK, BTC))


@pytest.mark.spark
def test_the_batch_jobs_write_bars_and_samples_across_an_hour_on_executors(lake, spark, monkeypatch):
    monkeypatch.setattr(spark[0], "stop", lambda: None)
    monkeypatch.setattr("spark_jobs.batch.command.open_session", lambda *_, **__: spark[0])
    monkeypatch.setattr("relay.observability.configure_logging", lambda **_: None)
    lake.increments(ROWS)
    report = lake.run(cli.command, "sample-books", "--depth", 1, "--output", lake.folder / "samples")
    assert report == {"samples": [{"ticker": BTC, "samples": 20, "in_gaps": 2}]}
    samples = pq.read_table(lake.folder / "samples").sort_by("time")
    assert samples["bids[0].price"].to_pylist() == [10, 12, 12, 12, 12, None, None, 7.5, *[6] * 11, 7]
    lake.run(cli.command, "book-bars", "--period", "10s", "--output", lake.folder / "bars")
    bars = pq.read_table(lake.folder / "bars").sort_by("start").select(["open", "close", "valid_seconds"])
    assert [tuple(bar.values()) for bar in bars.to_pylist()] == [(15, 7, 5), (7, 7, 10)]
    assert len(list((lake.folder / "bars").glob("*.parquet"))) == 2


def test_a_file_that_leaves_the_book_crossed_is_reported_and_unavailable_from_then_on(lake):
    rows = [(0, 0, "true,ask,101,1"), (0, 0, "true,bid,100,1"), (0, 0, "true,bid,90,1"), (10, 10, "false,ask,95,1")]
    rows += [(second, second, f"false,bid,90,{second}") for second in range(11, 120)]
    report = lake.increments([*rows, (130, 130, "true,bid,90,1"), (131, 131, "false,bid,90,2")])
    assert "stayed crossed" in json.dumps(report)
    assert lake.bids(5, 30, 100, 130.5) == [[100, 90], None, None, [90]]


@pytest.mark.parametrize(
    "rest",
    [
        [(3, 3, "false,ask,1,1"), *((at, at, f"false,bid,2,{at}") for at in range(4, 30))],
        [(3, 3, "false,ask,1,1"), (29, 29, "false,bid,2,9")],
        [(3, 3, "false,bid,x,1"), *((at, at, f"false,bid,2,{at}") for at in range(4, 30))],
    ],
    ids=["crossed", "crossed and silent", "a bad row"],
)
@pytest.mark.parametrize("since", [0, 20])
def test_the_list_misses_a_broken_book_up_to_the_end_of_its_file(lake, rest, since):
    lake.increments([(0, 0, "true,bid,2,1"), (1, 1, "false,bid,2,2"), *rest], "--skip-bad-rows")
    found = open_tables(lake.settings).inventory(BTC, kind="book", since_ns=since and second_ns(since))
    assert not intersect(Range(second_ns(9), second_ns(30)), [part for one in found for part in one.covered])
    assert since or found[0].missing[-1].end_ns == second_ns(29)


def test_a_book_stays_whole_where_a_few_exchange_times_step_back(lake):
    rows = [(at - 7 * (at in (20, 21, 30)), at + 1, f"false,bid,{100 + at},1") for at in range(1, 40)]
    report = lake.increments([(0, 1, "true,bid,100,1"), *rows])
    assert "steps back" in json.dumps(report)
    assert [bids and bids[0] for bids in lake.bids(*(at + 0.5 for at in range(39)))] == list(range(100, 139))


def test_a_file_of_the_best_levels_is_known_only_down_to_them(lake):
    names = [f"{side}[{n}].{what}" for n in range(5) for side in ("asks", "bids") for what in ("price", "amount")]
    levels = ",".join(f"{price},2" for n in range(5) for price in (36_001 + n, 36_000 - n))
    lines = [f"binance,BTCUSDT,{T0_US + n * 10**6},{T0_US + n * 10**6 + 900},{levels}" for n in range(4)]
    (path := lake.folder / "book_snapshot_5.csv").write_text("\n".join([",".join([HEAD, *names]), *lines]))
    lake.load(path, "--ticker", BTC)
    [book] = lake.books(BTC, [(T0_US + 10**6) * 1_000])
    assert book.complete_range == (35_996, 36_005)


def test_levels_outside_the_snapshot_of_a_binance_file_are_not_known(lake):
    rows = [(0, 0, f"true,bid,{price},1") for price in range(100, 70, -1)]
    report = lake.increments([*rows, (1, 1, "false,bid,50,1"), *((2, 2, f"false,bid,{n},0") for n in range(71, 101))])
    assert lake.bids(1, 2) == [list(range(100, 70, -1)), []]
    assert "outside the known range" in json.dumps(report)


@pytest.mark.parametrize(
    "prices",
    [[*range(2_000, 1_000, -1), 50, 7], [*range(2_000, 1_500, -1), *range(1_499, 1_000, -1), 1_500, 50, 7]],
    ids=["appended", "one of them within the range"],
)
def test_updates_that_tardis_has_merged_into_a_snapshot_do_not_extend_its_range(lake, prices):
    lake.increments([*((0, 0, f"true,bid,{price},1") for price in prices), (2, 2, "false,bid,2000,2")])
    [book] = lake.books(BTC, [(T0_US + 10**6) * 1_000])
    assert book.complete_range == (1_001, None)
    assert [level.price for level in book.bids_beyond] == [50, 7]


@pytest.mark.parametrize(("known", "low"), [(["true,bid,10,1"], 10), ([], 20)])
def test_levels_beyond_a_snapshot_at_its_instant_show_that_it_is_cut(lake, known, low):
    """As the exports of 0.6.0 have them."""
    rows = [(0, 0, rest) for rest in (*known, "true,ask,20,1", "false,bid,5,1")]
    lake.increments([*rows, (2, 2, "false,bid,4,1")])
    [book] = lake.books(BTC, [(T0_US + 10**6) * 1_000])
    assert (book.complete_range, book.bids_beyond) == ((low, None), [(5, 1)])


def test_a_change_at_the_time_of_a_snapshot_leaves_a_thin_book_whole(lake):
    rows = [(0, 0, "true,bid,10,1"), (0, 0, "false,bid,10,2"), (0, 0, "false,bid,5,1"), (2, 2, "false,bid,4,1")]
    lake.increments(rows)
    assert lake.bids(2) == [[10, 5, 4]]


def test_the_prices_that_the_market_has_passed_through_become_known(lake):
    rows = [(0, 0, f"true,bid,{price},1") for price in range(100, 70, -1)]
    rows += [(1, 1, f"false,bid,{price},0") for price in range(71, 101)]
    rows += [(1, 1, "false,ask,60,1"), (1, 1, "false,bid,50,1")]
    rows += [(2, 2, rest) for rest in ("false,ask,60,0", "false,ask,66,1", "false,bid,65,1", "false,bid,60,1")]
    lake.increments([*rows, (3, 3, "false,bid,64,1")])
    assert lake.bids(1, 2, 3) == [[], [65, 60], [65, 64, 60]]


@pytest.mark.ci
def test_the_known_best_levels_of_a_real_book_in_tardis_format_are_those_of_the_exchanges_quotes(lake, recorded_data):
    """The price leaves the snapshot, so this also checks the prices that become known as the market passes them."""
    copy = "COPY/USDT.BINANCE"
    lake.load(recorded_data / "books" / "binance-spot-btcusdt-2024.gz")
    snapshot = open_tables(lake.settings).snapshot(BOOK)
    times = sorted(set(lake.rows(BOOK, BTC)["time_ns"].to_pylist()))
    pages = update_pages(lambda span, columns: snapshot.page(BTC, span, 1_000, columns), Range(times[0], times[-1] + 1))
    updates = (rows for page, _, _ in pages for rows in page.to_batches())
    path = lake.folder / "book.csv"
    write_batches(tardis_batches("book", updates, exchange="binance", symbol="COPYUSDT"), path, "csv")
    lake.load(path, "--ticker", copy)

    quotes = lake.rows(QUOTE, BTC).sort_by("number").to_pydict()
    pairs = zip(lake.books(BTC, times, 1), lake.books(copy, times, 1), strict=True)
    known = [(original, book) for original, book in pairs if book and book.is_complete]
    assert any(not original.is_complete for original, _ in known)
    for original, book in known:
        if at := bisect_right(quotes["sequence"], original.sequence):
            assert (book.bids[0].price, book.asks[0].price) == (
                quotes["bid_price"][at - 1],
                quotes["ask_price"][at - 1],
            )


def test_one_timestamp_ahead_of_time_in_a_file_moves_no_other_row(lake):
    rows = [(0, 0, "true,bid,1,1"), (1, 1, "false,bid,2,1"), (22, 2, "false,bid,3,1")]
    lake.increments([*rows, *((second, second, f"false,bid,{second + 1},1") for second in range(3, 30))])
    assert [bids and bids[0] for bids in lake.bids(1, 2.5, 3, 10, 22)] == [2, None, 4, 11, 23]


def test_an_empty_side_of_a_book_or_a_quote_stays_empty(lake):
    lake.increments(
        [(0, 0, "true,bid,9,3"), (2, 2, "false,ask,10,4"), (4, 4, "false,ask,10,0"), (6, 6, "false,bid,8,1")]
    )
    books = lake.books(BTC, [(T0_US + second * 10**6) * 1_000 for second in (1, 3, 5)])
    assert [(len(book.bids), len(book.asks)) for book in books] == [(1, 0), (1, 1), (1, 0)]
    assert books[0].mid is None
    lake.load(day_file(lake, "quotes", 0, QUOTES, [",,9,3", "4,10,9,3", "4,10,,", ",,,"]), "--ticker", BTC)
    quotes = lake.rows(QUOTE, BTC)
    assert quotes["bid_price"].to_pylist() == [9, 9, None, None]
    assert quotes["ask_price"].to_pylist() == [None, 10, 10, None]


def test_a_day_begins_with_its_own_snapshot_and_keeps_no_level_of_the_day_before(lake):
    lake.increments([(0, 0, "true,bid,10,1"), (0, 0, "true,bid,5,7"), (8, 8, "false,bid,10,2")])
    first = (lake.folder / "book.csv").rename(lake.folder / "first.csv")
    second = [(9, 9, "false,bid,6,9"), (11, 11, "true,bid,10,4"), (13, 13, "false,bid,9,1"), (19, 19, "false,bid,9,2")]
    lake.increments(second, first)
    assert lake.bids(7, 10, 15) == [[10, 5], None, [10, 9]]


def test_every_level_of_a_very_deep_snapshot_comes_back(lake):
    bids = [*range(30_000, 1, -1), Decimal("0.01")]
    asks = [*range(30_001, 45_000), 100_000_000]
    rows = [(0, 0, f"true,{side},{price},1") for side, prices in (("ask", asks), ("bid", bids)) for price in prices]
    lake.increments([*rows, (2, 2, "false,bid,30000,0")])
    books = lake.books(BTC, [(T0_US + second * 10**6) * 1_000 for second in (1, 2)])
    assert [[level.price for level in book.bids] for book in books] == [bids, bids[1:]]
    assert [level.price for level in books[1].asks] == asks
