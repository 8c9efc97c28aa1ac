"""An API that serves each day by itself: the days are joined only where nothing can lie between them."""

from dataclasses import dataclass

import pytest

from ingestors.exchanges.past.daily_pages import DailyPages
from relay.model.ranges import Range
from tests.unit.ingestors.exchanges.test_trade_pages import DAY, ROWS, START, Exchange, S, trades_at

TODAY = START // DAY + 1


@dataclass
class DailyExchange(Exchange):
    """`counts_from` is the day that 0 days ago means, and `cap` the most rows that it really sends."""

    counts_from: int = TODAY
    cap: int = ROWS

    async def page(self, listing, window, cursor):
        return await DailyPages(self._read, lambda: self.now_ns, ROWS, 7).page(listing, window, cursor)

    async def _read(self, _listing, days_ago, until_ns, cursor):
        start_ns = (self.counts_from - days_ago) * DAY
        rows = [one for one in self.trades if start_ns <= one.time_ns < start_ns + (DAY if cursor else until_ns)]
        return [one for one in rows if not cursor or int(one.native_id) < int(cursor.before_id)][-self.cap :]


def trades_on(days_ago):
    return trades_at([(TODAY - count) * DAY + 3_000 * step * S for count in days_ago for step in range(1, 26)])


@pytest.mark.parametrize("cap", [ROWS, 4], ids=["as documented", "shorter pages"])
@pytest.mark.parametrize("counts_from", [TODAY, TODAY - 1], ids=["from today", "from the last trade"])
@pytest.mark.parametrize("days_ago", [(4, 3, 2, 1), (5, 4, 2, 1)], ids=["each day", "an empty day"])
def test_a_hole_of_several_days_is_filled(days_ago, counts_from, cap):
    trades = trades_on(days_ago)
    hole = Range(trades[5].time_ns, trades[-30].time_ns)
    exchange = DailyExchange(trades, now_ns=TODAY * DAY + 3_600 * S, counts_from=counts_from, cap=cap)
    assert exchange.fetch(hole) == (None, [hole])


def test_an_api_that_ignores_the_day_proves_nothing():
    class Ignoring(DailyExchange):
        async def _read(self, listing, _days_ago, until_ns, cursor):
            return await super()._read(listing, 1, until_ns, cursor)

    trades = trades_on((3, 2, 1))
    lack, proved = Ignoring(trades, now_ns=TODAY * DAY + 3_600 * S).fetch(Range(trades[5].time_ns, trades[30].time_ns))
    assert (lack is not None, proved) == (True, [])
