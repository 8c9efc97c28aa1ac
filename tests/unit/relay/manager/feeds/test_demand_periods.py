"""Which bars relays' subscriptions ask for, and how the bars job is told."""

from __future__ import annotations

from concurrent.futures import Future

import pytest

from relay.errors import StorageError
from relay.eventlog import CONTROL_TOPIC, LogPosition, platform_topics
from relay.eventlog.port import RECORD_BYTES_MAX
from relay.manager.feeds.engine.demand import DemandTracker, PeriodGrace
from relay.manager.triggers.control_publisher import ControlPublisher
from relay.model.periods import PERIOD_SECONDS_MAX, WANTED_PERIODS_MAX
from relay.model.tickers import TICKER_BYTES_MAX
from relay.protocol.envelope import decode_record
from relay.protocol.topics import ANY_TICKER, NOTIFICATION_PREFIXES
from relay.protocol.v1 import trigger_pb2, work_pb2
from tests.support.memory_log import MemoryEventLog

BTC, ETH = "BTC/USDT.BINANCE", "ETH/USDT.BINANCE"


def test_periods_are_those_of_exact_bar_topics_while_they_are_held() -> None:
    table = DemandTracker()
    for topic in (f"{BTC}|ohlc:60", f"{BTC}|ohlc:5", f"{BTC}|tick", f"{ETH}|tick", f"{BTC}|ohlc:0"):
        table.changed(topic.encode(), on=True)
    assert table.periods == {BTC: frozenset({5, 60})}
    table.changed(f"{BTC}|ohlc:5".encode(), on=False)
    assert table.periods == {BTC: frozenset({60})}
    table.changed(f"{BTC}|ohlc:60".encode(), on=False)
    assert table.periods == {}
    assert table.feeds == {BTC, ETH}


@pytest.mark.parametrize("prefix", ["", "BTC/", f"{ETH}|", f"{ETH}|ohlc:"])
def test_a_prefix_that_matches_bars_is_reported_under_no_ticker_while_it_is_held(prefix) -> None:
    table = DemandTracker()
    for topic in (prefix.encode(), *NOTIFICATION_PREFIXES, b"RING:", b"HEARTBEAT", f"{ETH}|heartbeat".encode()):
        table.changed(topic, on=True)
    assert set(table.periods) == {ANY_TICKER}
    table.changed(prefix.encode(), on=False)
    assert table.periods == {}


def test_a_period_outlasts_a_restart_of_the_gateway_but_takes_no_room_from_a_subscribed_one() -> None:
    grace = PeriodGrace(60, periods_max=2)
    assert grace.wanted({BTC: frozenset({5}), ETH: frozenset({5})}, 0) == {BTC: {5}, ETH: {5}}
    assert grace.wanted({ETH: frozenset({7, 9})}, 59) == {BTC: {5}, ETH: {7, 9}}
    assert grace.wanted({}, 60) == {ETH: {7, 9}}


def test_over_the_bound_the_earliest_periods_stay_and_the_next_comes_when_one_ends() -> None:
    table = DemandTracker(periods_max=2)
    for period in (300, 60, 5, 1, 5, 300):
        assert table.changed(f"{BTC}|ohlc:{period}".encode(), on=True) is (period == 300 and not table.refused)
    table.changed(f"{ETH}|ohlc:1".encode(), on=True)
    assert table.periods == {BTC: frozenset({300, 60}), ETH: frozenset({1})}
    assert table.refused == {BTC: 2}
    table.changed(f"{BTC}|ohlc:300".encode(), on=False)
    assert (table.periods[BTC], table.refused) == (frozenset({60, 5}), {BTC: 1})
    table.changed(f"{BTC}|ohlc:1".encode(), on=False)
    assert (table.periods[BTC], table.refused) == (frozenset({60, 5}), {})


def test_all_that_one_ticker_can_want_is_one_small_record() -> None:
    table, ticker = DemandTracker(), f"{'B' * 60}/{'Q' * 60}.BINANCE"[:TICKER_BYTES_MAX]
    for period in range(PERIOD_SECONDS_MAX - 20_000, PERIOD_SECONDS_MAX):
        table.changed(f"{ticker}|ohlc:{period}".encode(), on=True)
    periods = sorted(table.periods[ticker])
    assert (len(periods), table.refused) == (WANTED_PERIODS_MAX, {ticker: 20_000 - WANTED_PERIODS_MAX})
    request = work_pb2.DataRequest(ticker=ticker, realtime=work_pb2.RealtimeParams(ohlc_period_seconds=periods))
    assert request.ByteSize() < RECORD_BYTES_MAX // 1_000


def told(log: MemoryEventLog) -> list[tuple[str, list[int]]]:
    records = [decode_record(r.value)[1] for p in range(2) for r in log.read(CONTROL_TOPIC, partition=p)]
    return [(r.ticker, list(r.realtime.ohlc_period_seconds)) for r in records if isinstance(r, work_pb2.DataRequest)]


def test_a_change_is_told_at_once_and_an_end_is_told_once(new_pool) -> None:
    log = MemoryEventLog()
    log.ensure_topics(platform_topics(prefix="", partitions=2, retention_hours=1))
    pool = new_pool(log)
    control = ControlPublisher(pool, topic_prefix="")
    control.set_periods({BTC: frozenset({60, 5})})
    pool.run(control, 0, 1)
    assert told(log) == [(BTC, [5, 60])]
    control.set_periods({})
    pool.run(control, 2, 100)
    assert told(log) == [(BTC, [5, 60]), (BTC, [])]


class PickyLog(MemoryEventLog):
    """Refuses the records of some keys."""

    def __init__(self, refused: set[str]) -> None:
        super().__init__()
        self.refused = refused
        self.ensure_topics(platform_topics(prefix="", partitions=2, retention_hours=1))

    def append(self, topic: str, *, key: bytes, value: bytes) -> Future[LogPosition]:
        if key.decode() in self.refused:
            raise StorageError("the event log cannot take this record")
        return super().append(topic, key=key, value=value)

    def triggers(self) -> set[str]:
        found = [decode_record(r.value)[1] for p in range(2) for r in self.read(CONTROL_TOPIC, partition=p)]
        return {m.trigger_id for m in found if isinstance(m, trigger_pb2.CEPTriggerRequest)}


def test_a_ticker_and_a_trigger_that_cannot_be_told_keep_nobody_back(new_pool) -> None:
    log = PickyLog({BTC, "a"})
    pool = new_pool(log)
    control = ControlPublisher(pool, topic_prefix="")
    for trigger_id in ("a", "b"):
        control.publish_trigger(trigger_id, b"")
    control.publish_trigger("b", None)
    control.set_periods({BTC: frozenset({60}), ETH: frozenset({60})})
    pool.run(control, 0)
    assert (told(log), log.triggers()) == ([(ETH, [60])], {"b"})
    assert (control.refused_count, control.pending_count) == (1, 1)
    log.refused.clear()
    control.set_periods({ETH: frozenset({60})})
    pool.run(control, 1)
    assert (BTC, []) in told(log)
    assert (control.refused_count, control.pending_count) == (0, 0)


def test_the_lease_is_renewed_even_after_the_clock_was_set_back(new_pool) -> None:
    log = PickyLog(set())
    pool = new_pool(log)
    control = ControlPublisher(pool, topic_prefix="")
    control.set_periods({BTC: frozenset({60})})
    pool.run(control, 1_000, 1_005, 1_010, 7)
    assert told(log) == [(BTC, [60])] * 3
