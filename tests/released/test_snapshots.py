"""State snapshots of format 1 load with everything they hold, and can be split into shards."""

import json
import tarfile
from pathlib import Path

import msgspec
import pytest

from spark_jobs.bars.engine.values import BarRules
from spark_jobs.bars.period_leases import TickerPeriods
from spark_jobs.bars.step import BarParameters, redistribute_shards
from spark_jobs.runtime.state.snapshot import decode_snapshot, encode_snapshot
from spark_jobs.triggers.evaluator import TriggerEvaluator
from spark_jobs.triggers.step import split_shards


@pytest.fixture(scope="module")
def files():
    with tarfile.open(Path(__file__).with_name("v1") / "data.tar.xz") as archive:
        return {Path(m.name).parent.name: archive.extractfile(m).read() for m in archive if m.name.endswith("19.state")}


def test_the_state_of_bars_is_upgraded(files):
    released, snapshot = msgspec.msgpack.decode(files["bars-state"][12:]), decode_snapshot(files["bars-state"])
    assert decode_snapshot(encode_snapshot(snapshot)) == snapshot
    assert [cursor.offsets for cursor in snapshot.cursors.values()] == [
        released["tick_offsets"],
        released["bar_offsets"],
    ]
    tickers = json.loads(released["book"][12:])
    periods = TickerPeriods(frozenset(), {name: frozenset(map(int, one["series"])) for name, one in tickers.items()})
    shards = redistribute_shards(snapshot.shards, 3, BarParameters(BarRules(), periods, 0))
    assert tickers
    for one in tickers.values():
        one |= {
            "finder": {},
            "overtaken": 0,
            "rivals": {"runs": []},
            "gaps": one["gaps"] | {"holes": [], "overdue": []},
        }
    assert {name: one for shard in shards for name, one in json.loads(shard.builder.encode()[12:]).items()} == tickers


def test_the_state_of_triggers_is_upgraded(files):
    released = msgspec.msgpack.decode(files["triggers-state"][12:])
    [shard] = [TriggerEvaluator(data, lateness_ns=0) for data in decode_snapshot(files["triggers-state"]).shards]
    expected = json.loads(released["matcher"][20:])
    assert expected["ticks"]
    for one in expected["ticks"]:
        one["rivals"] = {"runs": []}
    assert json.loads(shard.matcher.encode()[20:]) == expected
    assert shard.trigger_ids
    parts = split_shards([shard], 4, lateness_ns=0)
    assert sorted(name for part in parts for name in part.trigger_ids) == sorted(shard.trigger_ids)
