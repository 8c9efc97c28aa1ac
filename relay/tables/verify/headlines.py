"""The counts and shares with which every summary of verdicts begins."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["format_verdict_summary", "percent_text"]

_WITNESSED_KINDS = (TICK.name, QUOTE.name, BOOK.name)


def format_verdict_summary(days: Sequence[VerifiedDay]) -> str:
    """Return how many have each verdict, and how much of their stored time a witness of values has checked.

    The share leaves out the kinds that have no such witness. A fetched day of funding would outweigh a live hour.
    """
    counts = Counter(one.verdict for one in days)
    verdicts = ", ".join(f"{name} {counts[name]:,}" for name in ("agrees", "differs", "unchecked"))
    checkable = [one for one in days if one.kind in _WITNESSED_KINDS]
    share = percent_text(sum(one.witnessed_ns for one in checkable), sum(one.stored_ns for one in checkable))
    return f"{verdicts}; values checked in {share} of the stored time"


def percent_text(part: int, whole: int) -> str:
    """Return a share rounded down, so that 100 % means all."""
    return f"{min(1_000, 1_000 * part // max(1, whole)) / 10} %"
