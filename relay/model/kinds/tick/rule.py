"""The completeness rule for trades: time between consecutive ids is complete, and a gap can refute a feed's span."""

from relay.model.kinds.rule import Rule

__all__ = ["RULE"]

RULE = Rule(has_gaps=True)
