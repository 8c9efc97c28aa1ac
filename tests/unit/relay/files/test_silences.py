"""A file's silence is an outage if it is far longer than the file's others."""

import numpy as np
import pytest

from relay.files.silences import RecentSilences, unusual_silences

S = 10**9


def times(silences_s):
    return np.cumsum([0, *(round(one * S) for one in silences_s)])


def at_once(silences_s):
    return np.flatnonzero(unusual_silences(times(silences_s))).tolist()


def one_by_one(silences_s):
    recent = RecentSilences()
    return [index for index, one in enumerate(np.diff(times(silences_s)).tolist()) if recent.is_unusual(one)]


@pytest.mark.parametrize("find", [at_once, one_by_one])
@pytest.mark.parametrize(
    ("silences_s", "expected"),
    [
        ([*[0.02] * 1_500, 9, *[0.02] * 1_000], [1_500]),
        ([*[0.02] * 1_500, 3, 0.02, 4, *[0.02] * 1_000], [1_500, 1_502]),
        ([*[0.02] * 1_500, 1.9, *[0.02] * 1_000], []),
        ([*[1] * 100, 5, *[1] * 100], []),
        ([*[0.001] * 60, 7] * 30, []),
    ],
    ids=["outage", "two outages", "short", "slow market", "bursts"],
)
def test_a_silence_is_judged_by_the_rate_around_it(find, silences_s, expected):
    assert find(silences_s) == expected


def test_no_silence_of_a_random_market_is_an_outage():
    silences_s = np.random.default_rng(1).exponential(0.6, 100_000).tolist()
    assert at_once(silences_s) == one_by_one(silences_s) == []
