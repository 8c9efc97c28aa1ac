"""The share of a recording that is stored."""

import time
from types import SimpleNamespace

import pytest

from relay.manager.recordings.engine.required_ranges import RecordedSeries, feed_start_of
from relay.model.ranges import Range
from relay.protocol.v1.recording_pb2 import RecordingState
from relay.tables.port import StoredSeries
from relay_client import Recording
from relay_client.recordings.flows import completeness

BTC = "BTC/USDT.BINANCE"


@pytest.mark.parametrize("is_added_later", [False, True])
def test_a_recording_is_complete_if_it_is_proved_from_the_nanosecond_that_the_manager_promises(is_added_later):
    now_ns = time.time_ns() // 10**9 * 10**9
    recording = {"name": BTC, "kinds": ["tick"], "added_at": now_ns - 600 * 10**9 + 999}
    if is_added_later:
        recording["additions"] = [{"kind": "tick", "added_at": now_ns - 300 * 10**9 + 999}]
    state = RecordingState(recording=recording, tickers=[BTC])
    proved = Range(feed_start_of(state, RecordedSeries(BTC, "tick")), 2 * now_ns)
    stored = StoredSeries(BTC, "tick", 0, proved, 1, 1, (proved,))

    def read(function, timeout_s):
        yield from ()
        return function(SimpleNamespace(inventory=lambda *_, **__: [stored]))

    with pytest.raises(StopIteration) as ended:
        next(completeness(SimpleNamespace(read=read), Recording.of(state), timeout_s=None))
    assert ended.value.value == {"tick": 1}
