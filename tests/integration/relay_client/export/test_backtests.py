"""Exports for backtesters. The release tier runs the guide with the real programs, and compares their books."""

import inspect
import json
import re
import shlex
import subprocess
import zlib
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.files.options import ReadOptions
from relay.model.books.levels import LEVELS_MAX
from relay.model.books.stored import read_stretches, sampled
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.reader import open_tables
from relay_client.cli.export_backtest import BacktestExport
from relay_client.export.nautilus import instrument_id
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.stored.test_no_look_ahead import BOOKED, MARKETS
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.other_programs import installed
from tests.support.stored.research import MS, store, store_books

GUIDE = Path(__file__).parents[4] / "docs" / "backtests.md"
SPOT = "BTC/USDT.BINANCE"
PERPETUAL = "BTC/USDT:USDT.BINANCE"
BEHIND = MARKETS[0].ticker
DATED = "BTC/USDT:USDT-240329.BINANCE"
NAUTILUS_BOOKS = """
from nautilus_trader.model.book import OrderBook
book = OrderBook(market.id, BookType.L2_MBP)
for deltas in catalog.order_book_deltas(batched=True):
    book.apply_deltas(deltas)
    best = book.best_bid_price(), book.best_bid_size(), book.best_ask_price(), book.best_ask_size()
    states[deltas.ts_event] = [np.nan if one is None else float(one) for one in best]
    sides = book.bids(), book.asks()
    digests[deltas.ts_event] = [digest([(float(one.price), one.size()) for one in side]) for side in sides]
"""
HFTBACKTEST_BOOKS = """
from numba import njit
from hftbacktest import BUY_EVENT, LOCAL_EVENT, SELL_EVENT, TRADE_EVENT
from hftbacktest.data import validate_event_order
data = np.concatenate([np.load(name)["data"] for name in sorted(glob("events/*.npz"))])
validate_event_order(data)
levels = data[(data["ev"] & LOCAL_EVENT > 0) & (data["ev"] & 255 != TRADE_EVENT)]
backtest = HashMapMarketDepthBacktest([asset])
backtest.elapse(0)
@njit
def whole(book):
    borrowed = book.snapshot()
    rows = borrowed.copy()
    book.snapshot_free(borrowed)
    return rows
for local_ns, time_ns in dict(zip(levels["local_ts"].tolist(), levels["exch_ts"].tolist())).items():
    backtest.elapse(local_ns - backtest.current_timestamp)
    book = backtest.depth(0)
    sizes = book.bid_qty_at_tick(book.best_bid_tick), book.ask_qty_at_tick(book.best_ask_tick)
    states[time_ns] = [book.best_bid, sizes[0] or np.nan, book.best_ask, sizes[1] or np.nan]
    rows = whole(book)
    pairs = np.column_stack([rows["px"], rows["qty"]])
    digests[time_ns] = [digest(pairs[rows["ev"] & side > 0]) for side in (BUY_EVENT, SELL_EVENT)]
"""
SAVED_BOOKS = """
import zlib
import numpy as np
{digest}
states = dict()
digests = dict()
{books}
np.savez("books.npz", times=list(states), best=list(states.values()), digests=list(digests.values()))
"""


def digest(levels):
    """Return the number of a side's levels, and a checksum of their prices and amounts to eight decimals."""
    units = np.rint(np.reshape(levels, (-1, 2)) * 1e8).astype(np.int64)
    return len(units), zlib.crc32(units[units[:, 0].argsort()].tobytes())


def stored_digests(tables, ticker, times):
    """Yield the digests of all received bids and asks at each time."""
    snapshot = open_tables(tables).snapshot(BOOK)
    whole = Range(times[0], times[-1] + 1)
    stretches = read_stretches(lambda span, columns: snapshot.page(ticker, span, 1_000, columns), whole)
    for cursor in sampled(stretches, times):
        if cursor is None:
            yield [digest([])] * 2
            continue
        scales = [10 ** cursor.value(name) for name in ("price_decimals", "amount_decimals")]
        sides = (cursor.levels.side(is_ask, 0, LEVELS_MAX) for is_ask in (False, True))
        yield [digest(np.reshape(side, (-1, 2)) / scales) for side in sides]


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("backtests")) as world, world.client() as opened:
        store(world.tables, MARKETS[:1], files=1)
        store_books(world.tables, [BOOKED])
        rates = tmp_path_factory.mktemp("rates") / "funding.csv"
        rates.write_text("calc_time,funding_interval_hours,last_funding_rate\n1723161600000,8,-0.0001\n")
        run_import(ImportRequest([rates], parse_ticker(PERPETUAL)), world.tables)
        yield opened


def export(client, ticker, form, folder, *, kinds=None, strict=False, start=None, end=None):
    span = {"start": start, "end": end, "last": None}
    return BacktestExport(client, [ticker], form=form, kinds=kinds, span=span, timeout=None).write(
        folder, strict=strict
    )


def test_a_catalog_states_its_holes_and_has_no_row_before_it_happened(client, tmp_path, capsys):
    assert export(client, BEHIND, "nautilus", tmp_path)
    facts = json.loads((tmp_path / "BEHINDUSDT.BINANCE.json").read_text())
    assert facts["shift_ns"] == 1_981 * MS + 1
    assert facts["missing"]["book"] == [[facts["start_ns"], facts["end_ns"]]]
    assert "|book: 0 rows; missing" in capsys.readouterr().err
    for name in ("quote_tick", "trade_tick"):
        rows = pq.read_table(tmp_path / "data" / name).to_pandas()
        assert (rows.ts_init - rows.ts_event).between(1, 10 * MS + 1).all()
    with pytest.raises(SettingsError, match="expected no earlier export"):
        export(client, BEHIND, "nautilus", tmp_path)


def test_a_perpetual_has_its_funding_at_the_settlement(client, tmp_path):
    export(client, PERPETUAL, "nautilus", tmp_path)
    [row] = pq.read_table(tmp_path / "data" / "funding_rate_update" / "BTCUSDT-PERP.BINANCE").to_pylist()
    assert (row["rate"], row["interval"], row["ts_init"]) == (b'"-0.0001"', 480, 1723161600000 * MS)


def test_the_name_of_a_dated_future_is_not_that_of_a_spread():
    instrument = SimpleNamespace(ticker=parse_ticker("BTC/USDT:USDT-240329.BINANCE"))
    assert instrument_id(instrument) == "BTCUSDT-240329.BINANCE"


def test_the_book_is_emptied_at_each_hole(client, tmp_path):
    export(client, BOOKED.ticker, "hftbacktest", tmp_path)
    data = np.load(tmp_path / "000000.npz")["data"]
    cleared = data["exch_ts"][data["ev"] & 255 == 3]
    times = [time_ns for time_ns in set(cleared.tolist()) if not data["qty"][data["exch_ts"] == time_ns].any()]
    [stored] = client.inventory(BOOKED.ticker, kind="book")
    report = client.completeness(
        BOOKED.ticker, kind="book", start=stored.inner.start_ns, end=stored.inner.end_ns, unit="ns"
    )
    assert times
    assert sorted(times) == [one.start_ns for one in report.missing_ranges]


def test_a_refused_export_writes_nothing(client, tmp_path):
    assert not export(client, BOOKED.ticker, "hftbacktest", tmp_path, strict=True)
    with pytest.raises(SettingsError, match="expected one ticker"):
        export(client, "*/USDT.BINANCE", "nautilus", tmp_path)
    with pytest.raises(SettingsError, match="expected some of"):
        export(client, BEHIND, "hftbacktest", tmp_path, kinds="books,bars")
    with pytest.raises(PeerError, match="found none"):
        export(client, BEHIND, "hftbacktest", tmp_path, kinds="books")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("ticker", [BEHIND, BOOKED.ticker])
def test_a_strict_export_names_a_range_that_it_accepts(client, tmp_path, capsys, ticker):
    assert not export(client, ticker, "nautilus", tmp_path, strict=True)
    start, end, kinds = re.search(r"--start (\S+) --end (\S+)(?: --kind (\S+))?", capsys.readouterr().err).groups()
    assert export(client, ticker, "nautilus", tmp_path, strict=True, start=start, end=end, kinds=kinds)


def import_rows(world, ticker, path, header, rows):
    """Each row is its second of 2024, and its other cells."""
    path.write_text(f"time,{header}\n" + "".join(f"{1_704_067_200 + second},{cells}\n" for second, cells in rows))
    run_import(ImportRequest([path], parse_ticker(ticker)), world.tables)


def test_trades_that_cannot_fill_an_order_in_hftbacktest_are_counted(tmp_path, capsys):
    rows = [(at, f"{at + 5},100,1,{side}") for at, side in enumerate(["buy", "", "sell", "", "buy"])]
    with ready_world(tmp_path) as world, world.client() as client:
        import_rows(world, SPOT, tmp_path / "trades.csv", "id,price,amount,side", rows)
        export(client, SPOT, "hftbacktest", tmp_path / "events")
    assert "2 trades have no side" in capsys.readouterr().err
    assert json.loads((tmp_path / "events" / "market.json").read_text())["trades_without_side"] == 2


def test_short_holes_of_quotes_are_still_missing_after_an_import_of_the_catalog(tmp_path):
    copy = "COPY/USDT:USDT.BINANCE"
    span = {"start": "2024-01-01T00:00:01Z", "end": "2024-01-01T00:00:19Z"}
    with ready_world(tmp_path) as world, world.client() as client:
        for seconds in (range(5), [7], range(10, 22)):
            rows = [(second, f"100,{second + 1},101,1") for second in seconds]
            import_rows(world, PERPETUAL, tmp_path / "quotes.csv", "bid_price,bid_amount,ask_price,ask_amount", rows)
        export(client, PERPETUAL, "nautilus", tmp_path / "catalog")
        files = list(tmp_path.glob("catalog/data/quote_tick/*/*"))
        run_import(ImportRequest(files, parse_ticker(copy), ReadOptions(symbol="BTCUSDT-PERP")), world.tables)
        [hole] = client.quotes(copy, **span).missing
    assert str(hole) == "2024-01-01T00:00:04Z to 2024-01-01T00:00:10.000000001Z"


def run_guide(world, ticker, folder, package, more):
    """Run the guide's command, and its script with more lines. Return what each has printed."""
    place = ["nautilus_trader", "hftbacktest"].index(package)
    command, script = (
        re.findall(f"```{name}\n(.*?)```", GUIDE.read_text(), re.DOTALL)[place] for name in ("sh", "python")
    )
    _, *arguments, output = shlex.split(command.replace(SPOT, ticker))
    done = relay(world, *arguments, str(folder / output))
    assert done.returncode == 0, done.stderr
    (folder / "strategy.py").write_text(script + more)
    # hftbacktest 2.4.4 does not install on Python 3.14.
    python = installed(package, "3.11") if package == "hftbacktest" else installed(package)
    return done.stderr, subprocess.check_output([python, "strategy.py"], cwd=folder, text=True)


@pytest.mark.release
@pytest.mark.timeout(1800)
def test_the_guide_fills_orders_of_a_dated_future_in_nautilus(tmp_path):
    header = "bids[0].price,bids[0].amount,asks[0].price,asks[0].amount"
    with ready_world(tmp_path) as world:
        import_rows(world, DATED, tmp_path / "book.csv", header, [(at, f"100,{at}.001,100.1,70") for at in range(120)])
        _, printed = run_guide(world, DATED, tmp_path, "nautilus_trader", "print(type(market).__name__, market.id)")
    assert printed.splitlines() == ["filled orders: 2", "CryptoFuture BTCUSDT-240329.BINANCE"]


@pytest.fixture(
    scope="module",
    params=[
        (SPOT, "binance-spot-btcusdt-2024.gz"),
        (PERPETUAL, "binance-usdm-btcusdt-2024.gz"),
        (PERPETUAL, "tardis-derived-binance-futures_incremental_book_L2_BTCUSDT.csv.gz"),
    ],
    ids=["spot", "perpetual", "hole"],
)
def recorded(request, recorded_data, tmp_path_factory):
    ticker, name = request.param
    with ready_world(tmp_path_factory.mktemp("recorded")) as world:
        stated = parse_ticker(ticker) if name.endswith(".csv.gz") else None
        run_import(ImportRequest([recorded_data / "books" / name], stated), world.tables)
        yield world, ticker


@pytest.mark.release
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("package", "books"),
    [("nautilus_trader", NAUTILUS_BOOKS), ("hftbacktest", HFTBACKTEST_BOOKS)],
    ids=["nautilus", "hftbacktest"],
)
def test_the_guide_fills_orders_on_our_book(recorded, tmp_path, package, books):
    world, ticker = recorded
    saving = SAVED_BOOKS.format(digest=inspect.getsource(digest), books=books)
    reported, printed = run_guide(world, ticker, tmp_path, package, saving)
    assert re.search("filled orders: [1-9]", printed) or "|quote: 0 rows" in reported, printed
    theirs = np.load(tmp_path / "books.npz")
    with world.client() as client:
        ours = client.book_samples(ticker, at=theirs["times"].tolist(), unit="ns", depth=1, beyond_range=True).to_df()
        updates = client.book_updates(ticker, start=ours.time_ns.min(), end=ours.time_ns.max(), unit="ns")
    assert len(ours) > 1_000
    if package == "nautilus_trader":
        assert set(updates.to_arrow()["time_ns"].to_pylist()) <= set(ours.time_ns)
    assert ours["bids[0].price"].hasnans == any(one.end_ns - one.start_ns > 10**10 for one in updates.missing)
    best = ours[["bids[0].price", "bids[0].amount", "asks[0].price", "asks[0].amount"]]
    np.testing.assert_allclose(theirs["best"], best, rtol=1e-12)
    digests = list(stored_digests(world.tables, ticker, theirs["times"].tolist()))
    assert max(count for (count, _), _ in digests) > 100
    np.testing.assert_array_equal(theirs["digests"], digests)
