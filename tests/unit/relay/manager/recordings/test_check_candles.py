"""A recording of trades without consecutive ids fetches the candles that they are checked against."""

from itertools import pairwise

from relay.model.ranges import Range
from relay.protocol.fetches import FetchPriority
from relay.protocol.v1.work_pb2 import WorkComplete
from tests.unit.relay.manager.recordings.test_reconciler import HOUR, Recording
from tests.unit.relay.manager.world import MINUTE, NOW

GATE = "BTC/USDT.GATE"
SETTLING = 10 * MINUTE


class Candles(Recording):
    """Attributes:
    code: with which the exchange answers.
    newest_ns: the end of its newest candle.
    """

    def __init__(self, name=GATE, **fields):
        super().__init__()
        self.ask("REMOVE", self.ask("LIST").states[0].recording.name)
        self.exchanges.add("GATE")
        self.listed = [*self.listed, GATE]
        self.code = ""
        self.newest_ns = 2**62
        self.priorities = set()
        self.ask("ADD", name, **fields)

    def offer(self, exchange="GATE", **fields):
        super().offer(exchange, **fields)

    def _answer(self, data):
        job = self.table.jobs[data.job_id]
        self.asked.append(job)
        self.priorities.add(data.priority)
        self.tell(WorkComplete(job_id=data.job_id, attempt=data.attempt, success=not self.code, error_code=self.code))
        settled_ns = max(job.fetch.start_ns, min(job.fetch.end_ns, (self.now_ns - SETTLING) // MINUTE * MINUTE))
        covered = Range(job.fetch.start_ns, max(job.fetch.start_ns, min(settled_ns, self.newest_ns)))
        provisional = tuple(filter(None, [Range(settled_ns, job.fetch.end_ns)]))
        fields = {"provisional": provisional, "fetched_at_ns": self.now_ns, "settling_seconds": 600}
        if self.code:
            self.show(data, ticker=GATE, error_code=self.code)
        else:
            self.show(data, *filter(None, [covered]), ticker=GATE, **fields)


def test_candles_are_fetched_every_five_minutes_with_spare_requests_until_each_has_settled():
    desk = Candles()
    asked = desk.run_for(4 * HOUR)
    assert desk.priorities == {FetchPriority.CHECK}
    assert {later.end_ns - earlier.end_ns for earlier, later in pairwise(asked)} == {5 * MINUTE}
    assert max(one.end_ns - one.start_ns for one in asked) == SETTLING + 5 * MINUTE
    recorded = Range(NOW // MINUTE * MINUTE, asked[-1].end_ns - SETTLING)
    assert desk.tables.coverage(GATE, 60, within=recorded) == [recorded]
    assert (desk.holes(), desk.fetch_problems()) == ([], [])


def test_a_market_without_trades_costs_one_short_fetch_every_five_minutes():
    desk = Candles()
    desk.newest_ns = NOW
    asked = desk.run_for(6 * HOUR)
    assert len(asked) <= 6 * 12
    assert max(one.end_ns - one.start_ns for one in asked) <= 3 * HOUR


def test_a_failing_check_is_no_problem_of_the_recording_and_catches_up():
    desk = Candles()
    desk.code = "BAD_ANSWER"
    assert 0 < len(desk.run_for(HOUR)) <= 24
    assert (desk.holes(), desk.fetch_problems()) == ([], [])
    desk.code = ""
    desk.run_for(HOUR)
    recorded = Range(NOW // MINUTE * MINUTE, NOW // MINUTE * MINUTE + 90 * MINUTE)
    assert desk.tables.coverage(GATE, 60, within=recorded) == [recorded]


def test_recorded_candles_serve_the_check_too():
    desk = Candles(kinds=["tick"], periods=[60])
    ends = sorted({one.end_ns for one in desk.run_for(HOUR)})
    assert desk.priorities == {FetchPriority.UPDATE}
    assert max(later - earlier for earlier, later in pairwise(ends)) == 5 * MINUTE


def test_trades_with_consecutive_ids_and_other_kinds_need_no_candles():
    assert Recording(kinds=["tick"]).run_for(HOUR) == []
    assert Candles(kinds=["book"]).run_for(HOUR) == []
