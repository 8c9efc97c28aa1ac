"""Real captures, imported and exported in Tardis's format, give the best prices of their raw depth updates."""

import csv
import gzip
import json
from itertools import groupby

import pytest

from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


def apply(side, price, amount):
    if float(amount):
        side[float(price)] = amount
    else:
        side.pop(float(price), None)


def raw_best_prices(path):
    """Return them by the exchange's time in microseconds."""
    with gzip.open(path, "rt") as lines:
        messages = [json.loads(line.partition(": ")[2]) for line in lines if "depthUpdate" in line or '"bids"' in line]
    [snapshot] = [one for one in messages if "bids" in one]
    bids, asks = ({float(price): amount for price, amount in snapshot[side]} for side in ("bids", "asks"))
    best = {}
    for update in (one["data"] for one in messages if "data" in one and one["data"]["u"] > snapshot["lastUpdateId"]):
        for side, levels in ((bids, update["b"]), (asks, update["a"])):
            for level in levels:
                apply(side, *level)
        best[update.get("T", update["E"]) * 1_000] = max(bids), min(asks)
    return best


def exported_best_prices(path):
    book = {"bid": {}, "ask": {}}
    best = {}
    last_us = 0
    with path.open() as lines:
        for local_us, rows in groupby(csv.DictReader(lines), lambda row: int(row["local_timestamp"])):
            assert local_us > last_us
            last_us = local_us
            for place, row in enumerate(rows):
                if not place and row["is_snapshot"] == "true":
                    book = {"bid": {}, "ask": {}}
                apply(book[row["side"]], row["price"], row["amount"])
            best[int(row["timestamp"])] = max(book["bid"]), min(book["ask"])
    return best


@pytest.mark.parametrize(("name", "ticker"), [("spot", "BTC/USDT.BINANCE"), ("usdm", "BTC/USDT:USDT.BINANCE")])
def test_an_exported_book_has_both_sides_where_the_price_leaves_the_snapshot(recorded_data, tmp_path, name, ticker):
    capture = recorded_data / "books" / f"binance-{name}-btcusdt-2024.gz"
    with ready_world(tmp_path) as world:
        run_import(ImportRequest([capture], None), world.tables)
        done = relay(world, "export", ticker, "--kind=books", "--format=tardis", f"--output={tmp_path / 'book.csv'}")
    assert done.returncode == 0, done.stderr
    # The quotes confirm every best level but those of two updates of the spot market.
    assert ("the price has left" in done.stderr) == (name == "spot")
    exported = exported_best_prices(tmp_path / "book.csv")
    assert [at for at, best in raw_best_prices(capture).items() if exported.get(at) != best] == []


def test_a_strict_export_fails_where_no_best_bid_is_known(recorded_data, tmp_path):
    capture = tmp_path / "depth.txt"
    with gzip.open(recorded_data / "books" / "binance-usdm-btcusdt-2024.gz", "rt") as lines:
        capture.write_text("".join(line for line in lines if not line[0].isdigit() or "@depth" in line))
    span = "--start=2024-08-08T23:57:45Z", "--end=2024-08-08T23:58:12Z"
    output = f"--output={tmp_path / 'book.csv'}"
    with ready_world(tmp_path) as world:
        run_import(ImportRequest([capture], None), world.tables)
        done = relay(world, "export", "BTC/USDT:USDT.BINANCE|book", "--format=tardis", "--strict", *span, output)
    assert done.returncode == 5, done.stderr
    assert "the price has left the snapshot's range" in done.stderr
    assert exported_best_prices(tmp_path / "book.csv")
