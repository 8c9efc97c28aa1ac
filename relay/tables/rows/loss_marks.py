"""Marks in ``market.spans`` for time in which a second source shows that a feed has lost rows (decision 0094).

A mark names a row number which no row has, so readers of earlier releases ignore it. It outlives the removal of
rows, unless :func:`outlives_recording` says otherwise, because the rows that remain would prove its time again.
"""

from __future__ import annotations

from typing import Any

from relay.model.evidence import LOSS_NUMBER, Span, SpanSource
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.rows.spans import span_row

__all__ = ["loss_row", "outlives_recording"]


def loss_row(ticker: str, kind: str, lost: Range, witness: str) -> dict[str, Any]:
    """Return the mark of a loss. It replaces a shorter one with the same start and witness.

    Args:
        witness: what has shown the loss, such as ``book``.
    """
    span = Span(lost.start_ns, lost.end_ns, last=LOSS_NUMBER)
    return span_row(ticker, span, source=SpanSource.FEED, origin=f"lost/{witness}/{lost.start_ns}", kind=kind)


def outlives_recording(kind: str) -> bool:
    """Return whether a kind's marks stay when the feed's own rows are deleted, or replaced by a file.

    Raw messages can bring the same trades back, and a fetch or a download outweighs their mark. Other kinds must lose
    their marks, because a file's states would stay missing. Quotes from raw messages are checked again instead.
    """
    return kind == TICK.name
