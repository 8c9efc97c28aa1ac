"""Makes OHLCBatch records of settled bars: exact scales, bounded size, and what each batch proves."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import cast

from ingestors.engine.values import FetchedBar
from ingestors.fetch.engine.columns import PRICES, column, fewest_decimals, max_written_decimals, scaled_column
from ingestors.fetch.engine.values import Settled
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, to_wire, union
from relay.model.scaled import (
    INT64_MAX,
    decimals_needed,
    denominator_decimals,
    plain_text,
    to_scaled,
)
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import LOG_RECORD_BYTES_MAX, LOG_RECORD_ROWS_MAX
from relay.protocol.v1 import market_pb2

__all__ = ["BatchLimits", "BatchWriter", "JobIdentity", "bar_message", "truncate_to_bar_count"]

_ENVELOPE_SLACK_BYTES = 64
_MESSAGE_CHARACTERS_MAX = 500
_UNKNOWN_MAX = 100


@dataclass(frozen=True, slots=True)
class BatchLimits:
    """Bounds of one log record."""

    rows_max: int = LOG_RECORD_ROWS_MAX
    bytes_max: int = LOG_RECORD_BYTES_MAX


@dataclass(frozen=True, slots=True)
class JobIdentity:
    """What every batch of an attempt says about the job."""

    job_id: str
    attempt: int
    request_id: str
    client_id: str
    ticker: str
    period_seconds: int
    span: Range


@dataclass(slots=True)
class _PendingBars:
    bars: list[FetchedBar] = field(default_factory=list)
    covered: list[Range] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


class BatchWriter:
    """Collects bars and cuts them into batches; counts batches and rows of one attempt.

    Args:
        job: identity written into each batch.
        market: record of the market; its denominators are replaced by those that a batch's rows need.
    """

    def __init__(self, job: JobIdentity, market: market_pb2.Market, *, limits: BatchLimits) -> None:
        self._job = job
        self._market = market
        self._limits = limits
        self._pending = _PendingBars()
        self._proven: list[Range] = []
        self._next_index = 0
        self._provisional_ns = 2**63
        self._settling_seconds = 0
        self.rows = 0
        """The bars added so far, including pending ones."""
        self.problems = 0
        """Rows left out so far."""
        self.first_problem = ""

    @property
    def pending_rows(self) -> int:
        """Bars that wait for a batch."""
        return len(self._pending.bars)

    @property
    def has_pending(self) -> bool:
        """Whether anything waits for a batch."""
        return bool(self._pending.bars or self._pending.covered or self._pending.problems)

    def set_provisional_start(self, *, provisional_from_ns: int, seconds: int) -> None:
        """Write bars from a bucket start on as provisional instead of covered."""
        self._provisional_ns = provisional_from_ns
        self._settling_seconds = seconds

    def add(self, settled: Settled) -> None:
        """Add a finished range of bars of the requested period."""
        self._pending.bars.extend(settled.bars)
        self._pending.covered = union([*self._pending.covered, *settled.covered])
        self._proven.extend(settled.covered)
        reasons = [*settled.bad.values(), *settled.unplaced]
        self._pending.problems.extend(reasons)
        self.rows += len(settled.bars)
        self.problems += len(reasons)
        self.first_problem = self.first_problem or next(iter(reasons), "")

    def flush(self, now_ns: int) -> list[market_pb2.OHLCBatch]:
        """Return the pending bars as batches, none of them marked as the last."""
        batches: list[market_pb2.OHLCBatch] = []
        for pending, is_provisional in self._take():
            for batch in (
                half
                for part in self._split_by_rows_and_scale(pending)
                for half in self._split_to_fit_record(self._build_batch(part, now_ns))
            ):
                if is_provisional:
                    batch.provisional.extend(batch.covered)
                    del batch.covered[:]
                batches.append(self._assign_batch_index(batch))
        return batches

    def finish(
        self,
        now_ns: int,
        *,
        status: market_pb2.OHLCBatch.Status,
        code: str = "",
        message: str = "",
        asked: Sequence[Range] = (),
    ) -> list[market_pb2.OHLCBatch]:
        """Return the pending bars as batches, the last one marked with the total and the attempt's status.

        The status ERROR goes in a separate batch without rows, after the rows that were fetched before the error. The
        last batch lists as unknown the parts of ``asked`` that the attempt has not proved complete.
        """
        batches = self.flush(now_ns) if self.has_pending else []
        if not batches or status == market_pb2.OHLCBatch.ERROR:
            batches.append(self._assign_batch_index(self._build_batch(_PendingBars(), now_ns)))
        last = batches[-1]
        last.is_last = True
        proven = union(self._proven)
        last.unknown.extend(to_wire([rest for span in asked for rest in subtract(span, proven)][:_UNKNOWN_MAX]))
        last.total_rows = self.rows
        last.status = status
        last.error_code = code
        last.error_message = message[:_MESSAGE_CHARACTERS_MAX]
        return batches

    def _take(self) -> list[tuple[_PendingBars, bool]]:
        """Return the pending bars, the provisional ones apart: a batch holds only one kind."""
        pending = self._pending
        self._pending = _PendingBars()
        edge_ns = self._provisional_ns
        old, young = (
            _PendingBars(
                [bar for bar in pending.bars if span.start_ns <= bar.start_ns < span.end_ns],
                intersect(span, pending.covered),
            )
            for span in (Range(0, edge_ns), Range(edge_ns, 2**63))
        )
        if not young.covered:
            return [(pending, False)]
        young.problems = pending.problems
        return [(old, False), (young, True)] if old.covered else [(young, True)]

    def _split_by_rows_and_scale(self, pending: _PendingBars) -> Iterable[_PendingBars]:
        """Cut so that each part keeps the row bound and one scale at which all its rows are exact."""
        groups = _groups_of_one_scale(pending.bars, self._limits.rows_max)
        yield from self._attach_covered_ranges(groups, pending)

    def _attach_covered_ranges(
        self, groups: Sequence[list[FetchedBar]], pending: _PendingBars
    ) -> Iterable[_PendingBars]:
        if not groups:
            yield _PendingBars([], pending.covered, pending.problems)
            return
        cut_ns = 0
        for index, group in enumerate(groups):
            is_last = index + 1 == len(groups)
            end_ns = 2**63 if is_last else groups[index + 1][0].start_ns
            covered = intersect(Range(cut_ns, end_ns), pending.covered)
            yield _PendingBars(group, covered, pending.problems if is_last else [])
            cut_ns = end_ns

    def _build_batch(self, part: _PendingBars, now_ns: int) -> market_pb2.OHLCBatch:
        job = self._job
        price_decimals = _price_decimals(part.bars)
        batch = market_pb2.OHLCBatch(
            request_id=job.request_id,
            client_id=job.client_id,
            ticker=job.ticker,
            period_seconds=job.period_seconds,
            start_time=job.span.start_ns,
            end_time=job.span.end_ns,
            job_id=job.job_id,
            attempt=job.attempt,
            fetched_at=now_ns,
            is_bracketed=True,
            settling_seconds=self._settling_seconds,
            covered=to_wire(part.covered),
            market=self._scaled_market(part.bars, price_decimals),
        )
        prices = [scaled_column(column(part.bars, name), price_decimals) for name in PRICES]
        add = batch.rows.add
        for bar, units in zip(part.bars, zip(*prices, strict=True), strict=True):
            _build_bar_message(add, bar, job.ticker, job.period_seconds, price_decimals, units)
        if part.problems:
            batch.status = market_pb2.OHLCBatch.PARTIAL
            batch.error_code = ErrorCode.BAD_ANSWER
            batch.error_message = f"{len(part.problems)} rows left out; the first: {part.problems[0]}"[
                :_MESSAGE_CHARACTERS_MAX
            ]
        return batch

    def _scaled_market(self, bars: Sequence[FetchedBar], price_decimals: int) -> market_pb2.Market:
        market = market_pb2.Market()
        market.CopyFrom(self._market)
        if bars:
            amounts = fewest_decimals(column(bars, "volume"))
            quotes = fewest_decimals(column(bars, "quote_volume"))
            market.tick_denom = 10**price_decimals
            market.base_denom = 10 ** max(amounts, denominator_decimals(market.base_denom or 1))
            market.quote_denom = 10 ** max(quotes, denominator_decimals(market.quote_denom or 1))
        return market

    def _split_to_fit_record(self, batch: market_pb2.OHLCBatch) -> list[market_pb2.OHLCBatch]:
        """Halve a batch until its record fits."""
        if batch.ByteSize() + _ENVELOPE_SLACK_BYTES <= self._limits.bytes_max or len(batch.rows) < 2:
            return [batch]
        middle = len(batch.rows) // 2
        cut_ns = batch.rows[middle].timestamp
        covered = [Range(r.start, r.end) for r in batch.covered]
        left = market_pb2.OHLCBatch()
        right = market_pb2.OHLCBatch()
        left.CopyFrom(batch)
        right.CopyFrom(batch)
        del left.rows[middle:], right.rows[:middle]
        for part, span in ((left, Range(0, cut_ns)), (right, Range(cut_ns, 2**63))):
            del part.covered[:]
            part.covered.extend(to_wire(intersect(span, covered)))
        return [*self._split_to_fit_record(left), *self._split_to_fit_record(right)]

    def _assign_batch_index(self, batch: market_pb2.OHLCBatch) -> market_pb2.OHLCBatch:
        batch.batch_index = self._next_index
        self._next_index += 1
        return batch


def bar_message(
    bar: FetchedBar, ticker: str, period_seconds: int, price_decimals: int | None = None
) -> market_pb2.OHLC:
    """Return a bar as a final one on the wire, by default with the fewest decimals that its prices need."""
    price_decimals = _price_decimals([bar]) if price_decimals is None else price_decimals
    units = [to_scaled(getattr(bar, name), price_decimals) for name in PRICES]
    return _build_bar_message(market_pb2.OHLC, bar, ticker, period_seconds, price_decimals, units)


def _build_bar_message(
    make: Callable[[], market_pb2.OHLC],
    bar: FetchedBar,
    ticker: str,
    period_seconds: int,
    price_decimals: int,
    units: Sequence[int],
) -> market_pb2.OHLC:
    """Build a bar's message. Setting only the fields that have a value costs half as much as keyword arguments."""
    row = make()
    row.ticker = ticker
    row.timestamp = bar.start_ns
    row.period_seconds = period_seconds
    row.open, row.high, row.low, row.close = units
    row.price_decimals = price_decimals
    row.volume = plain_text(bar.volume)
    row.is_final = True
    if bar.source:
        row.source = cast("market_pb2.OHLC.Source", int(bar.source))
    if bar.incomplete:
        row.incomplete = True
    if bar.trades is not None:
        row.trades = bar.trades
    if bar.first_trade_id is not None:
        row.first_trade_id = bar.first_trade_id
    if bar.last_trade_id is not None:
        row.last_trade_id = bar.last_trade_id
    if bar.quote_volume is not None:
        row.quote_volume = plain_text(bar.quote_volume)
    if bar.buy_volume is not None:
        row.buy_volume = plain_text(bar.buy_volume)
    if bar.sell_volume is not None:
        row.sell_volume = plain_text(bar.sell_volume)
    return row


def truncate_to_bar_count(settled: Settled, count: int, *, period_seconds: int) -> Settled:
    """Truncate a finished range after its ``count``-th bar, for a row limit."""
    kept = settled.bars[:count]
    end_ns = kept[-1].start_ns + period_seconds * SECOND_NS if kept else settled.span.start_ns
    span = Range(settled.span.start_ns, end_ns)
    bad = {b: reason for b, reason in settled.bad.items() if b < end_ns}
    return Settled(span, kept, bad, tuple(intersect(span, settled.covered)), settled.unplaced)


def _price_decimals(bars: Sequence[FetchedBar]) -> int:
    return max(fewest_decimals(column(bars, name)) for name in PRICES)


def _groups_of_one_scale(bars: Sequence[FetchedBar], rows_max: int) -> list[list[FetchedBar]]:
    written = max(max_written_decimals(column(bars, name)) for name in PRICES)
    if (int(max(column(bars, "high"), default=0)) + 1) * 10**written <= INT64_MAX:
        return [list(bars[start : start + rows_max]) for start in range(0, len(bars), rows_max)]
    groups: list[list[FetchedBar]] = []
    decimals = 0
    highest = 0
    for bar in bars:
        own = decimals_needed((bar.open, bar.high, bar.low, bar.close))
        need = max(decimals, own)
        top = max(highest, _high_price_ceiling(bar))
        if not groups or len(groups[-1]) >= rows_max or top * 10**need > INT64_MAX:
            groups.append([])
            need = own
            top = _high_price_ceiling(bar)
        groups[-1].append(bar)
        decimals = need
        highest = top
    return groups


def _high_price_ceiling(bar: FetchedBar) -> int:
    """Return the bar's highest price, rounded up to a whole number."""
    return int(bar.high) + 1
