"""One attempt to fetch the past of any data kind: it asks the exchange's sources in turn for what is still missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ingestors.clock import Clock
from ingestors.engine.slots.job_state import JobResult
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.past.port import Lack, PastSource, PastTask
from ingestors.log_writer import AttemptLog
from ingestors.statistics_fetch import Retrying
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.feeds import market_fault
from relay.protocol.kinds.registry import KINDS, TICK
from relay.protocol.past_rows import covered_by, row_count
from relay.protocol.ranges import Range, from_wire, subtract, union
from relay.protocol.v1.market_pb2 import PastRows
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["PastFetch"]


class PastFetch:
    """A job of the type PAST or PAST_COST."""

    def __init__(
        self, exchange: Exchange, request: DataRequest, log: AttemptLog, *, ask: Retrying, clock: Clock
    ) -> None:
        self._exchange = exchange
        self._request = request
        self._log = log
        self._ask = ask
        self._clock = clock
        self._kind = request.historical.kind
        self._covered = list(from_wire(request.covered))
        self._rows = 0
        self._records = 0
        self._awaited: Lack | None = None

    async def run(self) -> JobResult:
        """Run the job and return its result, which a fetch also writes in its last record.

        Raises:
            BannedError: give the job back.
        """
        is_estimate = self._request.type == DataRequest.PAST_COST
        try:
            sources = self._sources()
            task = await self._task(is_estimate=is_estimate)
            result = await (self._estimate(sources, task) if is_estimate else self._fetch(sources, task))
        except PeerError as error:
            result = JobResult(False, self._rows, error.code, str(error))
        if self._awaited is not None and self._missing():
            result = replace(result, expected_ns=self._awaited.expected_ns)
        if not is_estimate:
            last = PastRows(is_last=True, total_rows=self._rows, error_code=result.code)
            last.error_message = result.message[:500]
            await self._emit(last)
        return result

    def _sources(self) -> Sequence[PastSource]:
        if sources := self._exchange.sources.get(self._kind):
            return sources
        what = "trades" if self._kind == TICK.name else f"data of the kind {self._kind}"
        text = f"{self._exchange.name} serves no past {what} here; load its files with `relay import`"
        if self._kind in KINDS and not KINDS[self._kind].no_feed:
            text += ", or recent raw messages with `relay import --raw … --fill`"
        raise PeerError(market_fault(self._request.ticker, self._kind) or text, code=ErrorCode.NOT_IMPLEMENTED)

    async def _task(self, *, is_estimate: bool) -> PastTask:
        params = self._request.historical
        listing = await self._ask(partial(self._exchange.markets.find, self._request.ticker))
        trade = params.trade if params.HasField("trade") else None
        return PastTask(self._exchange, listing, self._ask, self._emit, is_estimate, trade)

    def _missing(self) -> list[Range]:
        params = self._request.historical
        return subtract(Range(params.start_time, params.end_time), self._covered)

    async def _estimate(self, sources: Sequence[PastSource], task: PastTask) -> JobResult:
        plans = []
        failure: PeerError | None = None
        for source in sources:
            if not (missing := self._missing()):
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
        return JobResult(True, sum(plan.rows for plan in plans), message="; ".join(costs))

    async def _fetch(self, sources: Sequence[PastSource], task: PastTask) -> JobResult:
        lack: Lack | None = None
        failures: list[PeerError] = []
        for source in sources:
            if not (missing := self._missing()):
                break
            try:
                plan = await source.plan(task, missing)
                self._log.notify(plan.cost)
                lack = await plan.run()
            except PeerError as error:
                if lack and error.code == ErrorCode.UNSUPPORTED_PERIOD:
                    # An API that does not reach so far back has not failed, and must not hide the archive's reason.
                    lack = lack._replace(text=f"{lack.text}; {error}")
                else:
                    failures.append(error)
            if lack and lack.expected_ns and (self._awaited is None or lack.expected_ns < self._awaited.expected_ns):
                self._awaited = lack
        # A source that failed may have what the later ones lack, so its failure is the reason.
        if failures and self._missing():
            raise failures[-1]
        if self._awaited is not None and self._missing():
            lack = self._awaited
        return JobResult(True, self._rows, lack.code, lack.text) if lack else JobResult(True, self._rows)

    async def _emit(self, record: PastRows) -> None:
        record.ticker = self._request.ticker
        record.kind = self._kind
        record.job_id = self._request.job_id
        record.attempt = self._request.attempt
        record.batch_index = self._records
        record.fetched_at = self._clock.wall_ns()
        self._records += 1
        self._rows += row_count(record)
        self._covered = list(union([*self._covered, *covered_by(record)]))
        await self._log.emit_past(record)
