"""What holds on every real market: trades get a quote, and takers pay the spread."""

import pyarrow.parquet as pq

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from spark_jobs.batch.research import JoinJob, plan_join_shards, traded_times
from spark_jobs.batch.shards import OutputFolder


def joined_by_the_job(tables, folder):
    """Return all stored trades with their quotes and a markout."""
    lake = open_tables(tables)
    join = QuoteJoin(with_quote=True, markouts={"mid_1s": 10**9})
    writer = BulkWriter(tables)
    trades, quotes, books = (writer.view(kind.storage.table, "") for kind in (TICK, QUOTE, BOOK))
    for shard in plan_join_shards(lake, traded_times(lake, ["*"], Range(0, 2**62)), join):
        OutputFolder(f"file://{folder}", {}).write_shard(JoinJob(trades, quotes, join, books), shard)
    return pq.read_table(folder).sort_by([(name, "ascending") for name in ("ticker", "time_ns", "trade_number")])


def check_against_the_market(tables, trades):
    """The proved time is that of the quotes or the book, by the exchange's clock or within seconds of it."""
    series = [one for one in open_tables(tables).inventory("*") if one.kind in ("quote", "book")]
    paid, proved = [], []
    for row in trades.to_pylist():
        known = [part for one in series if one.ticker == row["ticker"] for part in one.covered]
        if any(part.start_ns <= row["time_ns"] < part.end_ns for part in known):
            proved.append(row["bid_price"] is not None)
        if row["bid_price"] is not None:
            mid = (row["bid_price"] + row["ask_price"]) / 2
            paid.append((row["price"] - mid) / mid * (1 if row["taker_buy"] else -1))
    assert sum(proved) >= 0.95 * len(proved) > 0
    assert sum(one < 0 for one in paid) <= 0.03 * len(paid)
    assert sum(paid) > 0
