"""Matches liquidations by millisecond and values. ``is_sample`` describes the source, and is not compared."""

from relay.model.kinds.matching import Matching, by_time_and, every_row

__all__ = ["MATCHING"]

_VALUES = ("price", "amount", "position_side")

MATCHING = Matching((by_time_and(*_VALUES),), _VALUES, is_exhaustive=every_row)
