"""Trades without consecutive ids that share a timestamp keep the exchange's order, whichever sources they are from."""

import time
from itertools import accumulate, groupby, pairwise
from random import Random

import pyarrow as pa
import pytest

from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, intersect
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.store.batches import FeedBatch, FetchBatch
from relay.tables.store.write import Policy, store
from tests.integration.spark_jobs.imports.test_fill import BYBIT, MS, Installation, at, table, trade
from tests.support.seeds import seeds

TRADES = 60
MARKETS = 30


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


def recorded(ticker, times, runs):
    """Return the trades of some runs, as a feed numbers them. A trade's id is its place in the exchange's order."""
    rows = []
    for run in runs:
        lowest = rows[-1]["trade_number"] + 1_000 if rows else 0
        for number, place in enumerate(run, max(lowest, times[run[0]] // 1_000)):
            rows.append(trade(2 * place, time_ns=times[place], trade_number=number, exchange_trade_id=str(place)))
    return table(TICK, ticker, rows)


def runs_with_outages(random):
    """A connection may begin and end amid the trades of a timestamp."""
    edges = sorted(random.sample(range(TRADES + 1), 2 * random.randint(1, 4)))
    return [range(start, stop) for start, stop in zip(edges[::2], edges[1::2], strict=True)]


def sink(installation, parts):
    batch = FeedBatch(installation.writer.version("ticks"), pa.concat_tables(parts), time.time_ns())
    installation.writer.commit_series("ticks", [store(batch, Policy.APPEND)])


@pytest.mark.parametrize("case", ["stored", "waiting"])
@pytest.mark.parametrize("seed", seeds(1, new=5))
def test_a_complete_instant_has_the_order_of_the_exchange(ours, tmp_path, seed, case):
    random = Random(seed)
    theirs = Installation(tmp_path / "theirs")
    tickers = [f"C{index}/USDT.BYBIT" for index in range(MARKETS)]
    batches = [[], [], []]
    copies = []
    for ticker in tickers:
        times = [at(0) + step * MS for step in accumulate(random.choices([0, 0, 0, 1, 300], k=TRADES))]
        our_runs = runs_with_outages(random)
        their_runs = runs_with_outages(random)
        own = recorded(ticker, times, our_runs)
        cuts = [len(own)] * 2 if case == "stored" else sorted(random.choices(range(len(own) + 1), k=2))
        for batch, (start, stop) in zip(batches, pairwise([0, *cuts, len(own)]), strict=True):
            batch.append(own[start:stop])
        copies.append(recorded(ticker, times, their_runs))
    sink(theirs, copies)
    sink(ours, batches[0])
    ours.fill(theirs.data)
    sink(ours, batches[1])
    sink(ours, batches[2])

    mixed = 0
    for ticker in tickers:
        missing = ours.reader.missing(TICK, ticker, within=Range(at(-1), at(1_000)))
        for time_ns, instant in groupby(ours.rows(TICK, ticker), lambda row: row["time_ns"]):
            if intersect(Range(time_ns, time_ns + 1), missing):
                continue
            rows = list(instant)
            places = [int(row["exchange_trade_id"]) for row in rows]
            assert places == sorted(set(places)), ticker
            mixed += len({row["imported_from"] for row in rows}) > 1
    assert mixed, "no complete timestamp has trades of both sources"


@pytest.mark.parametrize("stored", [range(4), range(1, 5), range(4, 5), range(4, 6)])
def test_fetched_trades_surround_the_recorded_ones_of_their_timestamp(ours, stored):
    times = [at(1)] * 6
    sink(ours, [recorded(BYBIT, times, [stored])])
    claimed = {"start": at(0), "end": at(2)}
    record = PastRows(ticker=BYBIT, kind=TICK.name, source="api", fetched_at=1, spans=[claimed])
    batch = FetchBatch(ours.writer.version("ticks"), recorded(BYBIT, times, [range(6)]), [record])
    ours.writer.commit_series("ticks", [store(batch, Policy.FILL)])
    assert [row["exchange_trade_id"] for row in ours.rows(TICK, BYBIT)] == list("012345")
