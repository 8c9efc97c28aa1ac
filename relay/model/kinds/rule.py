"""How a data kind's stored rows prove time. :mod:`relay.tables.read.missing` applies it."""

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
    """Of a kind whose rows build on each other, so that only reading them tells which time is known.

    Attributes:
        doubts: returns for the rows of a file where each ticker may be unknown within a run.
        missing: returns what of a range the runs span and do not prove. It reads only around the doubts that it gets.
        lasting_ns: how long the time after a doubt can stay unknown.
    """

    doubts: Callable[[pa.Table], dict[str, list[Range]]]
    missing: Callable[[_ReadPage, Range, Sequence[Run], Sequence[Range]], list[Range]]
    lasting_ns: int


@dataclass(frozen=True, slots=True)
class Rule:
    """The ``RULE`` in a kind's ``rule_module``. A kind without one has the defaults.

    Attributes:
        proved: returns the time that runs of consecutive numbers and spans prove.
        has_gaps: the messages in ``market.gaps`` are about this kind, and can refute its spans.
    """

    proved: Callable[[Sequence[Run], Iterable[Span]], list[Range]] = proved
    has_gaps: bool = False
    rebuilding: Rebuilding | None = None
