"""Every reader of the log gets from bundles what it gets from their members as records."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from relay.eventlog import TICK_TOPIC, platform_topics
from relay.eventlog.bundles import encode_bundle, unbundle
from relay.manager.feeds import repairs
from relay.manager.feeds.engine.repair import RepairQuery
from relay.manager.feeds.recent_scans import RecentScans
from relay.protocol.envelope import encode_record
from relay.protocol.tick_batch import TickRow, tick_of_row
from relay.protocol.topics import parse_market_topic
from relay.protocol.v1 import market_pb2
from spark_jobs.runtime.records import record_tables, unbundle_table
from spark_jobs.sink import decode, heartbeats
from spark_jobs.sink.job import SINKS
from tests.conformance.test_tick_batches import EPOCH, START_NS, TICKERS, batch, table
from tests.support.feeds.sharded_feeds import append_bundled
from tests.support.memory_log import MemoryEventLog

KEYS = [ticker.encode() for ticker in TICKERS]
ROWS = [TickRow(n, START_NS + n, 5, 7, START_NS, START_NS, n, -1, 2, 8, 0) for n in range(1, 61)]


def gaps_of(ticker):
    span = {"from_trade_id": "70", "to_trade_id": "71", "from_time": START_NS, "to_time": START_NS + 9}
    return [encode_record(market_pb2.Gap(ticker=ticker, state=state, **span)) for state in ("OPEN", "FILLED")]


def ticks_of(ticker):
    return [encode_record(tick_of_row(ticker, EPOCH, row)) for row in ROWS]


def decoded(records):
    return decode.decode_records(unbundle_table(records), SINKS["ticks"], seen_at_us=0)


@pytest.fixture
def log():
    """A plain record of each ticker, and then one flush with five batches and two gaps of each."""
    log = MemoryEventLog()
    log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
    first, *others = [batch(ROWS[start : start + 10]) for start in range(0, 60, 10)]
    for key in KEYS:
        log.append(TICK_TOPIC, key=key, value=first)
    append_bundled(log, TICK_TOPIC, [(key, value) for key in KEYS for value in others + gaps_of(key.decode())])
    assert log.end_offsets(TICK_TOPIC) == [9]
    return log


def test_the_stored_bytes_are_read_by_the_platform_and_by_the_function_of_the_specification():
    stored = bytes.fromhex("05 02 0100 0200 0300 0000") + b"abbxyz"
    text = (Path(__file__).parents[2] / "proto/spec/0039-bundles.md").read_text()
    names = {}
    exec(text.split("```python")[1].split("```")[0], names)
    assert encode_bundle([b"a", b"bb"], [b"xyz", b""]) == stored
    assert unbundle(b"a", stored) == names["unbundle"](b"a", stored) == [(b"a", b"xyz"), (b"bb", b"")]


def test_mutated_bundles_are_unpacked_alike_by_column_and_by_record_and_never_stop_the_sink():
    rng = random.Random(1)
    records = []
    for offset in range(3_000):
        value = bytearray(encode_bundle(KEYS, [batch(ROWS[:1]), rng.randbytes(rng.randrange(4))]))
        for _ in range(rng.randrange(3)):
            start = rng.randrange(rng.choice([10, 130]))
            value[start : start + rng.choice([0, 1, 1, 200])] = rng.randbytes(rng.randrange(2))
        records.append((rng.choice([None, KEYS[0]]), bytes(value) or None, offset))
    members = [(*one, at) for key, value, at in records for one in (unbundle(key, value) if value else [(key, None)])]
    unpacked = unbundle_table(table(records))
    unpacked.validate(full=True)
    assert unpacked == table(members)
    assert set(decoded(table(records)).quarantine["offset"].to_pylist()) == set(range(3_000))


def test_a_damaged_bundle_is_quarantined_whole_and_each_invalid_member_alone():
    bundle = encode_bundle([*KEYS, b"x"], [b"bad", batch(ROWS), b"worse"])
    found = decoded(table([(KEYS[0], bundle, 0), (KEYS[0], bundle[:-1], 1)]))
    assert len(found.rows["ticks"]) == 60
    assert found.quarantine["value"].to_pylist() == [b"bad", b"worse", bundle[:-1]]
    assert "expected a bundle" in found.quarantine["detail"][2].as_py()


def test_the_gaps_of_a_ticker_in_one_flush_are_stored_at_ascending_offsets(log):
    [records] = record_tables(iter(log.read(TICK_TOPIC, partition=0)))
    found = [(row["log_offset"], row["state"], row["ticker"]) for row in decoded(records).rows["gaps"].to_pylist()]
    assert found == [(*place, ticker) for place in ((7, "OPEN"), (8, "FILLED")) for ticker in TICKERS]


@pytest.mark.parametrize("limit", [1, 7, 100])
@pytest.mark.parametrize(("kind", "messages_of"), [("tick", ticks_of), ("gap", gaps_of)])
def test_a_repair_by_time_gives_each_message_once_however_it_is_paged(log, kind, messages_of, limit):
    wanted = RepairQuery(parse_market_topic(f"{TICKERS[1]}|{kind}"), "time", START_NS, START_NS + 99, limit=limit)
    pages = [repairs.replay(log, TICK_TOPIC, wanted)]
    while cursor := pages[-1].next_from:
        pages.append(repairs.replay(log, TICK_TOPIC, replace(wanted, cursor=cursor)))
    assert [record for page in pages for record in page.records] == messages_of(TICKERS[1])


def test_repairs_that_share_a_scan_and_its_cache_get_their_own_members(log, monkeypatch):
    monkeypatch.setattr(repairs, "_BATCH_STEP_RECORDS", 3)
    recent = RecentScans()
    queries = [RepairQuery(parse_market_topic(f"{ticker}|tick"), "sequence", 5, 55, EPOCH) for ticker in TICKERS]
    [answers] = repairs._replay_together(log, TICK_TOPIC, 0, queries, [None], recent)
    for ticker, wanted in zip(TICKERS, queries, strict=True):
        assert answers[wanted].records == recent.answer(wanted).records == ticks_of(ticker)[4:55]


def heartbeat(number, **changes):
    times = {"sent_at": START_NS, "last_trade_time": START_NS - 9, "quiet_until": START_NS + number}
    names = {"source": "INGESTOR", "source_id": "a", "ticker": TICKERS[0], "epoch": 2**64 - 1, "attempt": number // 2}
    fields = times | names | {"last_trade_id": str(number), "stamp": {"publisher_epoch": 2**64 - 1}}
    return KEYS[0], encode_record(market_pb2.Heartbeat(**fields | changes)), number


def test_ordinary_heartbeats_are_all_decoded_by_column():
    pytest.importorskip("relay_accel")
    [spans], others = heartbeats.take_heartbeats(table(map(heartbeat, range(100))))
    assert (len(spans), len(others)) == (100, 0)


def test_heartbeats_give_the_same_rows_by_column_and_one_by_one(monkeypatch):
    rng = random.Random(1)
    unusual = {
        "ticker": [None, "", TICKERS[1]],
        "last_trade_id": [None, "", "0", "007", "-1", "x", "٣", "9" * 18, "9" * 19],
        "quiet_until": [0, 1, 2 * START_NS, 2**63 - 1, 2**64 - 1],
        "last_trade_time": [0, 2 * START_NS, 2**64 - 1],
        "sent_at": [0, 2**63 - 1, 2**64 - 1],
        "feed": ["quote"],
        "gap_count": [3],
        "is_witnessed": [True],
        "late_batch": [b"\x04bad"],
    }
    records = table(
        heartbeat(number, **{name: rng.choice(values) for name, values in unusual.items() if rng.random() < 0.15})
        for number in range(3_000)
    )
    by_column = decoded(records)
    monkeypatch.setattr(decode, "take_heartbeats", lambda records: ([], records))
    one_by_one = decoded(records)
    assert by_column.quarantine == one_by_one.quarantine
    assert by_column.spans == one_by_one.spans
