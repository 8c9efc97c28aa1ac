"""The work for a recording of many markets follows their changes, not their number."""

import pytest

from relay.manager.recordings.engine import reconciler
from relay.model.ranges import Range
from relay.tables.port import FeedVersion
from tests.support.stored.feed_rows import some_tickers
from tests.unit.relay.manager.recordings.test_reconciler import HOUR, Recording, hole
from tests.unit.relay.manager.recordings.test_recordings import DAY, Desk
from tests.unit.relay.manager.world import MINUTE, NOW

TICKERS = some_tickers(100)


class WholeExchange(Recording):
    def __init__(self):
        super().__init__("*.BINANCE")
        self.listed = TICKERS
        self.ends_ns = {}
        self.tables.feed_versions = lambda kind, **_: {
            one: FeedVersion(hash(tuple(self.tables.holes[one, kind])), self.ends_ns.get(one, self.now_ns))
            for one in TICKERS
        }

    def tickers_read_in(self, duration_ns):
        self.tables.reads.clear()
        self.run_for(duration_ns)
        return {one.ticker for one in self.tables.reads}

    def jobs_of_each_commit(self):
        counts = []
        self.turn()
        while self.table.jobs:
            self.reconcile()
            counts.append(len(self.table.jobs))
            for _ in range(counts[-1]):
                self._answer(self.dispatch())
            self.reconcile()
            self.turn(5)
        return counts


def test_only_a_broken_feed_is_compared_and_all_once_an_hour():
    desk = WholeExchange()
    desk.run_for(2 * MINUTE)
    assert desk.tickers_read_in(10 * MINUTE) == set()
    assert desk.ask("LIST").states[0].holes.compared_at == desk.now_ns
    desk.tables.holes[TICKERS[7], "tick"] = [hole(NOW + 5 * MINUTE)]
    assert desk.tickers_read_in(MINUTE) == {TICKERS[7]}
    assert [job.fetch for job in desk.asked] == [hole(NOW + 5 * MINUTE)]
    assert desk.tickers_read_in(HOUR) == set(TICKERS)


def test_a_feed_whose_evidence_stops_growing_is_fetched_after_a_quarter_of_an_hour():
    desk = WholeExchange()
    desk.ends_ns[TICKERS[7]] = NOW + MINUTE
    desk.tables.holes[TICKERS[7], "tick"] = [Range(NOW + MINUTE, NOW + DAY)]
    assert desk.run_for(16 * MINUTE) == [Range(NOW + MINUTE, NOW + 15 * MINUTE)]


def test_a_feed_whose_newest_evidence_proves_nothing_is_compared_each_time():
    desk = WholeExchange()
    desk.tables.holes[TICKERS[7], "tick"] = [Range(NOW + MINUTE, NOW + DAY)]
    desk.turn(120)
    assert desk.tickers_read_in(MINUTE) == {TICKERS[7]}


@pytest.mark.parametrize(("length_ns", "counts"), [(MINUTE, [8, 16, 32, 44]), (HOUR + MINUTE, [8] * 12 + [4])])
def test_ever_more_fills_share_a_commit_if_they_are_short(length_ns, counts, monkeypatch):
    monkeypatch.setattr(reconciler, "_STEPS_MAX", 30)
    desk = WholeExchange()
    desk.now_ns += 2 * HOUR
    for ticker in TICKERS:
        desk.tables.holes[ticker, "tick"] = [hole(NOW + MINUTE, length_ns)]
    assert desk.jobs_of_each_commit() == counts
    assert desk.holes() == []


def test_the_defaults_admit_ten_thousand_markets_of_three_kinds():
    desk = Desk()
    desk.listed = some_tickers(10_000)
    desk.ask("ADD", "*.BINANCE", kinds=["tick", "quote", "book"])
    desk.turn()
    assert len(desk.realtime.active_feeds) < 5_000
    for _ in range(15):
        desk.realtime.on_timer(desk.now_ns)
    assert len(desk.realtime.active_feeds) == 30_000
    assert desk.ask("LIST").ByteSize() < 2**20
