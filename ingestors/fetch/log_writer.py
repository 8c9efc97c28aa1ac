"""Writes one attempt's records to the event log and tracks which are acknowledged."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine

from google.protobuf.message import Message

from ingestors.clock import Clock
from relay.errors import RetryableError, StorageError
from relay.eventlog import EventLog
from relay.model.ranges import Range, from_wire, union
from relay.observability import Counters
from relay.protocol.envelope import encode_record
from relay.protocol.past_rows import covered_ranges, row_count
from relay.protocol.v1 import market_pb2

__all__ = ["LOG_WAIT_NS", "AttemptLog", "Progress"]

_OUTSTANDING_MAX = 8
_RETRY_NS = 500_000_000
_REFUSALS_MAX = 3
LOG_WAIT_NS = 300_000_000_000
"""Without any acknowledgement for this long the attempt fails, which frees its slot; the manager retries the job."""
_CHECK_SECONDS = 0.25

Progress = Callable[[int, tuple[Range, ...], int], None]
"""Called with rows, covered ranges and the newest bar's time, all acknowledged."""


class AttemptLog:
    """Appends the records of one attempt; the last one only when all others are acknowledged.

    Args:
        progress: called after each acknowledgement.
        notify: sends a progress notice to the job's clients.
    """

    def __init__(
        self,
        log: EventLog,
        *,
        topic: str,
        clock: Clock,
        counters: Counters,
        progress: Progress,
        notify: Callable[[str], None] | None = None,
    ) -> None:
        self._notify = notify or (lambda _: None)
        self._notice = ""
        self._log = log
        self._topic = topic
        self._clock = clock
        self._counters = counters
        self._progress = progress
        self._outstanding: set[asyncio.Task[None]] = set()
        self._rows = 0
        self._covered: list[Range] = []
        self._newest_ns = 0

    def notify(self, text: str) -> None:
        """Send a progress notice to the job's clients."""
        self._notice = text
        self._notify(text)

    def notify_retry(self, code: str, text: str) -> None:
        """Notify the job's clients why a call to the exchange is retried. Clients parse the code."""
        self._notify(f"{code}: {text}; the relay keeps trying")

    def notify_recovery(self) -> None:
        """Restore the progress notice after a retry has succeeded."""
        self._notify(self._notice)

    async def emit(self, batch: market_pb2.OHLCBatch) -> None:
        """Append a batch. Several may be in flight at once, but the last one is written alone.

        Raises:
            StorageError: the log refuses the record for good, or does not answer.
        """
        if batch.is_last:
            await self.settle()
        await self._start_write_task(self._write_batch(batch))
        if batch.is_last:
            await self.settle()

    async def emit_past(self, record: market_pb2.PastRows) -> None:
        """Append fetched rows. Records are written one at a time, because each relies on those before it."""
        await self.settle()
        await self._start_write_task(self._write_past(record))
        if record.is_last:
            await self.settle()

    async def emit_market(self, market: market_pb2.Market) -> None:
        """Append a market record, keyed by its ticker."""
        await self._start_write_task(self._write_market(market))

    async def emit_statistics(self, part: market_pb2.Ticker24h) -> None:
        """Append a part of an exchange's statistics, keyed by the exchange."""
        await self._start_write_task(self._write_statistics(part))

    async def settle(self) -> None:
        """Wait until everything appended is acknowledged."""
        while self._outstanding:
            await self._await_any_write()

    async def abandon(self) -> None:
        """Start no further append. Records already handed to the log cannot be withdrawn."""
        tasks = list(self._outstanding)
        self._outstanding.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _start_write_task(self, write: Coroutine[None, None, None]) -> None:
        self._outstanding.add(asyncio.create_task(write))
        if len(self._outstanding) >= _OUTSTANDING_MAX:
            await self._await_any_write()

    async def _await_any_write(self) -> None:
        deadline_ns = self._clock.monotonic_ns() + LOG_WAIT_NS
        while True:
            done, _ = await asyncio.wait(self._outstanding, timeout=_CHECK_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            if done:
                break
            if self._clock.monotonic_ns() >= deadline_ns:
                self._counters.add("log.timeouts")
                raise StorageError(
                    f"the event log acknowledged nothing for {LOG_WAIT_NS // 10**9} s; check its brokers"
                )
        for task in done:
            self._outstanding.remove(task)
            task.result()

    async def _write_batch(self, batch: market_pb2.OHLCBatch) -> None:
        await self._write(batch.ticker, batch)
        self._counters.add("history.batches")
        self._counters.add("history.rows", len(batch.rows))
        self._rows += len(batch.rows)
        self._covered = union([*self._covered, *from_wire(batch.covered)])
        self._newest_ns = max([self._newest_ns, *(row.timestamp for row in batch.rows[-1:])])
        self._progress(self._rows, tuple(self._covered), self._newest_ns)

    async def _write_past(self, record: market_pb2.PastRows) -> None:
        await self._write(record.ticker, record)
        self._counters.add("history.trades", len(record.taker_buys))
        self._counters.add("history.records", len(record.messages))
        self._rows += row_count(record)
        self._covered = union([*self._covered, *covered_ranges(record)])
        self._progress(self._rows, tuple(self._covered), self._covered[-1].end_ns if self._covered else 0)

    async def _write_market(self, market: market_pb2.Market) -> None:
        await self._write(market.market_id, market)
        self._counters.add("symbols.markets")
        self._rows += 1
        self._progress(self._rows, (), market.updated_at)

    async def _write_statistics(self, part: market_pb2.Ticker24h) -> None:
        await self._write(part.exchange_id, part)
        self._counters.add("statistics.records")
        self._rows += len(part.tickers)
        self._progress(self._rows, (), part.generated_at)

    async def _write(self, key: str, message: Message) -> None:
        """Append until the log acknowledges; while it is unreachable the record waits."""
        value = encode_record(message)
        refusals = 0
        while True:
            try:
                # Append on a thread, because looking up a new topic may block.
                acknowledged = await asyncio.to_thread(self._log.append, self._topic, key=key.encode(), value=value)
                await asyncio.wrap_future(acknowledged)
            except RetryableError as error:
                self._counters.add("log.waits")
                wait_ns = error.retry_after_ms * 1_000_000 if error.retry_after_ms else _RETRY_NS
                await self._clock.sleep_ns(wait_ns)
            except StorageError:
                refusals += 1
                self._counters.add("log.refusals")
                if refusals >= _REFUSALS_MAX:
                    raise
                await self._clock.sleep_ns(_RETRY_NS)
            else:
                return
