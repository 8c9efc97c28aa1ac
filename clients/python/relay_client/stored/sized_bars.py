"""Bars by count, amount or value, made from the stored trades."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, describe, subtract
from relay.model.research_arguments import checked_size
from relay_client.common.arguments import check_choice, checked_ticker
from relay_client.common.flow import Flow, call, run_async
from relay_client.common.frames import Tabular
from relay_client.stored.lasting_proofs import Proof
from relay_client.stored.lives import limit_report_to_lifetime
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.tick_flows import check_ticker_if_empty, read_reports
from relay_client.stored.verdicts import warn_if_differing
from relay_client.ticker_lists import accept_multiple_tickers

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.rows.sized_bars import BarMeasure
    from relay_client.connection.context import ClientContext

__all__ = ["TradeBars", "read_trade_bars"]


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class TradeBars(Tabular):
    """The bars of one ticker. They are made when they are asked for: as a frame, or as Arrow batches in flat memory.

    ``for`` and ``async for`` give the batches. A frame is made once and kept; in a coroutine, ``await bars.load()``
    makes it without blocking the loop.

    Attributes:
        missing: the parts of the range whose trades are not known to be stored in full.
    """

    ticker: str
    span: Range
    missing: tuple[Range, ...]
    _tables: Callable[[], Iterator[pa.Table]]
    _kept: list[pa.Table] = field(default_factory=list)

    def __iter__(self) -> Iterator[pa.RecordBatch]:
        for bars in self._kept or self._tables():
            yield from bars.to_batches()

    async def __aiter__(self) -> AsyncIterator[pa.RecordBatch]:
        batches = iter(self)
        while (batch := await run_async(call(partial(next, batches, None)))) is not None:
            yield batch

    def __repr__(self) -> str:
        return f"TradeBars({self.ticker}: {f'missing {describe(self.missing)}' if self.missing else 'nothing missing'})"

    async def load(self) -> TradeBars:
        """Make all bars in a thread, and return this object."""
        await run_async(call(self.to_arrow))
        return self

    def to_arrow(self) -> pa.Table:
        """Return all bars."""
        import pyarrow as pa

        from relay.tables.rows.sized_bars import SIZED_BAR_COLUMNS

        if not self._kept:
            self._kept.append(pa.Table.from_batches(self, SIZED_BAR_COLUMNS))
        return self._kept[0]

    def _index(self) -> list[str]:
        return ["end"]


@accept_multiple_tickers
def read_trade_bars(
    context: ClientContext, ticker: str, span: Range, *, by: BarMeasure, size: object, timeout_s: float | None
) -> Flow[TradeBars]:
    """Return lazy bars with the range's missing time. The trades are read only when the bars are used."""
    from relay.tables.rows.sized_bars import sized_bars
    from relay.tables.rows.trade_sums import TRADE_COLUMNS

    check_choice("by", by, ("count", "amount", "value"))
    exact = checked_size("size", size, is_whole=by == "count")
    ticker = checked_ticker(ticker)
    report = (yield from read_reports(context, TICK, [ticker], span, timeout_s=timeout_s))[ticker]
    report = yield from limit_report_to_lifetime(context, report, TICK)
    yield from check_ticker_if_empty(context, report, timeout_s=timeout_s)
    yield from warn_if_differing(context, ticker, TICK.name, span, timeout_s)
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
    pages = RecordPages(context, reply, TICK)
    proof = Proof(context, reply, TICK, ticker, subtract(report.span, report.missing_ranges))

    def tables() -> Iterator[pa.Table]:
        trades = proof.checked(pages.each(ticker, report.span, TRADE_COLUMNS), report.span.end_ns)
        return sized_bars(ticker, trades, by=by, size=exact, missing=report.missing_ranges)

    return TradeBars(ticker, span, report.missing_ranges, tables)
