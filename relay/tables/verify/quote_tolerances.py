"""When a difference between a market's quotes and its book counts, if only their times can align them."""

__all__ = ["LASTING_NS", "SKEW_NS", "UPDATES_MIN", "UPDATE_SPAN_NS"]

SKEW_NS = 50_000_000
"""The channels timestamp a change differently, so a book's price need only lie among the quotes this close to it."""
LASTING_NS = 500_000_000
UPDATES_MIN = 3
"""The fewest book updates over which a difference must persist to count. It must also last half a second."""
UPDATE_SPAN_NS = 250_000_000
"""How long before its time an update's changes may have happened."""
