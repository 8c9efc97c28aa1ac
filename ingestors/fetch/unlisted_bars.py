"""Fetches the bars of a delisted or expired market: from its archive's candles, or else from the archive's trades."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from ingestors.engine.markets.listings import market_record
from ingestors.engine.values import BARS
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.past.port import PastSource, PastTask
from ingestors.fetch.attempt import FetchAttempt
from ingestors.fetch.engine.batches import BatchLimits, BatchWriter, JobIdentity, truncate_to_bar_count
from ingestors.fetch.engine.past_bars import PastBars
from ingestors.fetch.unlisted_markets import enabled_archive_sources, find_unlisted
from ingestors.slots.engine.job_state import JobResult
from relay.errors import PeerError
from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, from_wire, subtract, to_wire, union
from relay.model.sources import API
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import OHLCBatch, PastRows

__all__ = ["UnlistedBars"]

_STEP_BARS = 50_000
"""The most bars or candles held in memory at once."""
_STEP_SECONDS_MAX = 366 * 86_400
_CANDLE_SECONDS_MIN = 60
"""A month of shorter candles would not fit into memory."""


class UnlistedBars(FetchAttempt):
    """One attempt at a history job whose ticker the exchange does not list."""

    def __post_init__(self) -> None:
        self._period_seconds = self.request.historical.period_seconds
        self._candle_seconds = _candle_seconds(self.exchange, self._period_seconds)
        self._limit = self.request.historical.limit
        self._reasons: dict[str, None] = {}
        self._covered: list[Range] = []
        self._source_name = ""

    async def run(self, job: JobIdentity, limits: BatchLimits, unknown: PeerError) -> JobResult:
        """Write the job's batches, and return its result.

        Raises:
            PeerError: neither the market list (the error ``unknown``) nor an archive has the market. Nothing was
                written.
            BannedError: give the job back.
        """
        kind = BARS if self._candle_seconds else TICK.name
        missing = self._missing_ranges()
        if not missing or not enabled_archive_sources(self.exchange, kind):
            raise unknown
        task_of = partial(PastTask, self.exchange, ask=self.ask, emit=_ignore, period_seconds=self._candle_seconds)
        task, sources = await find_unlisted(self.exchange, job.ticker, kind, missing, task_of, unknown)
        market = market_record(task.listing, self.exchange.adapter.capabilities, updated_at_ns=self.clock.wall_ns())
        writer = BatchWriter(job, market, limits=limits)
        try:
            for span in self._split_into_chunks(missing):
                await self._fetch(sources[0], task, span, writer)
                if self._limit and writer.rows >= self._limit:
                    missing = [Range(missing[0].start_ns, self._covered[-1].end_ns)]
                    break
        except PeerError as error:
            return await self._finish(writer, OHLCBatch.ERROR, error.code, str(error))
        if not any(subtract(span, self._covered) for span in missing):
            return await self._finish(writer, OHLCBatch.OK, "", "")
        reasons = list(self._reasons)
        lacks = "; ".join(dict.fromkeys([*reasons[:1], *reasons[-1:]])) or "its archive lacks a part of some periods"
        status = OHLCBatch.PARTIAL if writer.rows else OHLCBatch.NOT_FOUND
        return await self._finish(writer, status, ErrorCode.NO_DATA, f"{job.ticker} is not listed; {lacks}", missing)

    def _missing_ranges(self) -> list[Range]:
        params = self.request.historical
        period = self._period_seconds
        whole = Range(align_up_ns(params.start_time, period), align_up_ns(params.end_time, period))
        delivered = () if self._limit else from_wire(self.request.covered)
        inner = (Range(align_up_ns(one.start_ns, period), align_down_ns(one.end_ns, period)) for one in delivered)
        return subtract(whole, inner)

    def _split_into_chunks(self, ranges: Sequence[Range]) -> Iterator[Range]:
        period = self._period_seconds
        seconds = min(_STEP_SECONDS_MAX, _STEP_BARS * (self._candle_seconds or period))
        step_ns = max(1, seconds // period) * period * SECOND_NS
        for one in ranges:
            for start_ns in range(one.start_ns, one.end_ns, step_ns):
                yield Range(start_ns, min(one.end_ns, start_ns + step_ns))

    async def _fetch(self, source: PastSource, task: PastTask, span: Range, writer: BatchWriter) -> None:
        unit = task.listing.unit
        bars = PastBars(span, period_seconds=self._period_seconds, candle_seconds=self._candle_seconds, unit=unit)

        async def take(record: PastRows) -> None:
            self._source_name = record.source
            # Use a thread, because this event loop also runs the live feeds.
            await asyncio.to_thread(bars.add, record)

        plan = await source.plan(replace(task, emit=take), [span])
        self.log.notify(plan.cost)
        if (lack := await plan.run()) is not None:
            self._reasons[lack.text] = None
        settled = await asyncio.to_thread(bars.settled)
        if self._limit and writer.rows + len(settled.bars) >= self._limit:
            settled = truncate_to_bar_count(settled, self._limit - writer.rows, period_seconds=self._period_seconds)
        self._covered = union([*self._covered, *settled.covered])
        writer.add(settled)
        if writer.has_pending:
            await self._emit(await asyncio.to_thread(writer.flush, self.clock.wall_ns()))

    async def _finish(
        self, writer: BatchWriter, status: OHLCBatch.Status, code: str, message: str, asked: Sequence[Range] = ()
    ) -> JobResult:
        await self._emit(writer.finish(self.clock.wall_ns(), status=status, code=code, message=message, asked=asked))
        await self.log.settle()
        return JobResult(status != OHLCBatch.ERROR, writer.rows, code, message)

    async def _emit(self, batches: Sequence[OHLCBatch]) -> None:
        for batch in batches:
            batch.source = API
            if batch.covered:
                batch.archive = self._source_name
                batch.archived.extend(to_wire(from_wire(batch.covered)))
            await self.log.emit(batch)


def _candle_seconds(exchange: Exchange, period_seconds: int) -> int:
    """Return the longest period of the archive's candles that divides a period; 0 if there is none."""
    periods = exchange.adapter.capabilities.native_periods if enabled_archive_sources(exchange, BARS) else ()
    return max((one for one in periods if one >= _CANDLE_SECONDS_MIN and not period_seconds % one), default=0)


async def _ignore(_record: PastRows) -> None:
    """Drop a record, because the search for a market stores nothing."""
