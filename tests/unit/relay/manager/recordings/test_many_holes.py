"""A year of holes costs the manager some bytes for each, and objects only for those that are new or listed."""

import gc
import tracemalloc

import numpy as np
import pytest

from relay.manager.recordings.engine.holes import LISTED_MAX, FetchEnd, Hole, HoleState, SeriesHoles
from relay.manager.recordings.engine.required_ranges import RecordedSeries, RequiredRange
from relay.model.intervals import IntervalSet
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from tests.unit.relay.manager.feeds.test_realtime import BTC
from tests.unit.relay.manager.recordings.test_recording_news import Owner, names
from tests.unit.relay.manager.recordings.test_recordings import DAY
from tests.unit.relay.manager.world import MINUTE, NOW, SECOND

YEAR = Range(NOW - 365 * DAY, NOW)
STARTS = np.arange(365 * 20) * (DAY // 20) + YEAR.start_ns + MINUTE
HOLES = RangeArray(STARTS, STARTS + SECOND)


def lost_year(code):
    holes = SeriesHoles(RecordedSeries(BTC, "book"), RequiredRange(YEAR, YEAR.start_ns))
    holes.compare(YEAR, HOLES.holes(YEAR), {}, received_ns=NOW, now_ns=NOW)
    holes.ended("job", FetchEnd(YEAR, HOLES.holes(YEAR), code), now_ns=NOW)
    return holes


def counted(monkeypatch, owner, name):
    calls = []
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(name) or method(*arguments))
    return calls


@pytest.mark.parametrize(("code", "bytes_max"), [("NOT_IMPLEMENTED", 30), ("NO_DATA", 75)])
def test_a_hole_takes_a_few_bytes(code, bytes_max):
    tracemalloc.start()
    try:
        holes = lost_year(code)
        assert len(holes.interruptions(YEAR.start_ns, after_ns=NOW - 7 * DAY)) == 140
        gc.collect()
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes < bytes_max * len(HOLES)


def test_a_new_hole_makes_no_object_for_the_old_ones(monkeypatch):
    holes = lost_year("NO_DATA")
    new = Range(NOW - 30 * MINUTE, NOW - 29 * MINUTE)
    made = counted(monkeypatch, Range, "__init__")
    holes.compare(YEAR, RangeArray.of(HOLES, [new]).holes(YEAR), {}, received_ns=NOW, now_ns=NOW)
    assert holes.due(NOW) == (new,)
    holes.ended("job", FetchEnd(new, (), "NO_DATA", "not archived"), now_ns=NOW)
    lost = holes.summary(YEAR.start_ns)[HoleState.LOST]
    assert (lost.holes, lost.length_ns, len(lost.newest)) == (len(HOLES) + 1, HOLES.length_ns + MINUTE, LISTED_MAX)
    assert holes.interruptions(YEAR.start_ns, after_ns=NOW - DAY)[-1] == Hole(new, HoleState.LOST, "not archived")
    assert len(made) < 100


def test_losses_that_were_told_are_not_compared_with_each_other(monkeypatch):
    owner = Owner()
    owner.wait(600)
    owner.holes[BTC] = [Range(NOW + at * SECOND, NOW + (at + 1) * SECOND) for at in range(200, 400, 2)]
    assert names(owner.wait(300)) == ["incomplete"]
    added = counted(monkeypatch, IntervalSet, "add_span")
    assert owner.wait(60) == []
    assert len(added) < 1_000
