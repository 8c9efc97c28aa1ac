"""Tells a quote that came late from one that is wrong. Without an exchange time, both look like a wrong best level."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal

import pyarrow as pa

from relay.protocol.deadlines import STALE_NS

__all__ = ["LATE_NS_MAX", "has_matching_late_quote"]

LATE_NS_MAX = 2 * STALE_NS
"""The longest delay with which a quote still counts as late instead of wrong.

It is twice the known delay above which a feed drops quotes.
"""


def has_matching_late_quote(
    best: Mapping[str, Decimal | None], sequence: int | None, later: Iterable[pa.Table]
) -> bool:
    """Return whether a later quote without an exchange time shows exactly the best levels of a book.

    Args:
        sequence: the book's. A quote with a higher number is not late: the levels have only recurred.
    """
    for page in later:
        for quote in page.to_pylist():
            is_undated = quote["time_ns"] == quote["received_ns"]
            is_newer = sequence is not None and (quote["sequence"] or 0) > sequence
            if is_undated and not is_newer and all(quote[name] == value for name, value in best.items()):
                return True
    return False
