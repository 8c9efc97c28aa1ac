"""The search for a market's oldest bar."""

import pytest

from ingestors.engine.values import Capabilities, Fidelity
from ingestors.fetch.engine.row_search import RowSearch

HOUR_NS = 3_600 * 10**9
NOW_NS = 480_000 * HOUR_NS


@pytest.mark.parametrize("days", range(3_000, 3_400, 37))
def test_the_listing_is_found_although_the_search_steps_are_longer_than_a_page(days):
    listed_ns = NOW_NS - (24 * days + 5) * HOUR_NS
    capabilities = Capabilities("X", (3_600, 43_200), 100, 100, fidelity=Fidelity.LOWER)
    search = RowSearch(3_600, capabilities, now_ns=NOW_NS).oldest(0)

    def answer(question):
        step_ns = question.period_seconds * 10**9
        return [
            at for at in range(question.window.start_ns, question.window.end_ns, step_ns) if at + step_ns > listed_ns
        ]

    question = next(search)
    try:
        while True:
            question = search.send(answer(question))
    except StopIteration as end:
        found_ns = end.value
    assert found_ns == listed_ns
