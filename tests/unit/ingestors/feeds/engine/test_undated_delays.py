"""Quotes without a timestamp over a link that keeps their order, but delivers them late and in bursts."""

import random
from collections import deque
from itertools import pairwise

import pytest

from ingestors.feeds.engine.freshness import ConnectionFreshness
from tests.support.seeds import seeds

MS = 10**6


def _deliveries(arrival_ms, *, is_quote_at=lambda _: True, has_heartbeats=False, end_ms=60_000):
    """Yield when each quote was sent and received, and whether its connection was fresh then."""
    freshness = ConnectionFreshness(0)
    link = deque()
    for now_ms in range(0, end_ms, 50):
        now_ns = now_ms * MS
        sent = ["quote"] if is_quote_at(now_ms) else []
        if has_heartbeats and now_ms % 1000 == 0:
            sent.append("heartbeat")
        if now_ms % 250 == 0:
            freshness.check(now_ns)
            if freshness.is_ping_due(now_ns):
                sent.append(freshness.on_ping(now_ns))
        link.extend((arrival_ms(now_ms), now_ms, frame) for frame in sent)
        while link and link[0][0] <= now_ms:
            _, sent_ms, frame = link.popleft()
            if isinstance(frame, int):
                freshness.on_pong(frame, now_ns)
            freshness.on_frame(now_ns)
            if frame == "quote":
                is_fresh = not freshness.stale_reason
                freshness.on_data(0, now_ns, now_ns)
                yield sent_ms, now_ms, is_fresh


def test_a_quote_is_late_by_the_last_answered_ping_and_not_only_by_the_next():
    def arrival_ms(sent_ms):
        if sent_ms < 10_000:
            return sent_ms
        return 12_000 if sent_ms == 10_000 else max(sent_ms, 13_600)

    late = [is_fresh for sent_ms, now_ms, is_fresh in _deliveries(arrival_ms) if now_ms - sent_ms >= 3000]
    assert late == [False] * 12


@pytest.mark.parametrize("has_heartbeats", [False, True])
@pytest.mark.parametrize("seed", seeds(1, 2, 3, new=40))
def test_no_quote_that_is_three_seconds_late_is_fresh(seed, has_heartbeats):
    chance = random.Random(seed)
    arrivals_ms = list(range(0, 5000, 50))
    while len(arrivals_ms) < 12_000:
        sent_ms = 50 * len(arrivals_ms)
        pause_ms = chance.randrange(500, 2700, 50) if chance.random() < 0.04 else 0
        arrivals_ms.append(max(sent_ms, min(arrivals_ms[-1] + pause_ms, sent_ms + 4500)))
    quotes = _deliveries(lambda sent_ms: arrivals_ms[sent_ms // 50], has_heartbeats=has_heartbeats, end_ms=600_000)
    delays_ms = {False: [], True: []}
    for sent_ms, now_ms, is_fresh in quotes:
        delays_ms[is_fresh].append(now_ms - sent_ms)
    assert max(delays_ms[True]) < 3000 < max(delays_ms[False])
    assert len(delays_ms[True]) > 1000


@pytest.mark.parametrize("has_heartbeats", [False, True])
@pytest.mark.parametrize("every_ms", [50, 700, 1150, 2000, 20_000])
@pytest.mark.parametrize("latency_ms", [0, 300, 1400, 2500])
def test_a_steady_link_keeps_busy_and_quiet_markets_fresh(latency_ms, every_ms, has_heartbeats):
    quotes = _deliveries(
        lambda sent_ms: sent_ms + latency_ms,
        is_quote_at=lambda now_ms: now_ms % every_ms == 0,
        has_heartbeats=has_heartbeats,
    )
    assert {is_fresh for *_, is_fresh in quotes} == {True}


def test_a_link_that_stays_slow_does_not_alternate_between_fresh_and_stale():
    quotes = _deliveries(lambda sent_ms: sent_ms + (2150 if 10_000 <= sent_ms < 40_000 else 0))
    states = [is_fresh for *_, is_fresh in quotes]
    assert [after for before, after in pairwise(states) if before != after] == [False, True]
