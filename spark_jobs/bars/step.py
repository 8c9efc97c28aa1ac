"""The bars job's step: folds one shard's records into bars and returns them as messages."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec
import pyarrow as pa

from relay.eventlog import partition_of
from relay.model.periods import SECOND_NS
from relay.protocol.topics import ANY_TICKER
from relay.protocol.v1 import market_pb2
from spark_jobs.bars.decode import PeriodsWanted
from spark_jobs.bars.engine.accumulator import SummedTrades
from spark_jobs.bars.engine.builder import BarBuilder
from spark_jobs.bars.engine.values import (
    BarHeartbeat,
    BarRules,
    BarTrade,
    GapNotice,
    IdGap,
    PendingBucket,
    RecomputeRequest,
    TradeBuiltBar,
)
from spark_jobs.bars.messages import FinalBar, message_of_bar
from spark_jobs.bars.period_leases import TickerPeriods
from spark_jobs.bars.runs import summed_events
from spark_jobs.runtime.stream_job import ShardState, encode_shard_state

__all__ = [
    "THROTTLE_NS",
    "UNTHROTTLED_TICKERS_MAX",
    "BarGauges",
    "BarParameters",
    "BarResult",
    "BarShard",
    "bars_step",
    "redistribute_shards",
]

_DECODER = msgspec.msgpack.Decoder(tuple[bytes, dict[str, int], int])
UNTHROTTLED_TICKERS_MAX = 200
THROTTLE_NS = 5 * SECOND_NS
"""In a shard with many tickers, the interval between running bars of tickers that are subscribed only by a prefix."""


class BarParameters(NamedTuple):
    """The driver's parameters for one micro-batch. ``now_ns`` is used to close the bars of stopped feeds.

    ``previous_ns`` is that time of the micro-batch before, which a shard that was just decoded does not know.
    """

    rules: BarRules
    periods: TickerPeriods
    now_ns: int
    previous_ns: int = 0


class BarGauges(NamedTuple):
    """The status and metrics of a shard after a step, which it reports to the driver.

    Attributes:
        due_ns: when the clock closes the next bar, or None.
        watermarks: the oldest and newest watermark of the shard's live tickers; empty if it has none.
        holes: the trades that the log has lost and that are not refetched yet, by ticker.
    """

    due_ns: int | None = 0
    watermarks: tuple[int, ...] = ()
    tickers: int = 0
    repeats: int = 0
    gaps_forgotten: int = 0
    holes: tuple[tuple[str, IdGap], ...] = ()


@dataclass(slots=True)
class BarResult:
    """What a step has produced.

    Attributes:
        final: the final bars. A revised bar is paired with its bucket, in case the driver must rebuild it from the
            tables.
        pending: buckets that were not seen completely, to be made from the tables.
        moved: for each ticker that has left a partition: that partition, and its last trade and gap offsets there.
        unencodable: ticker, start and error text of the bars whose values do not fit an OHLC message.
    """

    final: list[tuple[FinalBar, PendingBucket | None]] = field(default_factory=list)
    running: list[market_pb2.OHLC] = field(default_factory=list)
    pending: list[PendingBucket] = field(default_factory=list)
    moved: list[tuple[int, int, int]] = field(default_factory=list)
    unencodable: list[tuple[str, int, str]] = field(default_factory=list)
    gauges: BarGauges = field(default_factory=BarGauges)


class BarShard:
    """The bars of some tickers.

    Attributes:
        partitions: the log partition of each ticker's newest record.

    Raises:
        StorageError, msgspec.MsgspecError: the encoded state is damaged.
    """

    def __init__(self, data: bytes, parameters: BarParameters) -> None:
        self._periods = parameters.periods
        self.builder = BarBuilder(parameters.rules, self._periods_of)
        self.partitions: dict[str, int] = {}
        self._interval = parameters.previous_ns // THROTTLE_NS
        self._gauges: BarGauges | None = None
        self._may_have_holes: set[str] = set()
        if data:
            bars, listed, count = _DECODER.decode(data)
            self.builder.restore(bars)
            # Snapshots of format 1 list only the tickers whose partition is not the one that their key hashes to.
            self.partitions = {t: listed.get(t, partition_of(t.encode(), count)) for t in self.builder.tickers}

    def encode(self) -> bytes:
        return msgspec.msgpack.encode((self.builder.encode(), self.partitions, 1))

    def invalidate(self, broken: Mapping[int, int], partition_count: int) -> int:
        """Invalidate the open bars of tickers in partitions that lost records; return the number of tickers."""
        count = 0
        for ticker, partition in self.partitions.items():
            if partition in broken or partition_of(ticker.encode(), partition_count) in broken:
                count += 1
                self.builder.invalidate(ticker)
                state = self.builder.tickers[ticker]
                waits_for = self._pending_bucket(ticker, 0, 0).within(broken).bucket
                state.trade_offset = waits_for.trade_offset
                state.gap_offset = waits_for.gap_offset
        return count

    def step(self, parameters: BarParameters, records: pa.Table) -> BarResult:
        """Apply a micro-batch's records, then close the finished bars of stopped feeds by the wall clock."""
        builder = self.builder
        result = BarResult()
        if parameters.periods != self._periods:
            changed = {*self._periods.leased, *parameters.periods.leased}
            if parameters.periods.always != self._periods.always:
                changed = set(builder.tickers)
            self._periods = parameters.periods
            for ticker in changed:
                builder.update_periods(ticker)
        closed = self._apply_records(records, result)
        closed += [(one, offset, self.partitions[one.ticker]) for offset, one in builder.on_clock(parameters.now_ns)]
        for one, offset, partition in closed:
            if isinstance(one, RecomputeRequest):
                result.pending.append(PendingBucket(one, partition))
            elif (message := _try_encode_bar(one, result)) is not None:
                bucket = self._pending_bucket(one.ticker, one.period_seconds, one.start_ns) if one.revision else None
                result.final.append((FinalBar(message, offset, partition), bucket))
        interval = parameters.now_ns // THROTTLE_NS
        is_large = len(builder.tickers) > UNTHROTTLED_TICKERS_MAX
        is_throttled = is_large and interval == self._interval
        self._interval = interval
        leased = parameters.periods.leased
        is_by_name = is_throttled or (is_large and not leased.get(ANY_TICKER))
        running = builder.running(leased if is_by_name else None)
        result.running = [message for bar in running if (message := _try_encode_bar(bar, result)) is not None]
        # The driver acts only on the holes and the deadline. The other gauges scan every ticker, so they may be stale.
        if is_throttled and self._gauges is not None:
            result.gauges = self._gauges._replace(due_ns=builder.due_ns(), holes=self._holes(self._may_have_holes))
        else:
            result.gauges = self._gauges = self.gauges()
        self._may_have_holes = {ticker for ticker, _ in result.gauges.holes}
        return result

    def _apply_records(
        self, records: pa.Table, result: BarResult
    ) -> list[tuple[TradeBuiltBar | RecomputeRequest, int, int]]:
        builder = self.builder
        closed = []
        for ticker, partition, offset, payload in summed_events(records):
            if self.partitions.get(ticker) != partition and not isinstance(payload, PeriodsWanted):
                self._move_ticker_to_partition(ticker, partition, result)
            self._may_have_holes.add(ticker)
            if isinstance(payload, SummedTrades):
                builder.on_run(ticker, payload)
            elif isinstance(payload, BarTrade):
                builder.on_trade(ticker, payload)
            elif isinstance(payload, GapNotice):
                builder.on_gap(ticker, payload, offset=offset)
            elif isinstance(payload, BarHeartbeat):
                closed += [(one, offset, partition) for one in builder.on_heartbeat(ticker, payload)]
        return closed

    def _move_ticker_to_partition(self, ticker: str, partition: int, result: BarResult) -> None:
        if (state := self.builder.tickers.get(ticker)) is not None:
            result.moved.append((self.partitions[ticker], state.trade_offset, state.gap_offset))
            self.builder.move(ticker)
        self.partitions[ticker] = partition

    def _pending_bucket(self, ticker: str, period_seconds: int, start_ns: int) -> PendingBucket:
        state = self.builder.tickers[ticker]
        bucket = RecomputeRequest(ticker, period_seconds, start_ns, state.trade_offset, state.gap_offset)
        return PendingBucket(bucket, self.partitions[ticker])

    def gauges(self) -> BarGauges:
        """Return the shard's next deadline, holes and metrics for the driver."""
        tickers = self.builder.tickers.values()
        live = [one.reached_ns for one in tickers if one.reached_ns and not one.is_down]
        return BarGauges(
            self.builder.due_ns(),
            (min(live), max(live)) if live else (),
            len(tickers),
            sum(one.repeats for one in tickers),
            sum(one.numbers.forgotten for one in tickers),
            self._holes(one.ticker for one in tickers if one.gaps.holes or one.gaps.overdue),
        )

    def _holes(self, tickers: Iterable[str]) -> tuple[tuple[str, IdGap], ...]:
        states = filter(None, map(self.builder.tickers.get, sorted(tickers)))
        return tuple((one.ticker, hole) for one in states for hole in (*one.gaps.holes, *one.gaps.overdue))

    def _periods_of(self, ticker: str) -> Iterable[int]:
        return self._periods.of(ticker)


def bars_step(state: ShardState | bytes, parameters: BarParameters, records: pa.Table) -> tuple[BarShard, BarResult]:
    """Run one shard over its records of a micro-batch."""
    shard = state if isinstance(state, BarShard) else BarShard(encode_shard_state(state), parameters)
    return shard, shard.step(parameters, records)


def redistribute_shards(states: Sequence[bytes], count: int, parameters: BarParameters) -> list[BarShard]:
    """Distribute the tickers of all shards over another number of shards."""
    shards = [BarShard(b"", parameters) for _ in range(count)]
    for old in (BarShard(state, parameters) for state in states):
        for ticker, bars in old.builder.tickers.items():
            new = shards[partition_of(ticker.encode(), count)]
            new.builder.adopt(bars)
            new.partitions[ticker] = old.partitions[ticker]
    return shards


def _try_encode_bar(bar: TradeBuiltBar, result: BarResult) -> market_pb2.OHLC | None:
    try:
        return message_of_bar(bar)
    except ValueError as error:
        result.unencodable.append((bar.ticker, bar.start_ns, str(error)))
        return None
