"""The completeness rule for states that arrived late and have no exchange time (decision 0091)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from relay.model.evidence import Run, Span
from relay.model.kinds.rule import Rule
from relay.model.ranges import Range

__all__ = ["RULE"]


def _no_complete_ranges(_runs: Sequence[Run], _spans: Iterable[Span]) -> list[Range]:
    """Return no complete time, because late states have a known order but unknown times."""
    return []


RULE = Rule(proved=_no_complete_ranges)
