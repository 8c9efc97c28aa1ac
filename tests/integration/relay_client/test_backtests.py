"""Exports for backtesters. The release tier runs the guide with the real programs, and compares their books."""

import json
import re
import shlex
import subprocess
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.protocol.tickers import parse_ticker
from relay_client.cli.export_backtest import BacktestExport
from relay_client.export.nautilus import instrument_id
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.integration.relay_client.test_no_look_ahead import BOOKED, MARKETS
from tests.support.client_world import ready_world
from tests.support.other_programs import installed
from tests.support.research import MS, store, store_books

GUIDE = Path(__file__).parents[3] / "docs" / "backtests.md"
SPOT = "BTC/USDT.BINANCE"
PERPETUAL = "BTC/USDT:USDT.BINANCE"
BEHIND = MARKETS[0].ticker
NAUTILUS_BOOKS = """
import numpy as np
from nautilus_trader.model.book import OrderBook
book = OrderBook(market.id, BookType.L2_MBP)
states = {}
for deltas in catalog.order_book_deltas(batched=True):
    book.apply_deltas(deltas)
    best = book.best_bid_price(), book.best_bid_size(), book.best_ask_price(), book.best_ask_size()
    states[deltas.ts_event] = [np.nan if one is None else float(one) for one in best]
np.savez("books.npz", times=list(states), best=list(states.values()))
"""
HFTBACKTEST_BOOKS = """
import numpy as np
from hftbacktest import LOCAL_EVENT, TRADE_EVENT
from hftbacktest.data import validate_event_order
data = np.concatenate([np.load(name)["data"] for name in sorted(glob("events/*.npz"))])
validate_event_order(data)
levels = data[(data["ev"] & LOCAL_EVENT > 0) & (data["ev"] & 255 != TRADE_EVENT)]
backtest = HashMapMarketDepthBacktest([asset])
backtest.elapse(0)
states = {}
for local_ns, time_ns in dict(zip(levels["local_ts"].tolist(), levels["exch_ts"].tolist())).items():
    backtest.elapse(local_ns - backtest.current_timestamp)
    book = backtest.depth(0)
    sizes = book.bid_qty_at_tick(book.best_bid_tick), book.ask_qty_at_tick(book.best_ask_tick)
    states[time_ns] = [book.best_bid, sizes[0] or np.nan, book.best_ask, sizes[1] or np.nan]
np.savez("books.npz", times=list(states), best=list(states.values()))
"""


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("backtests")) as world, world.client() as opened:
        store(world.tables, MARKETS[:1], files=1)
        store_books(world.tables, [BOOKED])
        rates = tmp_path_factory.mktemp("rates") / "funding.csv"
        rates.write_text("calc_time,funding_interval_hours,last_funding_rate\n1723161600000,8,-0.0001\n")
        run_import(ImportRequest([rates], parse_ticker(PERPETUAL)), world.tables)
        yield opened


def export(client, ticker, form, folder, *, kinds=None, strict=False):
    span = dict.fromkeys(("start", "end", "last"))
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
    ("place", "package", "books"),
    [(0, "nautilus_trader", NAUTILUS_BOOKS), (1, "hftbacktest", HFTBACKTEST_BOOKS)],
    ids=["nautilus", "hftbacktest"],
)
def test_the_guide_fills_orders_on_our_book(recorded, tmp_path, place, package, books):
    world, ticker = recorded
    command, script = (
        re.findall(f"```{name}\n(.*?)```", GUIDE.read_text(), re.DOTALL)[place] for name in ("sh", "python")
    )
    _, *arguments, folder = shlex.split(command.replace(SPOT, ticker))
    done = relay(world, *arguments, str(tmp_path / folder))
    assert done.returncode == 0, done.stderr
    (tmp_path / "strategy.py").write_text(script + books)
    printed = subprocess.check_output([installed(package), "strategy.py"], cwd=tmp_path, text=True)
    assert re.search("filled orders: [1-9]", printed) or "|quote: 0 rows" in done.stderr, printed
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
