"""The samples by which the manager checks that thousands of feeds reach the tables."""

from relay.manager.recordings.engine import sink_watch


def test_feeds_take_turns_so_that_a_quiet_one_is_sampled_among_busy_ones(monkeypatch):
    monkeypatch.setattr(sink_watch, "_SAMPLED_AT_ONCE", 2)
    watch = sink_watch.SinkWatch(60)
    rounds = []
    for time_ns in range(1, 4):
        watch.note({"A/B.X": time_ns, "C/D.X": time_ns, "QUIET/B.X": 1}, time_ns)
        rounds.append([one.ticker for one in watch.wanted()])
        watch.found(watch.wanted())
    assert rounds == [["A/B.X", "C/D.X"], ["QUIET/B.X", "A/B.X"], ["C/D.X", "A/B.X"]]
