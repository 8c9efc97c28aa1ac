"""Results as data frames, files and pictures."""

import io
import pickle
from dataclasses import replace
from decimal import Decimal
from types import SimpleNamespace

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.files.reader import MarketFile
from relay.model.kinds.registry import QUOTE
from relay.model.market_names import did_you_mean_hint, matches_search
from relay.model.tickers import parse_ticker
from relay.protocol.v1.market_pb2 import Market
from relay_client import (
    Histories,
    History,
    RequestStatus,
    StoredBatches,
    StoredRecords,
    StoredTicks,
    Symbol,
    SymbolList,
)
from relay_client.cli.output import write_file
from relay_client.cli.watch.tick_file import TickFile
from relay_client.common.preview import Preview
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.inventory import Inventory
from relay_client.stored.result import BAR_COLUMNS
from relay_client.ticker_lists import ByTicker
from tests.support.client_world import BTC, bar_rows, minutes
from tests.support.stored.lake import ticks

SPAN = minutes(0, 12)
PRICE, VOLUME = Decimal("64400.12345678"), Decimal("0.0000001")
BARS = History(
    HistoryQuery(BTC, 60, SPAN.start_ns, SPAN.end_ns),
    RequestStatus.OK,
    (SPAN,),
    (),
    "",
    1,
    (),
    bar_rows(SPAN, price=str(PRICE)).select(BAR_COLUMNS),
)
TICKS = StoredTicks(BTC, SPAN, None, ticks(range(4)))


@pytest.mark.parametrize(
    ("calculate", "expected"),
    [
        (lambda f: f.high - f.low, 2),
        (lambda f: f.close.diff(), 0),
        (lambda f: f.close.pct_change() * 100, 0),
        (lambda f: f.close * f.volume, PRICE * VOLUME),
        (lambda f: (f.high + f.low + f.close) / 3 * f.volume, PRICE * VOLUME),
        (lambda f: 1 - f.close / f.open, 0),
        (lambda f: f.close * Decimal("1.5"), PRICE * Decimal("1.5")),
        (lambda f: (f.high - f.low) * 0.25, 0.5),
        (lambda f: (f.high - f.low) / 3, Decimal("0.666666666666666667")),
        (lambda f: (f.close / (f.volume * 0)).isna(), True),
        (lambda f: (f[["high", "low"]] - f[["high", "low"]].shift()).high, 0),
        (lambda f: f.high.resample("1h").max() - f.low.resample("1h").min(), 2),
        (lambda f: (f.high - f.low).rolling(5).mean(), 2),
        (lambda f: (f.close * f.volume).cumsum() / f.volume.cumsum(), PRICE),
        (lambda f: (f.high - f.low).shift().cumprod(), 2**11),
        (lambda f: f.close.shift().cumsum(skipna=False).isna(), True),
        (lambda f: f.volume.cumsum().cummax() - f.volume.cumsum().cummin(), 11 * VOLUME),
        (lambda f: pickle.loads(pickle.dumps(f)).high - f.low, 2),
    ],
)
def test_the_default_frame_can_be_calculated_with(calculate, expected):
    assert calculate(BARS.to_pandas()).iloc[-1] == expected


def test_frames_still_join_and_pass_to_other_libraries():
    frame = BARS.to_pandas()
    stored = pd.ArrowDtype(pa.decimal128(38, 18))
    assert pd.concat([frame, frame.astype({"close": stored})]).close.dtype == stored
    joined = frame.join(frame, suffixes=("", "_other"))
    assert (joined.close - joined.close_other).sum() == 0
    assert pd.read_parquet(io.BytesIO(frame.to_parquet())).close.tolist() == [PRICE] * 12
    assert duckdb.sql("select max(close) from frame").fetchall()[0][0] == pl.from_pandas(frame)["close"].max() == PRICE


def test_turnover_is_exact_in_duckdb_and_polars():
    big = BARS.to_arrow().set_column(BAR_COLUMNS.index("volume"), "volume", BARS.to_arrow()["close"])
    bars = replace(BARS, _bars=big)
    assert bars.to_duckdb().aggregate("sum(close * volume)").fetchall()[0][0] == 12 * PRICE * PRICE
    assert bars.to_polars().select((pl.col("close") * pl.col("volume")).sum()).item() == 12 * PRICE * PRICE


@pytest.mark.parametrize("numbers", ["exact", "float"])
def test_ticks_have_a_datetime_index(numbers):
    frame = TICKS.to_pandas(numbers=numbers).tz_convert("Asia/Tokyo")
    assert frame.loc["2023-11-14"].price.resample("1min").max().tolist() == [4]


def test_several_histories_are_indexed_by_ticker_and_start():
    assert Histories({BTC: BARS}).to_pandas(numbers="float").close.unstack("ticker").shape == (12, 1)


def test_the_notebook_view_escapes_text_and_the_chart_shows_what_is_missing(monkeypatch):
    monkeypatch.setenv("MPLBACKEND", "agg")
    bars = replace(BARS, warning="<script>", missing=(minutes(12, 15),))
    assert "&lt;script&gt;" in bars._repr_html_()
    assert bars._repr_html_().count("<tr>") == 12
    axes = bars.plot()
    assert (len(axes.containers[0]), axes.get_legend_handles_labels()[1]) == (12, ["missing"])
    assert all(float(label.get_text()) > 64_000 for label in axes.get_yticklabels())
    [volumes] = axes.figure.axes[1].containers
    for candle, volume, bar in zip(axes.containers[0], volumes, bars, strict=True):
        assert (volume.get_x(), volume.get_width()) == (candle.get_x(), candle.get_width())
        assert volume.get_height() == pytest.approx(float(bar.volume))


@pytest.mark.parametrize("form", ["csv", "parquet", "arrow", "json"])
def test_exported_bars_are_read_back(tmp_path, form):
    write_file(BARS, tmp_path / f"bars.{form}")
    rows = MarketFile(tmp_path / f"bars.{form}", parse_ticker(BTC)).read()
    names = ["open", "high", "low", "close", "volume", "quote_volume", "trades"]
    assert rows.select(names).to_pylist() == BARS.to_arrow().select(names).to_pylist()


def test_exported_ticks_are_read_back_with_their_sides(tmp_path):
    with TickFile(tmp_path / "watched.parquet") as file:
        for tick in TICKS:
            file.append(tick)
    TICKS.to_pandas().to_csv(tmp_path / "stored.csv")
    for path in tmp_path.iterdir():
        rows = MarketFile(path, parse_ticker(BTC)).read().to_pylist()
        assert [(r["time"], r["price"], r["taker_buy"]) for r in rows] == [
            (t.time_ns, t.price, t.taker_buy) for t in TICKS
        ]


def test_markets_are_found_by_their_usual_names():
    for name in ("BTCUSD", "btc-usd", "XBT/USD", "XXBTZUSD", "xbt", "KRAKEN:BTCUSD", "btc/"):
        assert matches_search(name, "BTC/USD.KRAKEN", "XXBTZUSD")
        assert not matches_search(name, "ETH/USD.KRAKEN", "XETHZUSD")
    known = ["BTC/USD.KRAKEN", "DOGE/EUR.KRAKEN"]
    assert (
        did_you_mean_hint("XBT/USD.KRAKEN", known)
        == did_you_mean_hint("BTC/UDS.KRAKEN", known)
        == "; did you mean BTC/USD.KRAKEN?"
    )
    assert did_you_mean_hint("QQQ/WWW.KRAKEN", known) == ""


@pytest.mark.parametrize("price", ["0.00141557", "64400.12345678", "0.000000000000000001", "0"])
def test_a_float_is_the_nearest_to_its_decimal(price):
    bars = replace(BARS, _bars=bar_rows(SPAN, price=price).select(BAR_COLUMNS))
    assert bars.to_pandas(numbers="float").close.iloc[0] == bars.to_polars(numbers="float")["close"][0] == float(price)


@pytest.mark.parametrize("result", [BARS, TICKS])
def test_results_have_indexing_a_plain_frame_and_a_parquet_file(result, tmp_path):
    values = list(result)
    assert (result[0], result[-1], result[1:3], result[::-2]) == (values[0], values[-1], values[1:3], values[::-2])
    with pytest.raises(IndexError):
        result[len(values)]
    frame = result.to_df()
    assert frame["close" if result is BARS else "price"].resample("1h").last().dtype == "float64"
    result.to_parquet(tmp_path / "rows.parquet")
    assert pq.read_table(tmp_path / "rows.parquet").to_pylist() == result.to_arrow().to_pylist()


def test_symbols_have_frames():
    market = Market(market_id=BTC, base_asset="BTC", supported_periods=[60])
    assert SymbolList([Symbol.of(market)]).to_df().loc[BTC, "base"] == "BTC"
    assert SymbolList().to_df().empty


def test_a_printed_result_is_a_table_with_its_prices_first(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    caption, head, *rows, _hidden = str(BARS).splitlines()
    assert caption == repr(BARS)
    assert head.split()[:4] == ["start", "open", "high", "close"]
    assert str(PRICE) in rows[0]
    assert (len(rows), set(rows[5].split()), max(map(len, rows)) <= 80) == (11, {"…"}, True)


def test_several_results_and_lists_print_as_one_table():
    trades = replace(
        TICKS, completeness=SimpleNamespace(missing_ranges=(SPAN,), below_grade_ranges=(), is_lossless=False)
    )
    market = Symbol.of(Market(market_id=BTC, base_asset="<B\x1b[2J>"))
    heads = {
        "time price amount": trades,
        "ticker time price": ByTicker({BTC: trades}),
        "ticker start open": Histories({BTC: BARS}),
        "ticker": SymbolList([market]),
    }
    for head, result in heads.items():
        assert str(result).splitlines()[1].split()[: len(head.split())] == head.split()
        assert "".join(f"<th>{name}</th>" for name in head.split()) in result._repr_html_()
    assert "missing" in str(ByTicker({BTC: trades})).splitlines()[0]
    assert "\x1b" not in str(SymbolList([market]))
    assert "&lt;B" in SymbolList([market])._repr_html_()
    for empty in (SymbolList(), Inventory(), ByTicker(), Histories(), replace(BARS, _bars=BARS.to_arrow()[:0])):
        assert len(str(empty).splitlines()) == 1


@pytest.mark.parametrize(("result", "first"), [(BARS, ["close", "open", "high", "low"]), (TICKS, ["price", "amount"])])
def test_a_plain_frame_begins_with_prices_and_keeps_every_column(result, first):
    frame = result.to_df()
    assert list(frame.columns[: len(first)]) == first
    pd.testing.assert_frame_equal(frame, result.to_pandas(numbers="float"), check_like=True)
    assert first[0] in str(frame).splitlines()[0]


@pytest.mark.parametrize("result", [BARS, Histories({BTC: BARS})])
def test_bars_show_their_close_in_a_narrow_terminal(result, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    assert "close" in str(result).splitlines()[1].split()
    with pd.option_context("display.max_columns", 0):
        assert {"close", "volume"} <= set(str(result.to_df()).splitlines()[0].split())


def test_a_frame_of_quotes_shows_both_prices_in_a_narrow_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    quote = QUOTE.message(ticker=BTC, timestamp=SPAN.start_ns + 1_000, bid_price=64_400, ask_price=64_401)
    quotes = StoredRecords(BTC, SPAN, None, QUOTE.storage.series_table([quote], [0], [0]), QUOTE)
    with pd.option_context("display.max_columns", 0):
        assert {"bid_price", "ask_price"} <= set(str(quotes.to_df()).splitlines()[0].split())


def test_a_frame_of_trades_shows_their_side_in_a_narrow_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    with pd.option_context("display.max_columns", 0):
        assert {"price", "amount", "taker_buy"} <= set(str(TICKS.to_df()).splitlines()[0].split())


def test_a_bar_is_one_short_line_with_every_digit():
    bar = replace(BARS[0], open=Decimal(2), high=Decimal("3.5"), low=Decimal("1E-9"), close=Decimal(3), volume=None)
    assert repr(bar).startswith(f"Bar({BTC} 1m {bar.start:%Y-%m-%dT%H:%M:%SZ}: ")
    assert repr(bar).endswith(": O 2 H 3.5 L 0.000000001 C 3)")
    assert repr(replace(bar, is_provisional=True)).endswith(" C 3, provisional)")


def test_batches_are_one_line():
    batches = StoredBatches(BTC, SPAN, BARS.to_arrow().schema, (), None, print)
    assert repr(batches) == f"StoredBatches({BTC}, {SPAN}: nothing missing)"


def test_columns_that_do_not_fit_are_named():
    preview = Preview("caption", [["time", "price", "amount", "side"], ["1", "2", "3", "4"]])
    assert preview.text(12).splitlines()[-1] == "too wide to show: amount, side"
    assert "too wide" not in preview.text(80)
