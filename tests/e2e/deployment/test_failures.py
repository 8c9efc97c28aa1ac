"""The whole deployment loses a Spark worker, an ingestor, a gateway and a link, and stores the exchange's data."""

import time
from collections import Counter
from contextlib import suppress
from itertools import pairwise

import pyarrow.compute as pc
import pytest

from ingestors.simulation.books.model import _SEQUENCE_STEP, STEP_NS
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay_client import BookUnavailableError
from tests.e2e.deployment.hosts import GATEWAYS, INGESTORS, WORKERS, running_deployment
from tests.e2e.test_chaos import PERIOD, Truth, assert_becomes, bars_of, next_boundary_ns, ticks_of

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.spark, pytest.mark.kafka, pytest.mark.timeout(3_600)]

TICKERS = [
    *(f"{base}/USDT.BINANCE" for base in ("BTC", "ETH", "SOL", "DOGE", "PEPE", "POL")),
    "XRP/ETH.BINANCE",
    "BTC/USDC:USDC.BINANCE",
    *(f"{base}/{market}" for base in ("BTC", "ETH") for market in ("USDT:USDT.BINANCE", "USDT.OKX")),
]
KINDS = ("tick", "quote", "book")
SINKS = ("ticks", "quotes", "books")
FEEDS = len(TICKERS) * len(KINDS)


@pytest.mark.filterwarnings("ignore::relay_client.ClockWarning")
def test_the_tables_equal_the_exchange_after_three_kills_and_a_cut_link(tmp_path):
    with running_deployment(tmp_path, TICKERS, bar_seconds=PERIOD) as deployment:
        with deployment.client(GATEWAYS[0]) as client:
            for ticker in TICKERS:
                client.recordings.add(ticker, kinds=KINDS, timeout=600)
            wait_for_live_feeds(deployment, client)
        wait_for_rows_after(deployment, 0)
        start_ns = next_boundary_ns()
        apply_faults(deployment)

        with deployment.client(GATEWAYS[1]) as client:
            wait_for_live_feeds(deployment, client)
            recovered_ns = time.time_ns()
            wait_for_distributed_batches(deployment)
            span = Range(start_ns, next_boundary_ns())
            wait_for_rows_after(deployment, span.end_ns)
            check_tables(deployment, client, span, recovered_ns)
            deployment.wait(lambda: not any(one.problems for one in client.recordings.list()), "healthy recordings")


def apply_faults(deployment):
    def counter(name, key):
        return deployment.status(name)["counters"].get(key, 0)

    def feeds(*names):
        return sum(counter(name, "live.tickers") for name in names)

    wait_for_distributed_batches(deployment)
    deployment.wait(lambda: all(map(deployment.tasks, WORKERS)), "tasks on both workers")
    deployment.kill(max(WORKERS, key=deployment.tasks))
    deployment.kill(GATEWAYS[0])
    *survivors, busiest = sorted(INGESTORS, key=feeds)
    deployment.kill(busiest)
    deployment.wait(lambda: feeds(*survivors) == FEEDS, "the takeover from the killed ingestor")
    wait_for_rows_after(deployment, time.time_ns())

    # The isolated ingestor goes on recording, so the log later gets the same messages from two ingestors.
    connected, isolated = sorted(survivors, key=feeds)
    with deployment.cut_off(isolated):
        deployment.wait(lambda: feeds(connected) == FEEDS, "the takeover from the isolated ingestor")
        wait_for_rows_after(deployment, time.time_ns())
    deployment.wait(lambda: feeds(*survivors) == FEEDS, "each feed to run once")
    deployment.wait(lambda: not counter(isolated, "live.spill.bytes"), "an empty spill")
    deployment.wait(lambda: not counter(isolated, "live.log.outstanding"), "the log to acknowledge the backlog")


def wait_for_live_feeds(deployment, client):
    def has_book(ticker):
        with suppress(BookUnavailableError):
            return client.book(ticker, timeout=600) is not None

    for kind in ("tick", "quote"):
        with client.subscribe([f"{ticker}|{kind}" for ticker in TICKERS], timeout=600) as feed:
            silent = set(TICKERS)
            while silent:
                silent.discard(feed.next(timeout=600).ticker)
    deployment.wait(lambda: all(map(has_book, TICKERS)), "every live book")


def wait_for_distributed_batches(deployment):
    """Wait for two more of each job, because the first may have begun earlier."""

    def batches(place):
        queries = deployment.status("job")["queries"]
        return {job: queries[job]["batches"][place] for job in (*SINKS, "bars")}

    before = batches("in_executors")
    deployment.wait(
        lambda: all(count >= before[job] + 2 for job, count in batches("in_executors").items()), "distributed batches"
    )
    assert not any(batches("in_driver").values())


def wait_for_rows_after(deployment, time_ns):
    for table in SINKS:
        deployment.wait(
            lambda t=table: deployment.tickers_after(t, time_ns) == set(TICKERS), f"newer {table} of every market"
        )


def check_tables(deployment, client, span, recovered_ns):
    truths = {ticker: Truth(ticker) for ticker in TICKERS}
    assert deployment.scan("quarantine").to_pylist() == []
    check_trades(deployment, truths, span)
    check_bars(deployment, truths, span)
    for kind, check_rows in (("quote", check_quotes), ("book", check_book)):
        table = deployment.scan(f"{kind}s")
        members = table.group_by(["log_partition", "log_offset"]).aggregate([("ticker", "count_distinct")])
        assert pc.max(members["ticker_count_distinct"]).as_py() > 1, f"no bundle of {kind}s"
        for ticker, truth in truths.items():
            rows = of_ticker(table, ticker).sort_by("number").to_pylist()
            assert doubled(row["number"] for row in rows) == [], (ticker, kind)
            check_rows(truth.book, rows)
            asked = {"kind": kind, "start": span.start_ns, "end": span.end_ns, "unit": "ns"}
            # The table keeps the overlapping runs of two ingestors, of which a read returns one.
            read = client.records(ticker, **asked).to_arrow().to_pylist()
            assert doubled(row["sequence"] for row in read if is_update(row)) == [], (ticker, kind)
            assert len(read) > 0, (ticker, kind)
            missing = client.completeness(ticker, **asked).missing_ranges
            assert unreported_times(rows, span, missing) == [], (ticker, kind, missing)
            assert client.completeness(ticker, **asked | {"start": recovered_ns}).covered_ns > 0, (ticker, kind)


def check_trades(deployment, truths, span):
    def stored():
        table = deployment.scan("ticks").sort_by("trade_number")
        table = table.filter((pc.field("time_ns") >= span.start_ns) & (pc.field("time_ns") < span.end_ns))
        return {ticker: ticks_of(of_ticker(table, ticker)) for ticker in TICKERS}

    assert_becomes(stored, {ticker: truth.ticks(span) for ticker, truth in truths.items()}, "every trade once")


def check_bars(deployment, truths, span):
    def stored():
        table = deployment.scan("ohlc").sort_by("start")
        start_ns = pc.field("start").cast("int64") * 1_000
        table = table.filter((start_ns >= span.start_ns) & (start_ns < span.end_ns))
        table = table.filter(pc.field("period_seconds") == PERIOD)
        return {ticker: bars_of(of_ticker(table, ticker)) for ticker in TICKERS}

    assert_becomes(stored, {ticker: truth.bars(PERIOD, span) for ticker, truth in truths.items()}, "every bar")


def check_quotes(book, rows):
    for row in rows:
        true = book.state(position_of(row))
        for side, best in (("bid", max(true.bids.items())), ("ask", min(true.asks.items()))):
            assert (row[f"{side}_price"], row[f"{side}_amount"]) == tuple(
                map(from_scaled, best, true.decimals, strict=False)
            ), row


def check_book(book, rows):
    """Rebuild the book, and compare all its levels after each row. The model's book fits into one snapshot."""
    sides = {}
    for row in rows:
        if row["kind"] == "INVALID":
            continue
        true = book.state(position_of(row))
        price_factor = 10 ** (row["price_decimals"] - true.decimals[0])
        amount_factor = 10 ** (row["amount_decimals"] - true.decimals[1])
        for side, levels in (("bid", true.bids), ("ask", true.asks)):
            held = sides[side] if row["kind"] == "DELTA" else {}
            held.update(zip(row[f"{side}_prices"], row[f"{side}_amounts"], strict=True))
            sides[side] = {price: amount for price, amount in held.items() if amount}
            expected = {price * price_factor: amount * amount_factor for price, amount in levels.items()}
            assert sides[side] == expected, (row["ticker"], row["number"])


def unreported_times(rows, span, missing):
    """Return the times of the exchange's updates that are neither stored nor in missing time."""
    times = {position_of(row): row["time_ns"] for row in reversed(rows) if row.get("kind") != "INVALID"}
    # Some quotes have only their time of receipt, and an absent one cannot have arrived before its predecessor.
    absent = [
        max(position * STEP_NS, times[before] + 1)
        for before, after in pairwise(sorted(times))
        for position in range(before + 1, after)
    ]
    return [
        time_ns
        for time_ns in absent
        if span.start_ns <= time_ns < span.end_ns and not any(one.start_ns <= time_ns < one.end_ns for one in missing)
    ]


def position_of(row):
    return row["sequence"] // _SEQUENCE_STEP


def is_update(row):
    return "kind" not in row or (row["kind"] == "DELTA" and bool(row["bid_prices"] or row["ask_prices"]))


def of_ticker(table, ticker):
    return table.filter(pc.field("ticker") == ticker)


def doubled(values):
    return [value for value, count in Counter(values).items() if count > 1]
