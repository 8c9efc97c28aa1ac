"""Finds the time in which a damaged file of ``market.spans`` may have marked a loss (decision 0094).

Without the file, the stored rows would prove that time again. Only the file's column bounds are known, so the result
is wider than its marks were.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, cast

from pyiceberg.conversions import from_bytes
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table
from pyiceberg.types import PrimitiveType

from relay.model.evidence import has_exchange_ids
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.iceberg.later_losses import may_mark_loss
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.schema import SPANS_TABLE
from relay.tables.verify.marks import Finding

__all__ = ["possible_losses"]

_MARKED_KINDS = [kind for kind in KINDS.values() if kind is TICK or (kind.has_state and kind is not BOOK)]
_LOSS_NS_MAX = DAY_NS
"""The longest loss that is assumed. A mark of checked time in the same file can begin months before its end."""


def possible_losses(file: DataFile, table_of: Callable[[str], Table]) -> Iterator[Finding]:
    """Yield a loss for each series of which a file of spans may have held one."""
    schema = table_of(SPANS_TABLE).schema()

    def bounds(column: str, lowest: Any, highest: Any) -> tuple[Any, Any]:
        field = schema.find_field(column)
        lower = (file.lower_bounds or {}).get(field.field_id)
        upper = (file.upper_bounds or {}).get(field.field_id)
        if lower is None or upper is None:
            return lowest, highest
        column_type = cast(PrimitiveType, field.field_type)
        return from_bytes(column_type, lower), from_bytes(column_type, upper)

    def may_hold(column: str, value: Any) -> bool:
        lowest, highest = bounds(column, value, value)
        return bool(lowest <= value <= highest)

    if not may_mark_loss(schema, file):
        return
    start_ns, _ = bounds("start_ns", 0, 0)
    first_end_ns, end_ns = bounds("end_ns", 0, TIME_NS_MAX)
    within = Range(max(start_ns, first_end_ns - _LOSS_NS_MAX), end_ns)
    for kind in _MARKED_KINDS:
        if not may_hold("kind", kind.name):
            continue
        stored = SeriesSnapshot(table_of(kind.storage.table), kind.storage)
        for ticker, runs in sorted(stored.summarized_runs(None, within).items()):
            # The exchange's ids would outweigh the mark.
            has_ids = kind is TICK and all(map(has_exchange_ids, runs))
            if may_hold("ticker", ticker) and not has_ids:
                yield Finding(ticker, kind.name, lost=[within])
