"""Counts and logs bars made from ticks that are overridden by a candle that they disagree with."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import closing
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RelayError
from relay.observability import Counters
from relay.tables import TableSettings
from relay.tables.reader import open_tables
from relay.tables.rows.merge import BAR_NUMBERS
from relay.tables.verify.bar_pairs import disputed_pairs

__all__ = ["ContradictionLog"]

_EXAMPLES_MAX = 10
"""How many contradictions of one commit are logged with their values. The rest are only counted."""

_LOG = logging.getLogger(__name__)


class ContradictionLog:
    """Counts and logs bars made from ticks that disagree with a fetched bar. Both bar writers share it.

    ::

        history.tick_bars.replaced   a bar made from ticks was in the table; a fetched one has taken its place
        history.tick_bars.refused    a bar made from ticks came; the fetched one stays

    Args:
        tables: the tables from which trades are read, since they may explain a difference.
    """

    def __init__(self, counters: Counters, tables: TableSettings | None = None) -> None:
        self._counters = counters
        self._tables = tables

    def log_disputed(self, pairs: pa.Table) -> None:
        """Count and log the differing pairs of bars, except those that an exchange's convention explains.

        The pairs come from :func:`relay.tables.rows.merge.contradicted_tick_bars`.
        """
        pairs = self._find_disputed_pairs(pairs)
        if not len(pairs):
            return
        replaced = pc.sum(pairs["is_replaced"]).as_py()
        refused = len(pairs) - replaced
        self._counters.add("history.tick_bars.replaced", replaced)
        self._counters.add("history.tick_bars.refused", refused)
        _LOG.warning("tick_bars_contradicted replaced=%d refused=%d", replaced, refused)
        for row in pairs.slice(0, _EXAMPLES_MAX).to_pylist():
            _LOG.warning(
                "tick_bar_contradicted ticker=%s period_seconds=%d start=%s event=%s numbers=%s",
                *(row["ticker"], row["period_seconds"], row["start"].isoformat()),
                *("replaced" if row["is_replaced"] else "refused", _describe_differences(row)),
            )

    def _find_disputed_pairs(self, pairs: pa.Table) -> pa.Table:
        if self._tables is not None:
            try:
                with closing(open_tables(self._tables)) as tables:
                    return disputed_pairs(tables, pairs)
            except RelayError as error:
                # Unreadable trades must not stop the storing of bars.
                _LOG.warning("trades_not_read error=%s", str(error)[:500])
        return disputed_pairs(None, pairs)


def _describe_differences(row: Mapping[str, Any]) -> str:
    """Return the values in which the two bars differ, each as ``name:made/fetched``."""
    found = []
    for name in BAR_NUMBERS:
        made = row[f"made_{name}"]
        fetched = row[f"fetched_{name}"]
        if made is not None and fetched is not None and made != fetched:
            found.append(f"{name}:{made}/{fetched}")
    return ",".join(found)
