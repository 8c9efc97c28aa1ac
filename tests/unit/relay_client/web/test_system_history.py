"""The past of the system view's graphs."""

from relay_client.web.system import summarize
from relay_client.web.system_history import SystemHistory


def report(*counts):
    """One ingestor for each count of messages; None does not answer."""
    pages = [None if count is None else {"feeds": ["X"], "counters": {"live.ticks": count}} for count in counts]
    return summarize({f"ingestor {at}": page for at, page in enumerate(pages)})


def test_a_rate_is_unknown_across_a_restart_and_a_missed_answer():
    history = SystemHistory()
    for at, counts in enumerate([(0, 9_000), (300, 9_000), (600, None), (900, 9_000), (0, 9_000), (30, 9_030)]):
        history.add(report(*counts), 30 * at)
    points = history.points(900, 150)
    assert [point.messages_per_second for point in points] == [10, None, None, None, 2]
    assert {point.rows_per_second for point in points} == {None}


def test_a_day_is_thinned_and_a_clock_that_is_set_back_drops_its_future():
    history = SystemHistory()
    for second in range(0, 90_000, 30):
        history.add(report(second * 7), second)
    points = history.points(86_400, 90_000)
    assert (len(points), {point.messages_per_second for point in points}) == (179, {7})
    history.add(report(10**6), 45_000 + 15)
    assert history.points(900, 45_015)[-1].time.timestamp() == 45_015
