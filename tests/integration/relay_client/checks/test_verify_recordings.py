"""``relay verify`` on real recordings: no false alarm, and faults that are planted in their text are found."""

import gzip
import json
import random
from collections import Counter
from decimal import Decimal

import pyarrow.parquet as pq
import pytest

from relay.model.tickers import parse_ticker
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.client_world import ready_world

pytestmark = pytest.mark.timeout(900)
SECOND = 10**9
SPOT = "BTC/USDT.BINANCE"
SPOT_START_S = 1_723_161_270


def verified(folder, *requests):
    with ready_world(folder) as world, world.client() as client:
        for request in requests:
            run_import(request, world.tables)
        return client.checks.verify(start="2019-01-01")


def results_of(days, kind, witness):
    return [result for day in days if day.kind == kind for result in day.results if result.witness == witness]


def changed_spot(recorded_data, path, change):
    with gzip.open(recorded_data / "books" / "binance-spot-btcusdt-2024.gz", "rt") as lines, path.open("w") as out:
        for line in lines:
            head, _, text = line.partition(": ")
            if not text.startswith('{"stream"'):
                out.write(line)
                continue
            frame = json.loads(text)
            change(frame["stream"].split("@")[1], frame["data"], Decimal(head) - SPOT_START_S)
            out.write(f"{head}: {json.dumps(frame, separators=(',', ':'))}\n")
    return ImportRequest([path], None)


def test_no_recording_differs(tmp_path, recorded_data):
    paths = sorted((recorded_data / "books").glob("*-20[0-9][0-9].gz"))
    days = verified(tmp_path, *(ImportRequest([path], None) for path in paths if "-v1-" not in path.name))
    assert [one for day in days for one in day.differences] == []
    # Only Binance's captures have a witness of values: quotes and a book, from two channels. No candles are imported.
    agreeing = Counter((day.ticker, day.kind) for day in days if day.verdict == "agrees")
    days_with_both = {SPOT: 2, "BTC/USDT:USDT.BINANCE": 1, "AKRO/USDT:USDT.BINANCE": 1, "SUSHI/USDT:USDT.BINANCE": 1}
    assert agreeing == {(ticker, kind): count for ticker, count in days_with_both.items() for kind in ("book", "quote")}


def test_swapped_sides_and_best_bids_that_are_wrong_for_a_second(tmp_path, recorded_data):
    def change(stream, data, seconds):
        """Every six seconds, the best bid is wrong for a second and until its next change."""
        if stream == "trade":
            data["m"] = not data["m"]
        elif stream == "bookTicker" and 0 <= seconds < 600:
            began = planted.setdefault(int(seconds // 6), seconds)
            if seconds - began < 1:
                data["b"] = str(Decimal(data["b"]) - 1)

    planted = {}
    with ready_world(tmp_path) as world, world.client() as client:
        run_import(changed_spot(recorded_data, tmp_path / "spot.txt", change), world.tables)
        days = client.checks.verify(start="2019-01-01")
        end_s = SPOT_START_S + 610
        samples = client.book_samples(SPOT, start=SPOT_START_S, end=end_s, unit="s", every="100ms", depth=1).to_arrow()
    # The price leaves the range of the recording's only snapshot at times. The book then says nothing.
    is_known = samples["is_valid"].to_numpy(zero_copy_only=False)
    firsts = {number: int((began + Decimal("1.3")) * 10) for number, began in planted.items()}
    witnessed = {number for number, first in firsts.items() if is_known[first : first + 10].all()}
    assert sum(len(result.differences) for result in results_of(days, "tick", "sides")) >= 10
    times = [one.time_ns for result in results_of(days, "book", "quotes") for one in result.differences]
    # The recording's host was 1.3 s behind the exchange.
    found = {(time_ns // SECOND - SPOT_START_S - 1) // 6 for time_ns in times}
    assert len(planted) == 100
    assert len(witnessed) >= 80
    assert witnessed <= found <= planted.keys()


def test_trades_that_are_dropped_doubled_or_altered_are_found_in_their_minute(tmp_path, recorded_data):
    trades = pq.read_table(recorded_data / "binance" / "XRPETH-trades-2019-10-11_13.parquet").to_pylist()
    by_minute = {}
    for one in trades:
        by_minute.setdefault(one["timestamp"] // 60_000, []).append(one)
    chance = random.Random(1)
    planted = chance.sample(sorted(by_minute)[1:-1], 300)
    for number, minute in enumerate(planted):
        own = by_minute[minute]
        at = chance.randrange(len(own))
        own[at : at + 1] = [[], [own[at]] * 2, [own[at] | {"amount": own[at]["amount"] + 1}]][number % 3]
    rows = (one for own in by_minute.values() for one in own)
    lines = (f"{one['timestamp']},{one['side']},{one['price']:.8f},{one['amount']:.0f}" for one in rows)
    path = tmp_path / "trades.csv"
    path.write_text("\n".join(["timestamp,side,price,amount", *lines]))
    ticker = parse_ticker("XRP/ETH.BINANCE")
    candles = recorded_data / "binance" / "XRPETH-1m-2019-10-11_13.parquet"
    days = verified(tmp_path, *(ImportRequest([one], ticker, complete=True) for one in (path, candles)))
    assert {one.time_ns // (60 * SECOND) for day in days for one in day.differences} == set(planted)
