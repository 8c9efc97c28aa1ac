"""Ranges in arrays behave as those in lists."""

import random

from relay.model.range_array import RangeArray
from relay.model.ranges import Range, intersect, subtract, union


def test_every_operation_agrees_with_that_on_lists():
    chance = random.Random(1)

    def some(count):
        starts = (chance.randrange(30) for _ in range(count))
        return [Range(start, start + chance.randrange(-2, 12)) for start in starts]

    for _ in range(300):
        ranges = some(chance.randrange(6))
        whole, *others = some(chance.randrange(1, 4))
        array = RangeArray.of(ranges)
        assert array == tuple(ranges)
        assert list(array.united()) == union(ranges)
        assert list(array.inside(whole)) == intersect(whole, ranges)
        assert list(array.holes(whole)) == (subtract(whole, ranges) if whole else [])
        assert list(array.without(others)) == [part for one in union(ranges) for part in subtract(one, others)]


def test_ranges_are_cut_at_the_edges_of_others_and_overlap_only_if_they_share_time():
    others = RangeArray([3, 5, 10], [5, 8, 20])
    pieces = RangeArray([0, 20], [10, 30]).cut_at(others)
    assert pieces == RangeArray([0, 3, 5, 8, 20], [3, 5, 8, 10, 30])
    assert pieces.overlap(others).tolist() == [False, True, True, False, False]
