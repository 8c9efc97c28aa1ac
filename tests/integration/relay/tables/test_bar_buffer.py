"""Bars made from ticks are committed together, as are those of a long fetch, and nothing overtakes what waits."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from relay.eventlog import LogIdentity
from relay.model.ranges import Range
from relay.observability import Counters
from relay.tables.catalog import open_catalog, open_table
from relay.tables.reader import open_tables
from relay.tables.settings import TableSettings
from relay.tables.writer import open_writable_tables
from spark_jobs.fetch.bars.bar_buffer import TickBarBuffer
from spark_jobs.fetch.bars.batch import MicroBatch
from spark_jobs.fetch.bars.committer import HistoryCommitter
from spark_jobs.fetch.bars.contradictions import ContradictionLog
from spark_jobs.fetch.bars.writers import DriverBarsWriter
from spark_jobs.runtime.records import RECORD_COLUMNS
from tests.support.stored.batches import BTC, batch, record, tick_bar
from tests.support.stored.lake import lake_in
from tests.support.stored.stream_jobs import history_batch

TOPICS = {"bars": LogIdentity("c", "bars", 1), "symbols": LogIdentity("c", "symbols", 1)}


def micro(number: int, *messages: Any, first_offset: int) -> MicroBatch:
    values = enumerate((m if isinstance(m, bytes) else record(m) for m in messages), first_offset)
    rows = [
        dict(zip(RECORD_COLUMNS, ("bars", 0, offset, BTC.encode(), value), strict=True)) for offset, value in values
    ]
    return history_batch(pa.Table.from_pylist(rows), batch_id=number)


def test_only_bars_made_from_ticks_wait_and_never_longer_or_more_than_said():
    buffered = TickBarBuffer(wait_s=10, rows_max=4)
    assert buffered.offer(micro(0, tick_bar(0), first_offset=0), now=100.0)
    assert buffered.offer(micro(1, tick_bar(1), tick_bar(2), first_offset=1), now=105.0)
    assert not buffered.offer(micro(2, batch(range(3)), first_offset=3), now=106.0)
    assert not buffered.offer(micro(3, tick_bar(3), b"\x02poison", first_offset=4), now=106.0)
    assert not buffered.offer(micro(4, tick_bar(4), tick_bar(5), first_offset=6), now=106.0), "four are too many"
    assert (buffered.is_due(now=109.9), buffered.is_due(now=110.0), len(buffered)) == (False, True, 3)
    together = buffered.take()
    assert together is not None
    assert (together.end.batch_id, together.end.cursors["bars"].offsets) == (1, {0: 3})
    assert len(together.rows.tick_bars) == len(together.rows.bars) == 3
    assert (buffered.take(), buffered.is_due(now=999.0), len(buffered)) == (None, False, 0)
    assert not TickBarBuffer(wait_s=0, rows_max=9).offer(micro(0, tick_bar(0), first_offset=0), now=0.0)


def test_the_middle_of_a_long_fetch_waits_two_seconds_and_its_end_never():
    buffered = TickBarBuffer(wait_s=10, rows_max=4)
    full = micro(1, batch(range(-1_000, 0), is_last=False), first_offset=1)
    assert buffered.offer(micro(0, tick_bar(0), first_offset=0), now=100.0)
    assert buffered.offer(full, now=101.0)
    assert not buffered.offer(micro(2, batch(range(-1_000, 0)), first_offset=2), now=102.0)
    assert not buffered.offer(micro(2, batch(range(3), is_last=False), first_offset=2), now=102.0)
    assert (buffered.is_due(now=102.9), buffered.is_due(now=103.0)) == (False, True)
    assert not buffered.offer(full, now=103.0)


@pytest.fixture
def settings(tmp_path: Path) -> TableSettings:
    return lake_in(tmp_path)


def snapshots(settings: TableSettings, name: str) -> int:
    return len(open_table(open_catalog(settings), name).metadata.snapshots)


def test_what_waited_and_what_takes_it_along_are_one_commit_of_each_table_case_119_140(settings):
    tables = open_writable_tables(settings)
    committer = HistoryCommitter(tables, TOPICS, Counters())
    bars = DriverBarsWriter(tables, ContradictionLog(Counters()))
    buffered = TickBarBuffer(wait_s=10, rows_max=100)
    for number in range(3):
        assert buffered.offer(micro(number, tick_bar(number), first_offset=number), now=0.0)
    # A start at this moment begins before what waits: it is in memory only.
    assert HistoryCommitter(open_writable_tables(settings), TOPICS, Counters()).start_offsets()["bars"] == {0: 0}
    waited, fetched = buffered.take(), micro(3, batch(range(1, 2), price=999), first_offset=3)
    committer.commit(fetched.after(waited), bars)
    assert [snapshots(settings, name) for name in ("tick_bars", "ohlc", "coverage")] == [1, 1, 1]
    rows = open_tables(settings).read_bars(BTC, 60, within=Range(0, 4 * 10**18))
    assert [int(close * 100) for close in rows["close"].to_pylist()] == [4_213, 999, 4_213]
    again = HistoryCommitter(open_writable_tables(settings), TOPICS, Counters())
    assert again.start_offsets()["bars"] == {0: 4}
    # A replay of everything from the log, under another number of a batch, adds nothing: offsets are compared.
    again.commit(micro(77, tick_bar(0), tick_bar(1), tick_bar(2), batch(range(1, 2), price=999), first_offset=0), bars)
    assert len(open_table(open_catalog(settings), "tick_bars").scan().to_arrow()) == 3
    assert snapshots(settings, "ohlc") == 1
