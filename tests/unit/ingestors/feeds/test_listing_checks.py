"""One task for each source compares the running feeds with the market list."""

import asyncio
from unittest.mock import AsyncMock, Mock

from ingestors.feeds.listing_checks import ListingChecks
from tests.support.virtual_time import elapse, virtually


def attempt(source, effect=None):
    return Mock(market=Mock(connections=source), check_market_list=AsyncMock(side_effect=effect))


@virtually(1)
async def test_a_hanging_exchange_and_a_failed_check_leave_the_other_feeds_checked():
    tasks = len(asyncio.all_tasks())
    checks = ListingChecks()
    attempts = [attempt("OKX", asyncio.Event().wait), attempt("GATE", ValueError), attempt("GATE"), attempt("GATE")]
    for one in attempts:
        checks.add(one)
    assert len(asyncio.all_tasks()) == tasks + 2

    await elapse(90)
    checks.remove(attempts[3])
    await elapse(120)
    assert [one.check_market_list.await_count for one in attempts] == [1, 3, 3, 1]

    for one in attempts[:3]:
        checks.remove(one)
    await elapse(1)
    assert len(asyncio.all_tasks()) == tasks
