"""Pages of candles are asked for side by side, and still reach the engine in its order."""

import asyncio
from contextlib import closing

import pytest

from ingestors.fetch.engine.values import BarsWanted
from ingestors.fetch.pages_ahead import PagePrefetcher
from relay.errors import PeerError
from relay.model.ranges import Range
from tests.support.exchanges.stand_in import in_loop


def page(index):
    return BarsWanted(60, Range(100 * index, 100 * index + 100), 1_000)


class Host:
    def __init__(self, failing=()):
        self.failing = set(failing)
        self.asked = []
        self.open = 0
        self.open_max = 0

    async def fetch(self, wanted):
        index = wanted.window.start_ns // 100
        self.asked.append(index)
        self.open += 1
        self.open_max = max(self.open_max, self.open)
        try:
            for _ in range(20):
                await asyncio.sleep(0)
        finally:
            self.open -= 1
        if index in self.failing:
            self.failing.remove(index)
            raise PeerError("refused")
        return index


@pytest.mark.parametrize("pages_max", [0, 3])
@in_loop
async def test_each_page_is_asked_for_once_and_none_beyond_the_end(pages_max):
    host = Host()
    with closing(PagePrefetcher(host.fetch, pages_max=pages_max, end_ns=3_000)) as pages:
        assert [await pages.page(page(index)) for index in range(30)] == list(range(30))
    assert sorted(host.asked) == list(range(30))
    assert max(1, pages_max) <= host.open_max <= pages_max + 1


@in_loop
async def test_a_failed_page_raises_in_its_turn_and_its_retry_is_asked_alone():
    host = Host(failing=[10])
    with closing(PagePrefetcher(host.fetch, pages_max=3, end_ns=3_000)) as pages:
        assert [await pages.page(page(index)) for index in range(10)] == list(range(10))
        with pytest.raises(PeerError, match="refused"):
            await pages.page(page(10))
        assert await pages.page(page(10)) == 10
        assert (host.open, host.asked.count(10)) == (0, 2)
