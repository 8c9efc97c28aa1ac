"""The rule that decides when a data kind's rows are complete. :mod:`relay.tables.read.missing` applies it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.model.evidence import Run, Span, proved
from relay.model.ranges import Range

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Rebuilding", "Rule"]

_ReadPage = Callable[[Range, "pa.Schema | None"], tuple["pa.Table", int]]


@dataclass(frozen=True, slots=True)
class Rebuilding:
    """How holes are found for a kind whose rows build on each other, so that the rows themselves must be read.

    Attributes:
        doubts: returns, for a file's rows, the ranges within runs in which a ticker's state may be unknown.
        missing: returns the holes within the runs in a range. It reads only around the given uncertain ranges.
        lasting_ns: how long the state can stay unknown after an uncertain range.
    """

    doubts: Callable[[pa.Table], dict[str, list[Range]]]
    missing: Callable[[_ReadPage, Range, Sequence[Run], Sequence[Range]], list[Range]]
    lasting_ns: int


@dataclass(frozen=True, slots=True)
class Rule:
    """Decides in which time a kind's rows are complete. A kind without a ``rule_module`` uses the defaults.

    Attributes:
        proved: returns the time that runs of consecutive numbers and spans prove.
        has_gaps: the messages in ``market.gaps`` are about this kind, and can refute its spans.
    """

    proved: Callable[[Sequence[Run], Iterable[Span]], list[Range]] = proved
    has_gaps: bool = False
    rebuilding: Rebuilding | None = None
