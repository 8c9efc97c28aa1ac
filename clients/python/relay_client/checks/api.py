"""Checks of stored data: of days against their witnesses, and of bars against ticks and the settling time."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.model.times import TIME_NS_MAX, TimeUnit
from relay_client.common.arguments import checked_period, checked_ticker, flag
from relay_client.common.flow import Flow, run, run_async
from relay_client.common.times import SpanLike, TimeLike, parse_range
from relay_client.connection.context import ClientContext
from relay_client.market_flows import check_readable
from relay_client.stored.verdicts import read_named_verdicts
from relay_client.ticker_lists import expand_assets
from relay_client.values.verification import Verification

if TYPE_CHECKING:
    from relay.tables.port import PrematureRange

__all__ = ["AsyncBarChecks", "AsyncDataChecks", "BarChecks", "DataChecks", "Disagreement", "parse_verification_range"]


@dataclass(frozen=True, slots=True)
class Disagreement:
    """A bar made from a complete tick stream that differs from the exchange's settled candle, which was kept.

    Attributes:
        values: for each field that differs, the value from ticks and the exchange's value.
    """

    period_seconds: int
    start: datetime
    values: dict[str, tuple[Decimal, Decimal]]


class DataChecks:
    """Read-only checks of stored data, available as ``client.checks``."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        # A client closes itself when its last reference goes.
        self._owner = owner
        self._context = context

    def verify(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        fetch: bool = False,
        timeout: float | None = None,
    ) -> Verification:
        """Return a verdict and a digest for each stored market, data kind and UTC day. No row is changed.

        Args:
            tickers: tickers or patterns.
            start, end, last, unit: as in ``Client.history``; without any of them, yesterday.
            fetch: first ask the exchange for its 24 h volume and its candles, which are stored as by ``history``.
            timeout: seconds for the whole call.
        """
        span = parse_verification_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns())
        return run(_verify(self._context, tickers, span, fetch=fetch, timeout_s=timeout), timeout)

    def verdicts(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> Verification:
        """Return the stored verdicts on the UTC days that touch a range. A day that was not verified has none.

        Args:
            tickers: a ticker, a pattern, an asset, or a list of them.
            start, end, last, unit: as in ``Client.history``; without any of them, all days.
            timeout: seconds for the whole call.
        """
        span = _stored_span(start=start, end=end, last=last, unit=unit)
        return run(read_named_verdicts(self._context, tickers, span, timeout_s=timeout), timeout)

    def disagreements(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> list[Disagreement]:
        """Return the disagreements of all periods in a range; the arguments are those of ``Client.history``."""
        return run(
            _disagreements(self._context, ticker, start=start, end=end, last=last, unit=unit, timeout_s=timeout),
            timeout,
        )

    def premature(self, *, settling: str | int | None = None, timeout: float | None = None) -> Sequence[PrematureRange]:
        """Return covered ranges that were only ever fetched within the settling time, newest first.

        Args:
            settling: judge everything stored by this time (``15m``, or seconds). By default only data of format
                version 1 is judged, by each exchange's default settling time.
            timeout: seconds for the whole call.
        """
        return run(_read_premature_ranges(self._context, settling, timeout), timeout)

    def unproven(self, *, timeout: float | None = None) -> Sequence[PrematureRange]:
        """Return ranges that versions before 0.3.0 stored as empty without a bar on both sides, newest first."""
        return run(self._context.read(lambda tables: tables.unproven_ranges(), timeout_s=timeout), timeout)


class AsyncDataChecks:
    """The same checks of :class:`~relay_client.AsyncClient`."""

    def __init__(self, owner: object, context: ClientContext) -> None:
        self._owner = owner
        self._context = context

    async def verify(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        fetch: bool = False,
        timeout: float | None = None,
    ) -> Verification:
        """See :meth:`DataChecks.verify`."""
        span = parse_verification_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns())
        return await run_async(_verify(self._context, tickers, span, fetch=fetch, timeout_s=timeout), timeout)

    async def verdicts(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> Verification:
        """See :meth:`DataChecks.verdicts`."""
        span = _stored_span(start=start, end=end, last=last, unit=unit)
        return await run_async(read_named_verdicts(self._context, tickers, span, timeout_s=timeout), timeout)

    async def disagreements(
        self,
        ticker: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        unit: TimeUnit | None = None,
        timeout: float | None = None,
    ) -> list[Disagreement]:
        """See :meth:`DataChecks.disagreements`."""
        flow = _disagreements(self._context, ticker, start=start, end=end, last=last, unit=unit, timeout_s=timeout)
        return await run_async(flow, timeout)

    async def premature(
        self, *, settling: str | int | None = None, timeout: float | None = None
    ) -> Sequence[PrematureRange]:
        """See :meth:`DataChecks.premature`."""
        return await run_async(_read_premature_ranges(self._context, settling, timeout), timeout)

    async def unproven(self, *, timeout: float | None = None) -> Sequence[PrematureRange]:
        """See :meth:`DataChecks.unproven`."""
        return await run_async(self._context.read(lambda tables: tables.unproven_ranges(), timeout_s=timeout), timeout)


def parse_verification_range(
    *, start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None, now_ns: int
) -> Range:
    """Return the range of a call, by default yesterday."""
    if start is None and end is None and last is None:
        today_ns = now_ns // DAY_NS * DAY_NS
        return Range(today_ns - DAY_NS, today_ns)
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=now_ns))


def _stored_span(
    *, start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None
) -> Range:
    if start is None and end is None and last is None:
        return Range(0, TIME_NS_MAX)
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))


def _verify(
    context: ClientContext, tickers: str | Iterable[str], span: Range, *, fetch: bool, timeout_s: float | None
) -> Flow[Verification]:
    from relay_client.checks.verification import verify

    fetch = flag("fetch", fetch)
    patterns = yield from expand_assets(context, tickers, timeout_s=timeout_s)
    return (yield from verify(context, patterns, span, fetch=fetch, timeout_s=timeout_s))


def _disagreements(
    context: ClientContext,
    ticker: str,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    unit: TimeUnit | None,
    timeout_s: float | None,
) -> Flow[list[Disagreement]]:
    ticker = checked_ticker(ticker)
    span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))
    rows = yield from context.read(lambda tables: tables.disagreements(ticker, within=span), timeout_s=timeout_s)
    if not len(rows):
        yield from check_readable(context, ticker, timeout_s=timeout_s)
    return [_row_to_disagreement(row) for row in rows.to_pylist()]


def _read_premature_ranges(
    context: ClientContext, settling: str | int | None, timeout_s: float | None
) -> Flow[Sequence[PrematureRange]]:
    seconds = None if settling is None else checked_period(settling)
    return context.read(lambda tables: tables.premature_ranges(settling_seconds=seconds), timeout_s=timeout_s)


def _row_to_disagreement(row: dict[str, Any]) -> Disagreement:
    names = [column.removeprefix("made_") for column in row if column.startswith("made_")]
    pairs = {name: (row[f"made_{name}"], row[f"fetched_{name}"]) for name in names}
    values = {
        name: (Decimal(plain_text(Decimal(made))), Decimal(plain_text(Decimal(fetched))))
        for name, (made, fetched) in pairs.items()
        if None not in (made, fetched) and made != fetched
    }
    return Disagreement(row["period_seconds"], row["start"], values)


# Released names of the two classes.
BarChecks = DataChecks
AsyncBarChecks = AsyncDataChecks
