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
"""The error codes with which exchanges refuse a range that is older than the data that they keep."""


class _Exchange(Protocol):
    adapter: ExchangeAdapter
    settling: SettlingTimes

    @property
    def name(self) -> str: ...
    async def server_time_ns(self, *, enough_ns: int) -> int: ...


@dataclass(frozen=True, slots=True)
class PastTask:
    """The market, callbacks and options that a source of past rows gets for one attempt.

    Attributes:
        ask: runs a call to the exchange, and retries it.
        emit: writes a record to the log. The source sets its rows, its spans and its ``source``.
        is_estimate: the plan will not be run.
        trade: a stored trade, used to check that the fetched ids belong to the same sequence.
        period_seconds: the requested period, for a source of bars.
    """

    exchange: _Exchange
    listing: Listing
    ask: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]]
    emit: Callable[[PastRows], Awaitable[None]]
    is_estimate: bool = False
    trade: TradeReference | None = None
    period_seconds: int = 0


class Lack(NamedTuple):
    """The reason why a source did not deliver all of the requested time.

    Attributes:
        expected_ns: when the source should have more data, as for a day whose file is not published yet. A recording
            retries then, and backs off if that time has passed. 0 means that no more data is expected.
    """

    code: str
    text: str
    expected_ns: int = 0


class PastPlan(NamedTuple):
    """A source's plan for fetching some ranges.

    Attributes:
        ranges: the time ranges that the source expects to fill.
        rows, cost: the expected number of rows (0 if unknown until the files are read), and a description of the rows,
            files and requests for the user.
        run: emits the rows.
        file_count: the archive files that it reads, for which a client allows more time.
    """

    ranges: Sequence[Range]
    rows: int
    cost: str
    run: Callable[[], Awaitable[Lack | None]]
    file_count: int = 0


class PastSource(Protocol):
    """A source of past rows of one data kind. After a ``PeerError``, the next source is asked for the rest."""

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Return the plan for fetching ascending ranges."""


@runtime_checkable
class ArchiveSource(Protocol):
    """A source that may keep a market after its exchange has stopped listing it."""

    @property
    def is_archive(self) -> bool:
        """False for an exchange's regular API, which drops delisted markets."""

    async def for_unlisted(self, task: PastTask, ranges: Sequence[Range]) -> PastSource | None:
        """Return a source that serves an unlisted market without the regular API; None if there is no data for it."""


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
