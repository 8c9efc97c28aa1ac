"""On every real recording with trades and quotes or books, takers pay the spread, whatever the host's clock shows."""

import gzip
import json
import re
from decimal import Decimal

import pytest

from relay.model.tickers import parse_ticker
from relay.tables import TableSettings
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.stored.real_takers import check_against_the_market, joined_by_the_job

OTHERS = (
    "books/binance-spot-btcusdt-2024.gz",
    "books/binance-usdm-alts-2021.gz",
    "books/binance-usdm-btcusdt-2024.gz",
    "books/bybit-spot-2026.gz",
    "books/coinbase-advanced-btc-usd-2026.gz",
    "books/coinbase-exchange-2021.gz",
    "books/hyperliquid-btc-2025.gz",
    "books/okx-2022.gz",
    "captures/BINANCE.*",
    "captures/COINBASE.*",
)
RECORDINGS = ["books/bybit-linear-2026.gz", *(pytest.param(name, marks=pytest.mark.release) for name in OTHERS)]
RECEIPT = re.compile(r"^((?:\S+ (?:<->|->|<-) )?)(\d+\.?\d*)")
JOINED = ["ticker", "time_ns", "bid_price", "bid_amount", "ask_price", "ask_amount", "mid_1s", "quote_clock"]


def tables_in(folder):
    folder.mkdir()
    return TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")


def shifted(source, target, shift_s):
    """Copy a capture as a host with another clock would have written it."""
    with gzip.open(source, "rt") as lines:
        text = "".join(RECEIPT.sub(lambda found: f"{found[1]}{Decimal(found[2]) + shift_s}", line) for line in lines)
    if "usdm-btcusdt" in source.name:
        # Only the aggregates of perpetuals are stored, so each single trade stands for one.
        text = text.replace("@trade", "@aggTrade").replace('"e":"trade"', '"e":"aggTrade"')
        text = re.sub(r'"t":(\d+)', r'"a":\1,"f":\1,"l":\1', text)
    target.write_bytes(gzip.compress(text.encode(), 1))
    return target


@pytest.mark.parametrize("pattern", RECORDINGS)
def test_real_takers_pay_the_spread_by_any_clock_of_the_host(tmp_path, recorded_data, pattern):
    answers = []
    for shift_s in (-2, 0, 2):
        folder = tmp_path / str(shift_s)
        tables = tables_in(folder)
        paths = [shifted(path, folder / path.name, shift_s) for path in sorted(recorded_data.glob(pattern))]
        run_import(ImportRequest(paths, None), tables)
        trades = joined_by_the_job(tables, folder / "joined")
        check_against_the_market(tables, trades)
        answers.append(trades.select(JOINED))
    assert answers[0] == answers[1] == answers[2]


def messages_of(path):
    with gzip.open(path, "rt") as lines:
        return [json.loads(line.partition(": ")[2]) for line in lines if re.match(r"[\d.]+: \{", line)]


def bybits_files(folder):
    messages = messages_of(folder / "bybit-linear-2026.gz")
    books = [one for one in messages if one.get("topic") == "orderbook.200.SOLUSDT"]
    trades = [trade for one in messages if one.get("topic") == "publicTrade.SOLUSDT" for trade in one["data"]]
    rows = [f"{Decimal(one['T']) / 1_000},SOLUSDT,{one['S']},{one['v']},{one['p']},{one['i']}" for one in trades]
    return "SOL/USDT:USDT.BYBIT", books, ["timestamp,symbol,side,size,price,trdMatchID", *rows]


def okxs_files(folder):
    messages = [one for one in messages_of(folder / "okx-2022.gz") if "data" in one]
    own = [one for one in messages if one["arg"]["instId"] == "BTC-USDT"]
    books = [
        {"instId": "BTC-USDT", "action": one["action"]}
        | {name: one["data"][0][name] for name in ("ts", "asks", "bids")}
        for one in own
        if one["arg"]["channel"] == "books"
    ]
    trades = [trade for one in own if one["arg"]["channel"] == "trades" for trade in one["data"]]
    rows = [",".join(one[name] for name in ("instId", "tradeId", "side", "px", "sz", "ts")) for one in trades]
    return "BTC/USDT.OKX", books, ["instrument_name,trade_id,side,price,size,created_time", *rows]


@pytest.mark.parametrize("files", [bybits_files, okxs_files])
def test_so_they_do_in_the_layout_of_the_archives_which_have_only_books(tmp_path, recorded_data, files):
    """No file of these archives is at hand, so real messages are written as they lay them out."""
    ticker, books, trades = files(recorded_data / "books")
    tables = tables_in(tmp_path / "tables")
    for name, lines in (("books.data", map(json.dumps, books)), ("trades.csv", trades)):
        (tmp_path / name).write_text("\n".join(lines) + "\n")
        run_import(ImportRequest([tmp_path / name], parse_ticker(ticker)), tables)
    joined = joined_by_the_job(tables, tmp_path / "joined")
    check_against_the_market(tables, joined)
    assert set(joined["quote_clock"].drop_null().to_pylist()) == {"book"}
    assert joined["mid_1s"].null_count < len(joined) / 2
