"""One fault's alarm does not stand for another fault."""

import json

import pytest

from relay.manager.recordings.engine.recording_health import HealthProblem, ProblemCause, ProblemScope
from relay.manager.recordings.engine.recordings import Recording, RecordingEntry
from relay.manager.recordings.engine.stall_alarms import StallAlarms

S = 10**9
START_NS = 1_800_000_000 * S


def notified(*faults):
    """Each fault is a recording, its number of feeds, their reason, and the second from which it lasts."""
    entries = [RecordingEntry(Recording(name=fault[0])) for fault in faults]
    alarms = StallAlarms()
    payloads = []
    for second in range(0, 900, 10):
        found = {}
        for entry, (name, count, reason, since_s) in zip(entries, faults, strict=True):
            since_ns = START_NS + since_s * S
            places = [ProblemScope(name.replace("*", f"M{at}/USD"), "tick") for at in range(count) if second >= since_s]
            found[entry.key] = [
                HealthProblem(place, ProblemCause.STUCK, reason, since_ns, since_ns) for place in places
            ]
        payloads += (json.loads(one.payload) for one in alarms.check(entries, found, START_NS + second * S))
    return [one["stalled_recording"] for one in payloads if not one.get("is_repeat")]


@pytest.mark.parametrize(("name", "since_s"), [("*.BINANCE", 20), ("*.BINANCE", 100), ("*.KRAKEN", 100)])
def test_a_stall_that_begins_soon_after_an_unrelated_one_is_told(name, since_s):
    assert notified(("X/USD.KRAKEN", 1, "wrong checksum", 0), (name, 20, "blocked", since_s)) == ["X/USD.KRAKEN", name]


@pytest.mark.parametrize(("since_s", "count"), [(20, 1), (600, 2)])
def test_the_same_reason_at_another_exchange_is_the_same_fault_only_if_both_began_together(since_s, count):
    assert len(notified(("*.KRAKEN", 10, "no connection", 0), ("X/USD.BINANCE", 1, "no connection", since_s))) == count
