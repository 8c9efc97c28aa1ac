"""Real quotes take every route with the host's clock 2 s off, and the market judges the result.

Takers pay a positive spread, and order-flow imbalance correlates best with the return of its own time.
"""

import gzip
import json
import re
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.model.tickers import parse_ticker
from relay_client import Book, ClockWarning, Quote
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]
SPOT = "BTC/USDT.BINANCE"
PERPETUAL = "BTC/USDT:USDT.BINANCE"
NUMBERS = ["bid_price", "bid_amount", "ask_price", "ask_amount"]
START_S = 1_723_161_262
SPAN = {"start": START_S, "end": START_S + 60, "unit": "s"}
HOST_TIME = re.compile(r"(^|-> )(\d{10})(?=\.)")
each_market = pytest.mark.parametrize("ticker", [SPOT, PERPETUAL])


def shifted(capture, folder, shift_s):
    """Copy the part of a capture that the tests read, as a host with another clock would have written it."""
    path = folder / f"{capture.stem}.txt"
    with gzip.open(capture, "rt") as lines, path.open("w") as copy:
        for line in lines:
            if line[0].isdigit() and int(line[:10]) > SPAN["end"] + 10:
                break
            copy.write(HOST_TIME.sub(lambda found: f"{found[1]}{int(found[2]) + shift_s}", line, 1))
    return path


def trades_of(capture):
    """Write the perpetual's trades in Tardis's format, because their stream in its capture is not imported."""
    rows = ["symbol,timestamp,local_timestamp,id,side,price,amount"]
    for received, text in re.findall(r'^([\d.]+): (\{"stream":"btcusdt@trade".*)', capture.read_text(), re.MULTILINE):
        trade = json.loads(text)["data"]
        side = "sell" if trade["m"] else "buy"
        times = f"{trade['T']}000,{round(float(received) * 10**6)}"
        if trade["X"] == "MARKET":
            rows.append(f"BTCUSDT,{times},{len(rows)},{side},{trade['p']},{trade['q']}")
    path = capture.with_name("trades.csv")
    path.write_text("\n".join(rows) + "\n")
    return path


@contextmanager
def holding(folder, files, ticker=None):
    with ready_world(folder) as world, world.client() as world.opened:
        for file in files:
            run_import(ImportRequest([file], ticker and parse_ticker(ticker)), world.tables)
        yield world


@pytest.fixture(scope="module", params=[-2, 2])
def world(request, recorded_data, tmp_path_factory):
    folder = tmp_path_factory.mktemp("clocks")
    captures = [recorded_data / "books" / f"binance-{name}-btcusdt-2024.gz" for name in ("spot", "usdm")]
    files = [shifted(one, folder, request.param) for one in captures]
    with holding(folder, files) as running:
        run_import(ImportRequest([trades_of(files[1])], parse_ticker(PERPETUAL)), running.tables)
        yield running


def exported(world, path, topic, form):
    done = relay(world, "export", topic, f"--format={form}", f"--output={path}")
    assert done.returncode == 0, done.stderr
    assert "ClockWarning" not in done.stderr
    return path


def best_lag(quotes, times, books):
    """Return by how many samples the imbalance leads the books' return."""
    now = quotes[NUMBERS].astype(float).reset_index(drop=True)
    last = now.shift()
    bids = now.bid_amount * (now.bid_price >= last.bid_price) - last.bid_amount * (now.bid_price <= last.bid_price)
    asks = now.ask_amount * (now.ask_price <= last.ask_price) - last.ask_amount * (now.ask_price >= last.ask_price)
    imbalance = (
        (bids - asks).groupby(books.time_ns.searchsorted(times)).sum().reindex(range(1, len(books)), fill_value=0)
    )
    returns = books.mid.diff().reset_index(drop=True)
    return max(range(-20, 21), key=lambda lag: imbalance.corr(returns.shift(-lag)))


def check_spread(trades, mids):
    paid = (trades.price.to_numpy() - np.asarray(mids)) * np.where(trades.taker_buy, 1, -1)
    assert paid.mean() > 0
    assert (paid > 0).mean() > 0.95


def judge(world, ticker, quotes, times):
    times = np.asarray(times, np.int64)
    assert best_lag(quotes, times, world.opened.book_samples(ticker, **SPAN, every="250ms", depth=1).to_df()) == 0
    trades = world.opened.ticks(ticker, **SPAN).to_df()
    trades = trades[trades.time_ns > times[0]]
    met = quotes[NUMBERS].astype(float).iloc[times.searchsorted(trades.time_ns) - 1]
    check_spread(trades, (met.bid_price + met.ask_price) / 2)


def test_the_released_index_is_off_and_warns(world):
    with pytest.warns(ClockWarning, match='clock="exchange"'):
        quotes = world.opened.quotes(SPOT, **SPAN).to_df()
    with pytest.raises(AssertionError):
        judge(world, SPOT, quotes, quotes.time_ns)
    assert not world.opened.quotes(PERPETUAL, **SPAN).warning


@each_market
def test_frames_and_batches(world, ticker):
    quotes = world.opened.quotes(ticker, **SPAN, clock="exchange").to_df()
    judge(world, ticker, quotes, quotes.index.as_unit("ns").asi8)
    batches = world.opened.batches(f"{ticker}|quote", **SPAN, clock="exchange").to_reader().read_pandas()
    judge(world, ticker, batches, batches.time_ns)
    stored = world.opened.quotes(ticker, **SPAN | {"end": SPAN["end"] + 5}, clock="stored").to_df()
    judge(world, ticker, stored, stored.exchange_time_ns)


@each_market
def test_samples_on_either_clock(world, ticker):
    quotes = world.opened.quote_samples(ticker, **SPAN, every="1ms").to_df()
    judge(world, ticker, quotes, quotes.time_ns)
    quotes = world.opened.quote_samples(ticker, **SPAN, every="1ms", clock="receipt").to_df()
    assert (quotes.received_ns <= quotes.time_ns).all()
    books = world.opened.book_samples(ticker, **SPAN, every="250ms", depth=1, clock="receipt").to_df()
    assert best_lag(quotes, quotes.time_ns, books) == 0


@each_market
def test_samples_by_receipt_are_what_a_replay_has_shown(world, ticker):
    span = SPAN | {"start": START_S - 4, "end": SPAN["end"] + 5}
    items = list(
        world.opened.replay([f"{ticker}|book", f"{ticker}|quote"], **span, clock="receipt", books=True, depth=1)
    )
    grid = SPAN | {"every": "7ms", "clock": "receipt"}
    for sort, samples, column, amount in (
        (Book, world.opened.book_samples(ticker, **grid, depth=1), "bids[0].amount", lambda one: one.bids[0].amount),
        (Quote, world.opened.quote_samples(ticker, **grid), "bid_amount", lambda one: one.bid_amount),
    ):
        shown = [item for item in items if isinstance(item, sort)]
        rows = samples.to_arrow()
        counts = np.searchsorted([one.received_ns for one in shown], rows["time_ns"], "right")
        assert rows[column].to_pylist() == [amount(shown[count - 1]) for count in counts]


@each_market
def test_sql_and_a_replay(world, ticker):
    quotes = world.opened.sql("FROM quotes WHERE ticker = ? ORDER BY number", [ticker]).to_pandas()
    judge(world, ticker, quotes, quotes.exchange_time_ns)
    items = world.opened.replay([f"{ticker}|book", f"{ticker}|quote"], **SPAN)
    played = pd.DataFrame(item.as_dict() for item in items if isinstance(item, Quote))
    judge(world, ticker, played, played.time_ns)
    alone = world.opened.replay(f"{ticker}|quote", **SPAN | {"end": SPAN["end"] + 5})
    batches = pa.Table.from_batches(alone.batches(kind="quote")).to_pandas()
    judge(world, ticker, batches, batches.exchange_time_ns)


@pytest.mark.parametrize(("ticker", "other"), [(SPOT, PERPETUAL), (PERPETUAL, SPOT)])
def test_joins(world, ticker, other):
    trades = world.opened.ticks(ticker, **SPAN, with_quote=True, markouts="1s", mid_of=other).to_df()
    check_spread(trades, (trades.bid_price + trades.ask_price) / 2)
    later = world.opened.quote_samples(other, at=trades.time_ns + 10**9 - 1, unit="ns").to_df()
    assert trades.mid_1s.tolist() == later.mid.tolist()


@pytest.mark.parametrize(
    ("form", "suffix", "column", "unit_ns"),
    [
        ("parquet", "parquet", "exchange_time_ns", 1),
        ("csv", "csv", "exchange_time_ns", 1),
        ("tardis", "csv", "timestamp", 1_000),
    ],
)
@each_market
def test_an_export_and_its_import(world, tmp_path, ticker, form, suffix, column, unit_ns):
    files = [exported(world, tmp_path / f"{kind}.{suffix}", f"{ticker}|{kind}", form) for kind in ("quote", "tick")]
    quotes = getattr(pd, f"read_{suffix}")(files[0])
    judge(world, ticker, quotes, quotes[column] * unit_ns)
    with holding(tmp_path, files, ticker) as other:
        quotes = other.opened.quotes(ticker, **SPAN, clock="exchange").to_df()
    judge(world, ticker, quotes, quotes.time_ns)


@pytest.mark.filterwarnings("error::relay_client.ClockWarning")
@each_market
def test_a_catalog_of_nautilus_and_its_import(world, tmp_path, ticker):
    [file] = exported(world, tmp_path / "catalog", ticker, "nautilus").glob("data/quote_tick/*/*")
    rows = pq.read_table(file).combine_chunks()
    numbers = {name: rows[name.replace("amount", "size")].chunk(0).view(pa.decimal128(38, 16)) for name in NUMBERS}
    judge(world, ticker, pa.table(numbers).to_pandas(), rows["ts_event"])
    with holding(tmp_path, [file], ticker) as other:
        quotes = other.opened.quotes(ticker, **SPAN).to_df()
    judge(world, ticker, quotes, quotes.time_ns)


@each_market
def test_the_events_of_hftbacktest(world, tmp_path, ticker):
    data = np.load(exported(world, tmp_path / "events", ticker, "hftbacktest") / "000000.npz")["data"]
    assert (data["local_ts"] >= data["exch_ts"]).all()
    data = data[
        (data["ev"] & 255 == 2) & (data["exch_ts"] // 10**9 >= START_S) & (data["exch_ts"] // 10**9 < SPAN["end"])
    ]
    met = world.opened.quote_samples(ticker, at=(data["exch_ts"] - 1).tolist(), unit="ns").to_df()
    check_spread(pd.DataFrame({"price": data["px"], "taker_buy": data["ev"] & 1 << 29 > 0}), met.mid)


@pytest.mark.parametrize("shift_ms", [-2_000, -30, 2_000])
def test_real_quotes_get_no_estimate_from_the_trades_of_another_host(world, tmp_path, shift_ms):
    quotes = world.opened.quotes(SPOT, **SPAN, clock="stored").to_df()
    quotes["local_timestamp"] = quotes.received_ns // 1_000 + shift_ms * 1_000
    quotes[["local_timestamp", *NUMBERS]].to_csv(tmp_path / "quotes.csv", index=False)
    files = [tmp_path / "quotes.csv", exported(world, tmp_path / "trades.csv", SPOT, "tardis")]
    with holding(tmp_path, files, SPOT) as other, pytest.warns(ClockWarning, match="of the same host"):
        assert other.opened.quotes(SPOT, **SPAN, clock="exchange").to_df().quote_clock.isna().all()


def test_the_manuals_feature(world, capsys):
    page = (Path(__file__).parents[2] / "docs" / "research.md").read_text()
    code = re.search(r"## A feature from quotes.*?(with Client.*?)```", page, re.DOTALL)[1]
    exec(code.replace('last="10m"', "**SPAN"), {"Client": world.client, "SPAN": SPAN})
    assert float(capsys.readouterr().out.split()[-1]) > 0.2
