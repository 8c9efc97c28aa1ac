"""The starts and ends of recordings, from the manager's lists."""

from relay.protocol.v1.recording_pb2 import Recording, RecordingAddition, RecordingState
from relay.tables.schema import RECORDED_COLUMNS
from spark_jobs.assets.recorded import RecordingLog

BTC = "BTC/USDT.BINANCE"
ETH = "ETH/USDT.BINANCE"


def state(name, added_at, *tickers, **fields):
    recording = Recording(**{"name": name, "kinds": ["tick"], "added_at": added_at} | fields)
    return RecordingState(recording=recording, tickers=tickers or [name])


def listed(log, now_ns, states, stored=()):
    rows = log.changes(states, [(ticker, "tick") for ticker in stored])
    log.note(rows, now_ns)
    return [tuple(row.values()) for row in rows.to_pylist()]


def test_a_recording_begins_when_it_is_added_and_ends_when_it_was_last_seen():
    log = RecordingLog(RECORDED_COLUMNS.empty_table(), started_ns=100)
    assert listed(log, 130, [state(BTC, 40)], [BTC]) == [(BTC, "tick", 40, True)]
    assert listed(log, 160, [state(BTC, 40)], [BTC]) == []
    assert listed(log, 190, [], [BTC]) == [(BTC, "tick", 160, False)]
    assert listed(log, 220, [state(BTC, 200)]) == [(BTC, "tick", 200, True)]


def test_rows_without_a_recording_are_a_subscription_only_since_the_list_is_followed():
    log = RecordingLog(RECORDED_COLUMNS.empty_table(), started_ns=100)
    assert listed(log, 130, [], [ETH]) == [(ETH, "tick", 100, False)]
    assert listed(log, 160, [], [ETH]) == []


def test_a_kind_begins_when_it_is_added():
    log = RecordingLog(RECORDED_COLUMNS.empty_table(), started_ns=100)
    both = state(BTC, 110, kinds=["quote", "tick"], additions=[RecordingAddition(kind="quote", added_at=150)])
    assert listed(log, 160, [both]) == [(BTC, "quote", 150, True), (BTC, "tick", 110, True)]


def test_a_pattern_gains_a_series_with_its_first_rows_and_keeps_it_while_it_has_no_market_list():
    log = RecordingLog(RECORDED_COLUMNS.empty_table(), started_ns=100)
    pattern = state("*.BINANCE", 110, BTC, ETH)
    assert listed(log, 130, [pattern], [BTC]) == [(BTC, "tick", 110, True)]
    assert listed(log, 160, [pattern], [BTC, ETH]) == [(ETH, "tick", 130, True)]
    assert listed(log, 190, [RecordingState(recording=pattern.recording)]) == []
    assert listed(log, 220, []) == [(BTC, "tick", 190, False), (ETH, "tick", 190, False)]


def test_a_restart_goes_on_from_the_stored_changes_and_two_owners_make_one_recording():
    first = RecordingLog(RECORDED_COLUMNS.empty_table(), started_ns=100)
    stored = first.changes([state(BTC, 70), state(BTC, 50), state(ETH, 60)], [])
    assert stored["since_ns"].to_pylist() == [50, 60]
    assert listed(RecordingLog(stored, started_ns=500), 530, [state(BTC, 70)]) == [(ETH, "tick", 500, False)]
