"""Which tickers get a running bar from a micro-batch."""

import pytest

from relay.protocol.envelope import encode_record
from relay.protocol.tick_batch import TickRow
from relay.protocol.topics import ANY_TICKER
from relay.protocol.v1.market_pb2 import Heartbeat
from spark_jobs.bars.engine.values import BarRules
from spark_jobs.bars.period_leases import TickerPeriods
from spark_jobs.bars.step import BarParameters, bars_step
from spark_jobs.runtime.records import NO_RECORDS
from tests.conformance.test_tick_batches import batch, table

S = 10**9
MINUTE_NS = 1_700_000_040 * S


@pytest.mark.parametrize(("count", "at_once"), [(200, 200), (201, 1)])
@pytest.mark.parametrize("next_s", [5, 6, -60])
def test_among_many_tickers_those_subscribed_by_a_prefix_wait_for_the_next_interval(count, at_once, next_s):
    tickers = [f"C{number:03}/USDT.BINANCE" for number in range(count)]
    time_ns = MINUTE_NS + S
    trades = batch([TickRow(1, time_ns, 5, 5, time_ns, time_ns, 1, -1, 2, 2, 0)])
    logged = []
    for ticker in tickers:
        heartbeat = Heartbeat(source="INGESTOR", ticker=ticker, exchange_time_reached=MINUTE_NS - S)
        for value in (encode_record(heartbeat), trades):
            logged.append((ticker.encode(), value, len(logged)))
    periods = TickerPeriods(frozenset({60}), dict.fromkeys((tickers[0], ANY_TICKER), frozenset({60})))

    shard, _ = bars_step(b"", BarParameters(BarRules(), periods, MINUTE_NS), NO_RECORDS)
    shard, result = bars_step(shard, BarParameters(BarRules(), periods, time_ns), table(logged))
    assert sorted({bar.ticker for bar in result.running}) == tickers[:at_once]
    _, result = bars_step(shard, BarParameters(BarRules(), periods, MINUTE_NS + next_s * S), NO_RECORDS)
    assert sorted({bar.ticker for bar in result.running}) == tickers[at_once:]
