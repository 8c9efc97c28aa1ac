"""One attempt to fetch the past of any data kind: it asks the exchange's sources in turn for what is still missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ingestors.exchanges.past.port import OUT_OF_REACH, Lack, PastSource, PastTask
from ingestors.fetch.attempt import FetchAttempt
from ingestors.fetch.unlisted_markets import find_unlisted
from ingestors.slots.engine.job_state import JobResult
from relay.errors import PeerError
from relay.model.kinds.feeds import market_fault
from relay.model.kinds.registry import KINDS, TICK
from relay.model.ranges import Range, from_wire, subtract, union
from relay.protocol.codes import ErrorCode
from relay.protocol.past_rows import covered_ranges, row_count
from relay.protocol.recordings import no_history_error_prefix
from relay.protocol.v1.market_pb2 import PastRows
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["PastFetch"]


class PastFetch(FetchAttempt):
    """A job of the type PAST or PAST_COST."""

    def __post_init__(self) -> None:
        self._kind = self.request.historical.kind
        self._covered = list(from_wire(self.request.covered))
        self._rows = 0
        self._records = 0
        self._earliest_expected: Lack | None = None

    async def run(self) -> JobResult:
        """Run the job and return its result, which a fetch also writes in its last record.

        Raises:
            BannedError: give the job back.
        """
        is_estimate = self.request.type == DataRequest.PAST_COST
        try:
            task, sources = await self._build_task_and_sources(self._sources(), is_estimate=is_estimate)
            result = await (self._estimate_cost(sources, task) if is_estimate else self._fetch(sources, task))
        except PeerError as error:
            result = JobResult(False, self._rows, error.code, str(error))
        if self._earliest_expected is not None and self._missing_ranges():
            result = replace(result, expected_ns=self._earliest_expected.expected_ns)
        if not is_estimate:
            last = PastRows(is_last=True, total_rows=self._rows, error_code=result.code)
            last.error_message = result.message[:500]
            await self._emit(last)
        return result

    def _sources(self) -> Sequence[PastSource]:
        if sources := self.exchange.sources.get(self._kind):
            return sources
        what = "trades" if self._kind == TICK.name else f"data of the kind {self._kind}"
        text = no_history_error_prefix(self.exchange.name, what)
        if self._kind in KINDS and not KINDS[self._kind].no_feed:
            text += ", or, for time in which the feed ran, its raw messages with `relay import --raw … --fill`"
        raise PeerError(market_fault(self.request.ticker, self._kind) or text, code=ErrorCode.NOT_IMPLEMENTED)

    async def _build_task_and_sources(
        self, sources: Sequence[PastSource], *, is_estimate: bool
    ) -> tuple[PastTask, Sequence[PastSource]]:
        """Return the task and its sources. A market that is no longer listed has only its archives."""
        params = self.request.historical
        trade = params.trade if params.HasField("trade") else None
        task_of = partial(PastTask, self.exchange, ask=self.ask, emit=self._emit, is_estimate=is_estimate, trade=trade)
        try:
            listing = await self.ask(partial(self.exchange.markets.find, self.request.ticker))
        except PeerError as error:
            if error.code != ErrorCode.UNKNOWN_SYMBOL or not self._missing_ranges():
                raise
            return await find_unlisted(
                self.exchange, self.request.ticker, self._kind, self._missing_ranges(), task_of, error
            )
        return task_of(listing), sources

    def _missing_ranges(self) -> list[Range]:
        params = self.request.historical
        return subtract(Range(params.start_time, params.end_time), self._covered)

    async def _estimate_cost(self, sources: Sequence[PastSource], task: PastTask) -> JobResult:
        plans = []
        failure: PeerError | None = None
        for source in sources:
            if not (missing := self._missing_ranges()):
                break
            try:
                plans.append(await source.plan(task, missing))
            except PeerError as error:
                failure = error
            else:
                self._covered += plans[-1].ranges
        if failure is not None and not any(plan.ranges for plan in plans):
            raise failure
        costs = [plan.cost for plan in plans if plan.rows or plan.ranges] or [plan.cost for plan in plans[-1:]]
        file_count = sum(plan.file_count for plan in plans)
        return JobResult(True, sum(plan.rows for plan in plans), message="; ".join(costs), file_count=file_count)

    async def _fetch(self, sources: Sequence[PastSource], task: PastTask) -> JobResult:
        lacks: list[Lack] = []
        failure: PeerError | None = None
        for source in sources:
            if not (missing := self._missing_ranges()):
                break
            try:
                plan = await source.plan(task, missing)
                self.log.notify(plan.cost)
                lack = await plan.run()
            except PeerError as error:
                lack = Lack(error.code, str(error))
                # If an archive was tried first, do not count it as a failure that the API's history is too short.
                if error.code not in OUT_OF_REACH or not (lacks or self._rows):
                    failure = error
            if lack is None:
                continue
            lacks.append(lack)
            if lack.expected_ns and (
                self._earliest_expected is None or lack.expected_ns < self._earliest_expected.expected_ns
            ):
                self._earliest_expected = lack
        if not lacks or not self._missing_ranges():
            return JobResult(True, self._rows)
        reasons = "; ".join(dict.fromkeys(lack.text for lack in lacks))
        # A source that failed may have what the others lack, so the fetch is worth repeating.
        if failure is not None:
            return JobResult(False, self._rows, failure.code, reasons)
        code = (self._earliest_expected or lacks[0]).code
        return JobResult(True, self._rows, ErrorCode.NO_DATA if code in OUT_OF_REACH else code, reasons)

    async def _emit(self, record: PastRows) -> None:
        record.ticker = self.request.ticker
        record.kind = self._kind
        record.job_id = self.request.job_id
        record.attempt = self.request.attempt
        record.batch_index = self._records
        record.fetched_at = self.clock.wall_ns()
        self._records += 1
        self._rows += row_count(record)
        self._covered = list(union([*self._covered, *covered_ranges(record)]))
        await self.log.emit_past(record)
