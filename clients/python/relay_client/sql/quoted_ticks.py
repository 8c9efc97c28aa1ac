"""The table ``quoted_ticks``: each trade with the quote and the markouts that ``Client.ticks`` would add."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import pyarrow as pa

from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.model.research_arguments import checked_markouts
from relay.tables.port import StoredSeries
from relay.tables.read.quote_joins import QuoteJoin
from relay_client.common.flow import run
from relay_client.sql.bounds import RowFilter
from relay_client.sql.streams import QueryScope, RowStream
from relay_client.stored.quotes.quoted_ticks import open_join
from relay_client.stored.record_pages import DistinctPages

__all__ = ["QUOTED_TICKS", "QuotedTickStream", "join_of", "quoted_tick_columns"]

QUOTED_TICKS = "quoted_ticks"
_MARKOUT_COLUMN = re.compile(r"\bmid_(-?[1-9]\d*(?:ms|s|m|h))\b")


def join_of(query: str) -> QuoteJoin:
    """Return the join of a query. It has the markouts whose columns the query names, such as ``mid_1s``."""
    lowered = query.lower()
    named = _MARKOUT_COLUMN.findall(lowered) if QUOTED_TICKS in lowered else []
    return QuoteJoin(with_quote=True, markouts=checked_markouts(list(dict.fromkeys(named))))


def quoted_tick_columns(join: QuoteJoin) -> pa.Schema:
    """Return the table's columns."""
    return pa.schema([*TICK.storage.columns, *join.columns])


class QuotedTickStream(RowStream):
    """The query's range limits only the trades. Their quotes and books are read wherever they lie."""

    def __init__(self, scope: QueryScope, join: QuoteJoin, names: Sequence[str], bounds: Sequence[RowFilter]) -> None:
        super().__init__(scope, TICK, quoted_tick_columns(join), names, bounds)
        self._join = join

    def _pages(self, series: StoredSeries, span: Range) -> Iterator[pa.Table | pa.RecordBatch]:
        names = self.schema.names[1:]
        stored = [name for name in names if name in TICK.storage.columns.names]
        if stored == names:
            return super()._pages(series, span)
        context = self._scope.context
        timeout_s = self._scope.timeout_s
        add_quotes = run(open_join(context, series.ticker, span, self._join, timeout_s=timeout_s))
        pages = DistinctPages(context, run(context.fetch_probe_reply(timeout_s=timeout_s)), TICK)
        trades = pages.each(series.ticker, span, list(dict.fromkeys(["time_ns", *stored])))
        return map(add_quotes, trades)
