"""Whatever records the log loses, no bar is wrongly complete, no absence is invented, and the trades come again."""

import random

import pyarrow as pa
import pytest

from relay.protocol.v1 import trigger_pb2
from relay.tables.schema import GAPS_COLUMNS
from relay_client.pattern_builder import when
from spark_jobs.bars.engine.builder import BarBuilder
from spark_jobs.bars.engine.values import BarHeartbeat, BarRules, BarTrade, TradeBuiltBar
from spark_jobs.runtime.causes import is_corrupt_batch_error, root_cause
from spark_jobs.sink.lost_trades import LostTradeTracker, id_runs
from spark_jobs.triggers.evaluator import TriggerEvaluator
from tests.support.feeds.logged_feed import STEP_NS, LoggedFeed, S, random_trades
from tests.unit.spark_jobs.triggers.worlds import BASE, BTC, IDS

STEPS = 80


def fold(builder, record):
    payload = record.payload
    if isinstance(payload, BarHeartbeat):
        return [made for made in builder.on_heartbeat(BTC, payload) if isinstance(made, TradeBuiltBar)]
    if isinstance(payload, BarTrade):
        builder.on_trade(BTC, payload)
    else:
        builder.on_gap(BTC, payload, offset=record.offset)
    return []


@pytest.mark.parametrize("is_refetched", [True, False])
@pytest.mark.parametrize("seed", range(10))
def test_bars_and_silences_are_true_whichever_records_are_lost(seed, is_refetched):
    rng = random.Random(seed)
    trades = random_trades(rng, BASE, steps=STEPS)
    feed, rules = LoggedFeed(BTC, trades, rng), BarRules(keep_ns=10**15)
    builder, evaluator = BarBuilder(rules, lambda _: [2]), TriggerEvaluator(lateness_ns=0)
    request = trigger_pb2.CEPTriggerRequest(trigger_id=IDS[0], pattern=when(BTC).silent_for("2s").build())
    evaluator.register(request, since_ns=BASE)
    bars, fired, read, losing = [], [], 0, 0
    for step in range(-6, 1_500):
        is_troubled = 0 <= step < STEPS
        feed.step(BASE + step * STEP_NS, faults=0.05 * is_troubled)
        for record in feed.records[read:]:
            losing = rng.randint(1, 8) if is_troubled and rng.random() < 0.04 else max(losing - 1, 0)
            if not losing:
                bars += fold(builder, record)
                fired += evaluator.process([record])
        read = len(feed.records)
        if rng.random() < 0.01:
            builder.restore(builder.encode())
        known = builder.tickers[BTC].gaps
        for hole in [*known.holes, *known.overdue] if is_refetched and step % 4 == 0 else ():
            feed.execute(feed.engine.on_lost((hole.first, hole.from_ns), (hole.last, hole.to_ns)))
    times = [time_ns for _, time_ns, _, _ in trades]
    for bar in bars:
        assert bar.incomplete or bar.trades == sum(bar.start_ns <= at < bar.start_ns + 2 * S for at in times)
    for match, _ in fired:
        assert not any(match.fired_at_ns - 2 * S < at < match.fired_at_ns for at in times)
    if is_refetched:
        last = {bar.start_ns: bar for bar in bars}
        assert sum(bar.trades for bar in last.values() if not bar.incomplete) == len(trades) - 1
    assert not builder.tickers[BTC].gaps.pending_fills


def ticks(*numbers):
    return id_runs(pa.table({"ticker": [BTC] * len(numbers), "trade_number": numbers, "time_ns": numbers}))


def gaps(*rows):
    shared = {"ticker": BTC, "cause": "SEQUENCE", "said_ns": 0, "log_partition": 0}
    names = ("state", "first_number", "last_number", "from_ns", "to_ns", "log_offset")
    return pa.Table.from_pylist(
        [shared | dict(zip(names, (*row, row[1] - 1, row[2] + 1, at), strict=True)) for at, row in enumerate(rows)],
        GAPS_COLUMNS,
    )


def test_the_archive_misses_the_ids_after_its_newest_trade_until_they_come():
    holes = LostTradeTracker({BTC: (10, 10)})
    assert holes.process(ticks(15, 14, 14), gaps()) == [(BTC, 11, 13, 10, 14)]
    assert holes.process(ticks(11, 12, 16), gaps(("OPEN", 11, 13))) == [(BTC, 11, 13, 10, 14)]
    assert holes.process(ticks(13), gaps(("FILLED", 11, 13))) == []


def test_the_archive_leaves_a_gap_to_its_feed_unless_the_fill_is_lost():
    holes = LostTradeTracker({})
    assert holes.process(ticks(1, 5, 9), gaps(("OPEN", 2, 4), ("OPEN", 6, 8), ("UNFILLABLE", 6, 8))) == []
    assert holes.process(ticks(2), gaps(("FILLED", 2, 4))) == [(BTC, 3, 4, 1, 5)]
    assert holes.process([], gaps(("OPEN", 3, 4), ("UNFILLABLE", 3, 4))) == []


def test_a_java_stack_trace_is_reported_by_its_cause():
    cause = "KafkaException: Record batch for partition market-tick-3 at offset 7 is invalid, cause: Record is corrupt"
    error = RuntimeError(
        "An error occurred while calling o1.getResult.\n: org.apache.spark.SparkException: Exception thrown\n\tat a.B\n"
        f"Caused by: org.apache.spark.SparkException: Job aborted\nCaused by: org.apache.kafka.common.{cause}\n\tat c.D"
    )
    assert (root_cause(error), is_corrupt_batch_error(error)) == (cause, True)
    assert (root_cause(OSError("no space\nleft")), is_corrupt_batch_error(OSError("no space"))) == ("no space", False)
