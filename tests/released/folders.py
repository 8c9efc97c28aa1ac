"""The released data folders, and checks that a client reads from their tables what the release read."""

import csv
import hashlib
import json
import tarfile
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace

HERE = Path(__file__).parent
FOLDERS = {
    "v1": ("v1/data.tar.xz", "v1/expected.json"),
    "v3-kafka": ("v3/data-kafka.tar.xz", "v3/expected-kafka.json"),
    "v3-embedded": ("v3/data-embedded.tar.xz", "v3/expected-embedded.json"),
    "v4": ("v4/data.tar.xz", "v4/expected.json"),
    "v8": ("v8/data.tar.xz", "v8/expected.json"),
    "v11": ("v11/data.tar.xz", "v11/expected.json"),
    "v16": ("v16/data.tar.xz", "v16/expected.json"),
}
"""The oldest first."""
SERIES = {
    "tick": ("ticks", ["trade_number", "time_ns", "price", "amount", "quote_amount", "taker_buy"]),
    "quote": ("quotes", ["time_ns", "bid_price", "bid_amount", "ask_price", "ask_amount"]),
    "derivative": ("derivative_tickers", ["time_ns", "mark_price", "funding_rate", "open_interest"]),
    "liquidation": ("liquidations", ["time_ns", "price", "amount"]),
    "funding": ("funding", ["time_ns", "rate"]),
}
"""By kind: the call that reads it, and the columns in the digest."""


def unpack(name, parent):
    """Return the folder, and what the release read from it."""
    data, expected = FOLDERS[name]
    with tarfile.open(HERE / data) as archive:
        archive.extractall(parent)
    [folder] = parent.iterdir()
    read = {"events": [], "recordings": [], "series": [], "live": None, "found": {}}
    for path in (HERE / expected, (HERE / data).with_name("series.json"), (HERE / data).with_name("fetched.json")):
        if path.exists():
            read |= json.loads(path.read_text())
    read["standby"] = read["found"].pop("standby", [])
    for part in ("verified", "compared"):
        path = (HERE / data).with_name(f"{part}.json")
        read[part] = json.loads(path.read_text()) if path.exists() else {}
    if read["compared"]:
        # Each compared market has a recording, which was added after series.json had listed the others.
        compared = {row["ticker"] for row in csv.DictReader(read["compared"]["comparison"])}
        read["recordings"] += sorted(compared - set(read["standby"]))
    return folder, SimpleNamespace(**read)


def texts(*numbers):
    return [str(number.normalize()) for number in numbers]


def exact(value):
    return value.normalize() if isinstance(value, Decimal) else value


def levels(book):
    return book and [(exact(level.price), exact(level.amount)) for level in (*book.bids, *book.asks)]


def digest(rows, found):
    missing = [[hole.start_ns, hole.end_ns] for hole in found.missing]
    return {"rows": len(rows), "sha256": hashlib.sha256(repr(rows).encode()).hexdigest(), "missing": missing}


def digest_of_rows(found, columns):
    rows = found.to_arrow().select(columns).to_pylist()
    return digest([[exact(value) for value in row.values()] for row in rows], found)


def digest_of_books(client, ticker, **span):
    found = client.book_samples(ticker, every="1s", depth=10, **span)
    return digest([levels(book) for book in found], found)


def check_bars(client, expected):
    for entry in expected.history:
        # The bar that was still open when the folder was written is not in it.
        end = datetime.fromisoformat(entry["rows"][-1][0]) + timedelta(seconds=1)
        bars = client.history(entry["ticker"], start=entry["start"], end=end, period=entry["period"])
        assert bars.requests == ()
        rows = [[b.start.isoformat(), *texts(b.open, b.high, b.low, b.close, b.volume)] for b in bars]
        assert rows == entry["rows"]


def check_ticks(client, expected):
    for entry in expected.ticks:
        ticks = client.ticks(entry["ticker"], start=entry["start"], end=entry["end"])
        assert [[t.trade_id, t.time.isoformat(), *texts(t.price, t.amount)] for t in ticks] == entry["rows"]


def check_series(client, expected):
    """The rows and holes of each kind that 0.3.0 added."""
    for entry in expected.series:
        span = {"start": entry["start"], "end": entry["end"]}
        if entry["kind"] == "book":
            found = digest_of_books(client, entry["ticker"], **span)
        else:
            call, columns = SERIES[entry["kind"]]
            found = digest_of_rows(getattr(client, call)(entry["ticker"], **span), columns)
        assert found == entry["found"], (entry["ticker"], entry["kind"])


def check_fetched(client, expected):
    """What 0.4.0 added: more kinds, a book from an archive, the rows' sources and their times of receipt."""
    if not expected.found:
        return
    hours = {"start": "2024-03-01T00:00Z", "end": "2024-03-01T03:00Z", "fetch": False}
    minute = {"start": "2025-03-01T00:01Z", "end": "2025-03-01T00:02Z", "fetch": False}
    candle = ["time_ns", "open", "high", "low", "close"]
    interest = client.open_interest("ETH/USDT:USDT.BYBIT", **hours)
    quotes = client.quotes("BTC/USDT:USDT.BINANCE", **expected.live)
    trades = client.ticks("BTC/USDT:USDT.BYBIT", **expected.live)
    assert expected.found == {
        "open interest": digest_of_rows(interest, ["time_ns", "amount", "received_ns", "fetched_from"]),
        "mark": digest_of_rows(client.mark_candles("BTC/USDT:USDT.BINANCE", **hours), candle),
        "index": digest_of_rows(client.index_candles("BTC/USDT:USDT.BINANCE", **hours), candle),
        "archived book": digest_of_books(client, "ETH/USDT:USDT.BYBIT", **minute),
        "receipts of quotes": digest_of_rows(quotes, ["time_ns", "received_ns"]),
        "receipts of trades": digest_of_rows(trades, ["time_ns", "received_ns", "exchange_trade_id"]),
    }


def check_verified(client, expected):
    """What 0.5.0 added: stored verdicts, and the digests that users keep with a backtest."""
    if not expected.verified:
        return
    ticker = "SOL/USDT.BINANCE"
    minutes = {"start": "2024-04-02T09:00Z", "end": "2024-04-02T09:05Z"}
    days = client.checks.verdicts(ticker, start="2024-04-02", end="2024-04-03")
    assert expected.verified == {
        "digest of trades": client.ticks(ticker, **minutes).digest,
        "digest of bars": client.history(ticker, period="1m", **minutes).digest,
        "verdicts": sorted([day.kind, day.verdict, day.rows, day.digest] for day in days),
    }


def check_compared(client, expected):
    """What 0.6.0 added: the rows of declared exchanges, and the comparison of an asset's markets."""
    if not expected.compared:
        return
    period = expected.compared["period"]
    found = {"period": period}
    for ticker in ("SOL/USDT:USDT.GATE", "SOL/USDT:USDT.KUCOIN"):
        for call in ("ticks", "quotes"):
            rows = getattr(client, call)(ticker, **period)
            missing = [[hole.start_ns, hole.end_ns] for hole in rows.missing]
            found[f"{call} of {ticker}"] = [len(rows), rows.digest, missing]
    frame = client.across("SOL", every="10s", **period).to_df()
    columns = frame[["mid", "funding_rate", "open_interest", "volume"]]
    found["comparison"] = columns.sort_index().to_csv(float_format="%.9g").splitlines()
    assert found == expected.compared


TABLE_CHECKS = (check_bars, check_ticks, check_series, check_fetched, check_verified, check_compared)
