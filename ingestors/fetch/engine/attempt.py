"""One attempt at a history job: answers of the exchange in, commands out.

::

    start ─► FetchClock ─► segments: FetchBars | FetchTrades ─► EmitBatch … ─► Finish
                 ▲ Wait       └─► FindListing (nothing at the beginning: is it before the listing?)
"""

from __future__ import annotations

from dataclasses import replace

from ingestors.engine.values import BarsPage, Capabilities, TradesPage
from ingestors.fetch.engine.absence import RowBounds
from ingestors.fetch.engine.bars_reader import BarsReader
from ingestors.fetch.engine.batches import BatchLimits, BatchWriter, JobIdentity, truncate_to_bar_count
from ingestors.fetch.engine.commands import (
    Command,
    EmitBatch,
    FetchBars,
    FetchClock,
    FetchTrades,
    FindListing,
    Finish,
    Wait,
)
from ingestors.fetch.engine.cost import TradesCost
from ingestors.fetch.engine.plan import PlanSegment, SegmentKind, plan_segments
from ingestors.fetch.engine.rollup import BarAggregator
from ingestors.fetch.engine.rows import zone_offset_ns
from ingestors.fetch.engine.trades_reader import TradesReader
from ingestors.fetch.engine.values import BarsWanted, ReadCounts, Settled
from relay.errors import PeerError
from relay.model.contracts import AmountUnit
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, format_period
from relay.model.ranges import Range, subtract
from relay.model.settling import NO_SETTLING, SettlingTimes
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import market_pb2

__all__ = ["CLOSING_WAIT_NS", "FLUSH_INTERVAL_NS", "HistoryEngine"]

FLUSH_INTERVAL_NS = 5 * SECOND_NS
"""The longest that rows wait for a fuller batch, so that progress is durable."""
CLOSING_WAIT_NS = 5 * SECOND_NS
"""A bar that closes this soon is waited for, once: the exchange's clock may lag the one that clipped the request."""


class HistoryEngine:
    """Drives one attempt; every method returns commands, the last of which is a question or :class:`Finish`.

    With a row limit, ranges that earlier attempts delivered are read again: how many rows they held is not
    known here, and rows are merged by their key anyway.

    Args:
        job: identity and range of the attempt.
        delivered: ranges of earlier attempts, skipped.
        limit: the number of bars after which to stop.
        limits: bounds of one log record.
        settling: bars that are younger by the exchange's clock are provisional.
    """

    def __init__(
        self,
        job: JobIdentity,
        *,
        market: market_pb2.Market,
        capabilities: Capabilities,
        delivered: tuple[Range, ...] = (),
        limit: int | None = None,
        limits: BatchLimits | None = None,
        settling: SettlingTimes = NO_SETTLING,
    ) -> None:
        self._settling = settling
        self._unsettled_ns = 2**63
        self._job = job
        self._market = market
        self._capabilities = capabilities
        self._limit = limit
        self._period_ns = job.period_seconds * SECOND_NS
        self._writer = BatchWriter(job, market, limits=limits or BatchLimits())
        self._limits = limits or BatchLimits()
        whole = Range(align_up_ns(job.span.start_ns, job.period_seconds), job.span.end_ns)
        self._whole = Range(whole.start_ns, max(whole.start_ns, align_up_ns(whole.end_ns, job.period_seconds)))
        self._delivered = () if limit is not None else delivered
        self._segments: list[PlanSegment] = []
        self._reader: BarsReader | TradesReader | None = None
        self._roller: BarAggregator | None = None
        self._pending: Settled | None = None
        self._segment = PlanSegment(SegmentKind.BARS, job.period_seconds, Range(0, 0))
        self._settled_ns = 0
        self._listed_ns: int | None = None
        self._asked_listing = self._waited = False
        self._server_ns = 0
        self._flushed_ns = 0
        self._before_listing = self._unclosed = False
        self._bounds = RowBounds()
        self._asked: list[Range] = []
        self._unknown_from_ns: int | None = None
        self._cost: TradesCost | None = None
        self.counts = ReadCounts()

    @property
    def rows(self) -> int:
        """Bars fetched so far by this attempt."""
        return self._writer.rows

    def notice(self, now_ns: int) -> str:
        """Return why the attempt is slow; empty while it reads candles."""
        return "" if self._cost is None else self._cost.notice(self._settled_ns, now_ns)

    def start(self, now_ns: int) -> list[Command]:
        """Start by requesting the exchange's time, which determines which bars are closed."""
        self._flushed_ns = now_ns
        return [self._fetch_clock()]

    def on_clock(self, server_ns: int, now_ns: int) -> list[Command]:
        """Plan the segments by the exchange's time, and request the first page."""
        missing_ns = self._whole.end_ns - server_ns
        if 0 < missing_ns <= CLOSING_WAIT_NS and not self._waited:
            self._waited = True
            return [Wait(missing_ns), self._fetch_clock()]
        self._server_ns = server_ns
        closed_ns = min(self._whole.end_ns, align_down_ns(server_ns, self._job.period_seconds))
        self._unclosed = closed_ns < self._whole.end_ns
        spans = subtract(Range(self._whole.start_ns, closed_ns), self._shrink_to_whole_buckets(self._delivered))
        try:
            for span in spans:
                self._segments += plan_segments(span, self._job.period_seconds, self._capabilities, server_ns=server_ns)
        except PeerError as error:
            return self.on_failure(error.code, str(error), now_ns)
        self._apply_settling(server_ns)
        if self._limit is None:
            self._asked = spans
            # Read candles first, because a page of them covers days and a page of trades only minutes.
            self._segments.sort(key=lambda segment: segment.kind is SegmentKind.TRADES)
        return self._advance_fetch(now_ns)

    def on_bars(self, page: BarsPage, wanted: BarsWanted, now_ns: int) -> list[Command]:
        """Handle the answer to :class:`FetchBars`."""
        assert isinstance(self._reader, BarsReader)  # noqa: S101 - only asked while such a segment is read
        if offset_ns := zone_offset_ns(page, wanted.period_seconds):
            text = (
                f"{self._capabilities.exchange} starts its {format_period(wanted.period_seconds)} bars "
                f"{format_period(offset_ns // SECOND_NS)} after the UTC grid and has no shorter ones"
            )
            return self._replan_without_period(wanted.period_seconds, text, now_ns)
        try:
            settled = self._reader.on_page(page, wanted)
        except PeerError as error:
            return self.on_failure(error.code, str(error), now_ns)
        if self._reader.unserved is not None:
            self._replan_from_trades(self._reader.unserved)
        elif settled is None and self._reader.begins_empty and not self._asked_listing:
            return [FindListing(self._settled_ns, self._segment.fetch_period_seconds)]
        return self._on_settled(settled, now_ns)

    def on_bars_failure(self, wanted: BarsWanted, code: str, message: str, now_ns: int) -> list[Command]:
        """Handle a failed :class:`FetchBars`. A failed probe is treated as empty, and a refused period is dropped."""
        assert isinstance(self._reader, BarsReader)  # noqa: S101 - only asked while such a segment is read
        if self._reader.is_probing and code != ErrorCode.BLOCKED:
            return self.on_bars(BarsPage(()), wanted, now_ns)
        if code == ErrorCode.UNSUPPORTED_PERIOD:
            return self._replan_without_period(wanted.period_seconds, message, now_ns)
        return self.on_failure(code, message, now_ns)

    def on_trades(self, page: TradesPage, now_ns: int) -> list[Command]:
        """Handle the answer to :class:`FetchTrades`."""
        assert isinstance(self._reader, TradesReader)  # noqa: S101 - only asked while such a segment is read
        self._cost = self._cost or TradesCost(self._capabilities, self._segment.span, now_ns)
        self._cost.pages += 1
        try:
            settled = self._reader.on_page(page)
        except PeerError as error:
            return self.on_failure(error.code, str(error), now_ns)
        if self._reader.wants_listing and not self._asked_listing:
            return [FindListing(self._settled_ns, self._segment.fetch_period_seconds)]
        return self._on_settled(settled, now_ns)

    def on_listing(self, listed_ns: int | None, now_ns: int) -> list[Command]:
        """Handle the answer to :class:`FindListing`, which is None if the exchange does not know."""
        self._asked_listing = True
        self._listed_ns = listed_ns
        pending = self._pending
        self._pending = None
        if listed_ns is not None and self._reader is not None:
            self._start_at_listing(self._reader, listed_ns)
        return self._advance_fetch(now_ns) if pending is None else self._write_settled_bars(pending, now_ns)

    def on_failure(self, code: str, message: str, now_ns: int) -> list[Command]:
        """End the attempt with the error marker; rows fetched before it are kept."""
        batches = self._writer.finish(now_ns, status=market_pb2.OHLCBatch.ERROR, code=code, message=message)
        return [*map(EmitBatch, batches), Finish(False, self._writer.rows, code, message)]

    def flush(self, now_ns: int) -> list[EmitBatch]:
        """Return what has been settled but not emitted, for an attempt that is given up."""
        return [EmitBatch(batch) for batch in self._writer.flush(now_ns)] if self._writer.has_pending else []

    def _fetch_clock(self) -> FetchClock:
        """Return the command to fetch the exchange's time.

        A cached time suffices only if the whole range had settled.
        """
        longest_seconds = max(self._settling.bars_seconds, self._settling.trades_seconds)
        return FetchClock(self._whole.end_ns + longest_seconds * SECOND_NS)

    def _apply_settling(self, server_ns: int) -> None:
        """Set how long bars are provisional, according to the endpoint that serves the newest bars."""
        is_from_trades = bool(self._segments) and self._segments[-1].kind is SegmentKind.TRADES
        seconds = self._settling.trades_seconds if is_from_trades else self._settling.bars_seconds
        self._unsettled_ns = server_ns - seconds * SECOND_NS
        from_ns = align_down_ns(self._unsettled_ns, self._job.period_seconds)
        self._writer.set_provisional_start(provisional_from_ns=from_ns, seconds=seconds)

    def _advance_fetch(self, now_ns: int) -> list[Command]:
        """Ask for the next page of the current segment, open the next segment, or end."""
        while self._reader is None or self._reader.is_done:
            if not self._segments or self._is_row_limit_reached():
                return self._finish_attempt(now_ns)
            if self._segments[0].span.start_ns < self._settled_ns:
                # The next segment is older. Flush, because a batch's bars must ascend, and check the listing time
                # again.
                self._settled_ns = 0
                self._asked_listing = self._listed_ns is not None
                return [*self.flush(now_ns), *self._advance_fetch(now_ns)]
            self._open_segment(self._segments.pop(0))
        pause_ns = self._reader.take_pause_ns()
        return [*self._due_batches(now_ns), *([Wait(pause_ns)] if pause_ns else []), self._next_fetch_command()]

    def _next_fetch_command(self) -> Command:
        assert self._reader is not None  # noqa: S101 - _next opened it
        if isinstance(self._reader, TradesReader):
            return FetchTrades(self._reader.wanted())
        hint = None
        if self._limit is not None and self._roller is None:
            hint = self._limit - self._writer.rows
        return FetchBars(self._reader.wanted(rows_hint=hint))

    def _open_segment(self, segment: PlanSegment) -> None:
        self._segment = segment
        self._settled_ns = segment.span.start_ns
        self._cost = None
        if segment.kind is SegmentKind.TRADES:
            unit = AmountUnit.of(self._market)
            self._roller = None
            self._reader = TradesReader(segment, counts=self.counts, unsettled_ns=self._unsettled_ns, unit=unit)
        else:
            self._reader = BarsReader(
                segment,
                self._capabilities,
                counts=self.counts,
                bounds=self._bounds,
                server_ns=self._server_ns,
                unsettled_ns=self._unsettled_ns,
                is_trading=self._market.status == market_pb2.Market.ACTIVE,
            )
            is_native = segment.fetch_period_seconds == self._job.period_seconds
            self._roller = (
                None if is_native else BarAggregator(self._job.period_seconds, start_ns=segment.span.start_ns)
            )
        if self._listed_ns is not None:
            self._start_at_listing(self._reader, self._listed_ns)

    def _start_at_listing(self, reader: BarsReader | TradesReader, listed_ns: int) -> None:
        reader.record_listing_time(listed_ns)
        first_ns = self._first_bucket_ns(listed_ns)
        if first_ns > self._settled_ns:
            self._before_listing = True
            reader.skip_to(first_ns)

    def _replan_without_period(self, period_seconds: int, reason: str, now_ns: int) -> list[Command]:
        """Plan the rest without a period that the exchange refuses or counts in another time zone."""
        periods = tuple(one for one in self._capabilities.native_periods if one != period_seconds)
        self._capabilities = replace(self._capabilities, native_periods=periods)
        spans = [Range(self._settled_ns, self._segment.span.end_ns), *(segment.span for segment in self._segments)]
        self._segments = []
        self._reader = None
        self._roller = None
        if self._capabilities.may_drop_old_bars and period_seconds == self._segment.fetch_period_seconds:
            self._listed_ns = None
            self._asked_listing = False
        try:
            for span in spans:
                self._segments += plan_segments(
                    span, self._job.period_seconds, self._capabilities, server_ns=self._server_ns
                )
        except PeerError:
            return self.on_failure(ErrorCode.UNSUPPORTED_PERIOD, reason, now_ns)
        return self._advance_fetch(now_ns)

    def _replan_from_trades(self, unserved: Range) -> None:
        """Plan to build bars from trades for a range older than the candle history, and use candles for the rest."""
        edge_ns = min(align_up_ns(unserved.end_ns, self._job.period_seconds), self._segment.span.end_ns)
        rest = Range(edge_ns, self._segment.span.end_ns)
        segments = [PlanSegment(SegmentKind.TRADES, self._job.period_seconds, Range(self._settled_ns, edge_ns))]
        if rest:
            segments.append(PlanSegment(SegmentKind.BARS, self._segment.fetch_period_seconds, rest))
        self._segments[:0] = segments
        self._reader = self._roller = None

    def _on_settled(self, settled: Settled | None, now_ns: int) -> list[Command]:
        if self._unknown_from_ns is None and self._reader is not None:
            self._unknown_from_ns = self._reader.unknown_from_ns
        if settled is not None and self._roller is not None:
            settled = self._roller.add(settled)
        if settled is None:
            return self._advance_fetch(now_ns)
        self._settled_ns = settled.span.end_ns
        first_ns = settled.bars[0].start_ns if settled.bars else settled.span.end_ns
        if first_ns > settled.span.start_ns and not self._asked_listing and not settled.bad:
            self._pending = settled
            return [FindListing(settled.span.start_ns, self._segment.fetch_period_seconds)]
        self._asked_listing = True
        return self._write_settled_bars(settled, now_ns)

    def _write_settled_bars(self, settled: Settled, now_ns: int) -> list[Command]:
        settled = self._without_unlisted(settled)
        if self._limit is not None and self._writer.rows + len(settled.bars) >= self._limit:
            settled = truncate_to_bar_count(
                settled, self._limit - self._writer.rows, period_seconds=self._job.period_seconds
            )
        self._writer.add(settled)
        return self._finish_attempt(now_ns) if self._is_row_limit_reached() else self._advance_fetch(now_ns)

    def _without_unlisted(self, settled: Settled) -> Settled:
        """Remove the time before the listing from the covered ranges, since nothing can be known about it."""
        if self._listed_ns is None or self._first_bucket_ns(self._listed_ns) <= settled.span.start_ns:
            return settled
        self._before_listing = True
        first_ns = settled.bars[0].start_ns if settled.bars else 2**63
        listed = [Range(min(self._first_bucket_ns(self._listed_ns), first_ns), 2**63)]
        covered = [r for part in settled.covered for r in subtract(part, subtract(part, listed))]
        return Settled(settled.span, settled.bars, settled.bad, tuple(covered), settled.unplaced)

    def _first_bucket_ns(self, listed_ns: int) -> int:
        """Return the start of the first bar to fetch, given the time at which the market's history begins.

        Round up if the exchange drops old candles, because the bar that contains that time may be incomplete.
        """
        align = align_up_ns if self._capabilities.may_drop_old_bars else align_down_ns
        return align(listed_ns, self._job.period_seconds)

    def _is_row_limit_reached(self) -> bool:
        return self._limit is not None and self._writer.rows >= self._limit

    def _due_batches(self, now_ns: int) -> list[Command]:
        is_due = self._writer.pending_rows >= self._limits.rows_max or (
            self._writer.has_pending and now_ns - self._flushed_ns >= FLUSH_INTERVAL_NS
        )
        if not is_due:
            return []
        self._flushed_ns = now_ns
        return [EmitBatch(batch) for batch in self._writer.flush(now_ns)]

    def _finish_attempt(self, now_ns: int) -> list[Command]:
        status, code, message = self._final_batch_status()
        batches = self._writer.finish(now_ns, status=status, code=code, message=message, asked=self._asked)
        return [*map(EmitBatch, batches), Finish(True, self._writer.rows, code, message)]

    def _final_batch_status(self) -> tuple[market_pb2.OHLCBatch.Status, str, str]:
        writer = self._writer
        batch = market_pb2.OHLCBatch
        is_unproven = writer.problems == self.counts.unproven and not writer.rows
        if is_unproven and (writer.problems or self._unknown_from_ns is not None):
            text = f"no bars in the range, and no answer that proves it: {writer.first_problem or self._too_new_text()}"
            if self._market.status in (market_pb2.Market.HALTED, market_pb2.Market.DELISTED):
                state = market_pb2.Market.Status.Name(self._market.status).lower()
                text = f"no bars in the range: {self._job.ticker} is {state}; ask for a time when it was traded"
            return batch.NOT_FOUND, ErrorCode.NO_DATA, text
        if (partial := self._partial_result_reason()) is not None:
            return batch.PARTIAL, *partial
        if not writer.rows and not self._delivered:
            text = "no bars in the range; the answers that hold bars around it agree"
            if self._whole.end_ns > self._unsettled_ns:
                text = "no bars in the range yet; it is fetched again once the settling time has passed"
            return batch.NOT_FOUND, ErrorCode.NO_DATA, text
        return batch.OK, "", ""

    def _partial_result_reason(self) -> tuple[str, str] | None:
        if self._writer.problems:
            text = f"{self._writer.problems} rows left out; the first: {self._writer.first_problem}"
            return ErrorCode.BAD_ANSWER, text
        if self._before_listing and self._listed_ns is not None:
            text = f"the exchange has data since {format_ns(self._listed_ns)}; ask from there on"
            return (
                ErrorCode.BEFORE_LISTING,
                text if self._unknown_from_ns is None else f"{text}; {self._too_new_text()}",
            )
        if self._unknown_from_ns is not None:
            return ErrorCode.NO_DATA, self._too_new_text()
        if self._unclosed and not self._is_row_limit_reached():
            text = f"bars are closed up to the exchange's time {format_ns(self._server_ns)}; ask for the rest later"
            return ErrorCode.NOT_CLOSED_YET, text
        return None

    def _too_new_text(self) -> str:
        return (
            f"the exchange has no bar from {format_ns(self._unknown_from_ns or 0)} on; the market may be quiet or "
            "the exchange late, so that time is missing until a later bar exists"
        )

    def _shrink_to_whole_buckets(self, ranges: tuple[Range, ...]) -> list[Range]:
        """Return the whole buckets inside the ranges."""
        period = self._job.period_seconds
        return [Range(align_up_ns(r.start_ns, period), align_down_ns(r.end_ns, period)) for r in ranges]
