"""Trades prove the time between consecutive ids, and a gap can refute a feed's quiet time."""

from relay.model.kinds.rule import Rule

__all__ = ["RULE"]

RULE = Rule(has_gaps=True)
