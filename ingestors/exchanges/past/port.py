"""The interface of every source of past rows: an exchange's API, or an archive of files."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol, runtime_checkable

from google.protobuf.message import Message

from ingestors.engine.values import Listing
from ingestors.exchanges.port import ExchangeAdapter
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.model.settling import SettlingTimes
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import PastRows, TradeReference

__all__ = [
    "OUT_OF_REACH",
    "ArchiveSource",
    "Lack",
    "PastPlan",
    "PastSource",
    "PastTask",
    "counted",
    "rows_record",
    "with_unit",
]

OUT_OF_REACH = (ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.NOT_IMPLEMENTED)
"""How the exchanges refuse a time whose rows they have dropped."""


class _Exchange(Protocol):
    adapter: ExchangeAdapter
    settling: SettlingTimes

    @property
    def name(self) -> str: ...
    async def server_time_ns(self, *, enough_ns: int) -> int: ...


@dataclass(frozen=True, slots=True)
class PastTask:
    """What a source is given for one attempt.

    Attributes:
        ask: runs a call to the exchange, and retries it.
        emit: writes a record to the log. The source sets its rows, its spans and its ``source``.
        is_estimate: the plan will not be run.
        trade: a stored trade, with whose id the fetched ones must fit.
        period_seconds: of the candles that a source of bars is asked for.
    """

    exchange: _Exchange
    listing: Listing
    ask: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]]
    emit: Callable[[PastRows], Awaitable[None]]
    is_estimate: bool = False
    trade: TradeReference | None = None
    period_seconds: int = 0


class Lack(NamedTuple):
    """Why a source has left something out.

    Attributes:
        expected_ns: when the source should have more of it, as for a day whose file is not published yet. A recording
            asks again then, and backs off if that time has passed. 0 says that the rest will never come.
    """

    code: str
    text: str
    expected_ns: int = 0


class PastPlan(NamedTuple):
    """A source's plan for fetching some ranges.

    Attributes:
        ranges: the time that it expects to cover.
        rows, cost: how many rows that is, and the same in words with the files and requests. 0 if only files tell.
        run: emits the rows.
    """

    ranges: Sequence[Range]
    rows: int
    cost: str
    run: Callable[[], Awaitable[Lack | None]]


class PastSource(Protocol):
    """One way to get the past of one data kind. After a ``PeerError``, the next source is asked for the rest."""

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Return the plan for fetching ascending ranges."""


@runtime_checkable
class ArchiveSource(Protocol):
    """A source that may keep a market after its exchange has stopped listing it."""

    @property
    def is_archive(self) -> bool:
        """False for an exchange's usual API, which drops such markets."""

    async def for_unlisted(self, task: PastTask, ranges: Sequence[Range]) -> PastSource | None:
        """Return the source of such a market, which expects no help from an API; None if it has nothing of it."""


def rows_record(source: str, messages: Iterable[Message], proved: Iterable[Range]) -> PastRows:
    """Return a record of a kind's numbered messages, with the time ranges that are now complete in the log."""
    record = PastRows(source=source, messages=[message.SerializeToString() for message in messages])
    for span in proved:
        record.spans.add(start=span.start_ns, end=span.end_ns)
    return record


def with_unit(record: PastRows, listing: Listing) -> PastRows:
    """Set the unit of the amounts in a record of trades, and return the record."""
    unit = listing.unit
    if record.taker_buys and not unit.is_base:
        record.contract_size = plain_text(unit.size)
        record.is_inverse = unit.is_inverse
    return record


def counted(count: int, noun: str) -> str:
    """Return a count with its noun, such as "1,200 requests"."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"
