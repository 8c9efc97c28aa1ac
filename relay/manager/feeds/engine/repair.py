"""Validates a client's repair request (ReplayRequest), and selects the log records that answer it. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any

from google.protobuf.message import DecodeError

from relay.errors import PeerError
from relay.model.kinds.registry import KINDS
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import VERSION
from relay.protocol.record_batch import batch_bodies, batch_head
from relay.protocol.registry import Channel, MessageType, channel_types
from relay.protocol.tick_batch import (
    BACKFILL,
    BATCH_PREFIX,
    HEADER,
    ROW,
    ROWS_MAX,
    TickRow,
    batch_epoch,
    batch_rows,
    first_and_last_rows,
    tick_of_row,
)
from relay.protocol.topics import MarketTopic, TriggerTopic, is_uuid_text, parse_market_topic
from relay.protocol.v1 import market_pb2, request_pb2, trigger_pb2

__all__ = ["REPLAY_BYTES_MAX", "RepairCollector", "RepairQuery", "parse_replay_request"]

REPLAY_BYTES_MAX = 800_000
"""The size limit of the records in one reply, which must fit a frame of one megabyte."""
_LIMIT_DEFAULT = 1_000
_LIMIT_MAX = 5_000
_ID_OF = {
    **{name: kind.type_id for name, kind in KINDS.items() if kind.is_repaired},
    "ohlc": MessageType.OHLC,
    "trigger": MessageType.CEP_TRIGGER_EVENT,
}
_DIGITS_MAX = 18
_TICK_HEAD = bytes((VERSION, MessageType.TICK))
_TICK_RECORDS = batch_head(_TICK_HEAD[1])
_STATUS = request_pb2.ReplayResponse
_TRIGGER_PREFIX = "CEP:"


@dataclass(frozen=True, slots=True)
class RepairQuery:
    """A repair request, which selects by one of: a publisher's sequence numbers, trade ids, or time.

    Attributes:
        first, last: inclusive sequence numbers or trade ids, or a half-open range of nanoseconds. The time is the
            exchange's for ticks and gaps, ``fired_at`` for firings, and the time of publication for bars, because a bar
            can be revised long after its period.
        cursor: for a repair by time, where the last reply ended (log offset x ROWS_MAX + row); 0 for the beginning.
    """

    topic: MarketTopic | TriggerTopic
    by: str
    first: int
    last: int
    epoch: int = 0
    cursor: int = 0
    limit: int = _LIMIT_DEFAULT
    published_after_ns: int = 0
    takes_batches: bool = False

    @property
    def key(self) -> bytes:
        """Key of the records in the log."""
        topic = self.topic
        return (topic.trigger_id if isinstance(topic, TriggerTopic) else str(topic.ticker)).encode()


def parse_replay_request(message: request_pb2.ReplayRequest) -> RepairQuery:
    """Read a request.

    Raises:
        PeerError: INVALID_TOPIC or INVALID_RANGE, with what was expected.
    """
    topic = _parse_topic(message.topic)
    limit = min(message.limit or _LIMIT_DEFAULT, _LIMIT_MAX)
    if message.publisher_epoch:
        return _validate_query(
            RepairQuery(
                topic,
                "sequence",
                message.from_sequence,
                message.to_sequence,
                message.publisher_epoch,
                0,
                limit,
                message.published_after,
                message.takes_batches and limit >= ROWS_MAX,
            )
        )
    if message.from_trade_id or message.to_trade_id:
        first = _parse_trade_id(message.from_trade_id)
        last = _parse_trade_id(message.to_trade_id)
        return _validate_query(RepairQuery(topic, "trade_id", first, last, limit=limit))
    if message.start:
        last = message.end or 2**63 - 1
        return _validate_query(RepairQuery(topic, "time", message.start, last, 0, message.from_sequence, limit))
    raise PeerError(
        "expected publisher_epoch with sequences, or trade ids, or start, got none of them; say what to replay",
        code=ErrorCode.INVALID_RANGE,
    )


def _parse_topic(text: str) -> MarketTopic | TriggerTopic:
    trigger_id = text.removeprefix(_TRIGGER_PREFIX)
    if trigger_id != text and is_uuid_text(trigger_id):
        return TriggerTopic(trigger_id)
    topic = parse_market_topic(text)
    if topic.kind not in _ID_OF:
        kinds = ", ".join(f"TICKER|{name}" for name in _ID_OF if name in KINDS)
        raise PeerError(
            f"expected a topic {kinds}, TICKER|ohlc:SECONDS or CEP:TRIGGER_ID to replay, got {text[:200]!r}",
            code=ErrorCode.INVALID_TOPIC,
        )
    return topic


def _validate_query(wanted: RepairQuery) -> RepairQuery:
    if wanted.topic.kind in ("trigger", "ohlc") and wanted.by != "time":
        what = "bars" if wanted.topic.kind == "ohlc" else "firings"
        raise PeerError(f"expected a start: {what} are replayed by time", code=ErrorCode.INVALID_RANGE)
    if wanted.last < wanted.first or wanted.first < 0:
        raise PeerError(
            f"expected a {wanted.by} range that ends after it begins, got {wanted.first} to {wanted.last}",
            code=ErrorCode.INVALID_RANGE,
        )
    return wanted


def _parse_trade_id(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX):
        raise PeerError(f"expected a numeric trade id, got {text[:40]!r}", code=ErrorCode.INVALID_RANGE)
    return int(text)


class RepairCollector:
    """Collects the log records that answer a repair request, over any number of calls."""

    def __init__(self, wanted: RepairQuery) -> None:
        self._wanted = wanted
        self._type_id = _ID_OF[wanted.topic.kind]
        self._read: Callable[[bytes], Any] = channel_types(Channel.EVENT_LOG)[self._type_id].FromString
        self._found: dict[int, bytes] = {}
        self._bytes = 0
        self.lowest: int | None = None
        self.is_full = False
        self._next_from = self._highest = 0

    @property
    def is_complete(self) -> bool:
        """Whether every requested number was found. Always False for repairs by time, and for gaps by trade id."""
        wanted = self._wanted
        is_numbered = wanted.by == "sequence" or (wanted.by == "trade_id" and wanted.topic.kind == "tick")
        return is_numbered and len(self._found) == wanted.last - wanted.first + 1

    @property
    def has_whole_page(self) -> bool:
        """Whether a repair by sequence has found its whole first page, and the first record of the next."""
        wanted = self._wanted
        page = range(wanted.first, min(wanted.last, wanted.first + wanted.limit) + 1)
        return wanted.by == "sequence" and all(map(self._found.__contains__, page))

    @property
    def has_reached_start(self) -> bool:
        """Whether the scan has gone back far enough in the log."""
        return self.is_complete or self.has_whole_page or (self.lowest is not None and self.lowest < self._wanted.first)

    def take(self, records: Iterable[tuple[int, bytes]]) -> None:
        """Collect from a ticker's (offset, value) records, given in log order, until :attr:`is_full`."""
        for offset, row, number, value in self._iter_messages(records):
            if number is None or number in self._found or not self._fits_page(number):
                continue
            is_over = len(self._found) >= self._wanted.limit or self._bytes + len(value) > REPLAY_BYTES_MAX
            # A page holds at least one record, however large. Otherwise the next request would be the same.
            if is_over and self._found and self._wanted.by == "time":
                self.pause(offset, row)
                return
            self._found[number] = value
            self._bytes += len(value)
            self._highest = max(self._highest, number)

    def pause(self, offset: int, row: int = 0) -> None:
        """Record that the scan stopped early, so that the answer to a replay by time says where to continue."""
        if self._wanted.by == "time" and not self.is_full:
            self.is_full = True
            self._next_from = offset * ROWS_MAX + row

    def answer(self) -> request_pb2.ReplayResponse:
        """Return what was found: by number ascending, by time in the order of the log."""
        wanted = self._wanted
        if wanted.by == "time":
            status = _STATUS.PARTIAL if self.is_full else _STATUS.OK
            return request_pb2.ReplayResponse(
                status=status, records=list(self._found.values()), next_from=self._next_from
            )
        records: list[bytes] = []
        next_from = size = 0
        for index, number in enumerate(sorted(self._found)):
            if not (value := self._found[number]):
                continue
            size += len(value)
            rows = (len(value) - HEADER.size) // ROW.size if value.startswith(BATCH_PREFIX) else 1
            if records and (index + rows > wanted.limit or size > REPLAY_BYTES_MAX):
                next_from = number
                break
            records.append(value)
        if not records:
            return request_pb2.ReplayResponse(
                status=_STATUS.GONE,
                error_code=ErrorCode.NO_DATA,
                error_message=f"the log holds none of {wanted.by} {wanted.first} to {wanted.last} (any more)",
            )
        status = _STATUS.OK if self.is_complete and not next_from else _STATUS.PARTIAL
        return request_pb2.ReplayResponse(status=status, records=records, next_from=next_from)

    def _iter_messages(self, records: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, int, int | None, bytes]]:
        """Yield offset, row, number and value. Of a tick batch only the wanted rows are encoded."""
        wanted = self._wanted
        ticker = self._wanted.key.decode()
        for offset, value in records:
            if wanted.topic.kind == "tick" and value.startswith(_TICK_RECORDS):
                yield from self._iter_batch_ticks(offset, value)
                continue
            if wanted.topic.kind != "tick" or not value.startswith(BATCH_PREFIX):
                yield offset, 0, self._wanted_record_number(offset, value), value
                continue
            with suppress(PeerError, ValueError):
                rows = batch_rows(value)
                epoch = batch_epoch(value)
                if not self._is_batch_asked(value, epoch) or (wanted.takes_batches and self._take_batch(value)):
                    continue
                for index, row in enumerate(rows):
                    if offset * ROWS_MAX + index >= wanted.cursor and self._is_row_asked(row):
                        body = tick_of_row(ticker, epoch, row).SerializeToString()
                        yield offset, index, self._row_number(row), _TICK_HEAD + body

    def _iter_batch_ticks(self, offset: int, value: bytes) -> Iterator[tuple[int, int, int | None, bytes]]:
        """Like :meth:`_iter_messages`, for a record batch. Each tick is returned as a record of its own."""
        with suppress(PeerError):
            for index, body in enumerate(islice(batch_bodies(value), ROWS_MAX)):
                if offset * ROWS_MAX + index >= self._wanted.cursor:
                    yield offset, index, self._wanted_record_number(offset, _TICK_HEAD + body), _TICK_HEAD + body

    def _is_batch_asked(self, value: bytes, epoch: int) -> bool:
        """Return whether a batch overlaps the requested range. Its numbers ascend, so its first and last row decide."""
        wanted = self._wanted
        if wanted.by == "time":
            return True
        if wanted.by == "sequence" and epoch != wanted.epoch:
            return False
        first, last = first_and_last_rows(value)
        low = self._row_number(first)
        high = self._row_number(last)
        self._track_and_filter_number(low, is_backfill=bool(first.flags & BACKFILL))
        return low <= wanted.last and high >= wanted.first and self._fits_page(low)

    def _take_batch(self, value: bytes) -> bool:
        """Collect a tick batch's requested rows as one record, keyed by their first sequence number.

        Return False if the rows are not consecutive, or some were collected already.
        """
        low, high = (row.topic_sequence for row in first_and_last_rows(value))
        numbers = range(max(low, self._wanted.first), min(high, self._wanted.last) + 1)
        if (high - low + 1) * ROW.size != len(value) - HEADER.size or not self._found.keys().isdisjoint(numbers):
            return False
        start = HEADER.size + (numbers[0] - low) * ROW.size
        self._found |= dict.fromkeys(numbers, b"")
        self._found[numbers[0]] = value[: HEADER.size] + value[start : start + len(numbers) * ROW.size]
        self._highest = max(self._highest, numbers[-1])
        return True

    def _is_row_asked(self, row: TickRow) -> bool:
        if self._wanted.by == "time":
            return self._wanted.first <= row.time_ns < self._wanted.last
        number = self._track_and_filter_number(self._row_number(row), is_backfill=bool(row.flags & BACKFILL))
        return number is not None and number not in self._found

    def _row_number(self, row: TickRow) -> int:
        return row.topic_sequence if self._wanted.by == "sequence" else row.number

    def _fits_page(self, number: int) -> bool:
        """Return whether a number fits the page.

        One extra record is kept, so that the reply can name the next page's start.
        """
        return len(self._found) <= self._wanted.limit or number < self._highest

    def _wanted_record_number(self, offset: int, value: bytes) -> int | None:
        """Return what identifies a wanted record, None for any other."""
        if len(value) < 3 or value[0] != VERSION or value[1] != self._type_id:
            return None
        try:
            message = self._read(value[2:])
        except DecodeError:
            return None
        wanted = self._wanted
        number: int | None = offset
        if isinstance(message, trigger_pb2.CEPTriggerEvent):
            is_asked = wanted.first <= message.fired_at < wanted.last
        elif isinstance(message, market_pb2.OHLC):
            is_asked = self._is_bar_asked(message)
        elif wanted.by == "sequence":
            is_asked = message.stamp.publisher_epoch == wanted.epoch
            number = self._track_and_filter_number(message.stamp.topic_sequence) if is_asked else None
        elif isinstance(message, market_pb2.Gap):
            is_asked = _gap_overlaps_query(message, wanted)
        elif not isinstance(message, market_pb2.Tick):
            is_asked = wanted.by == "time" and wanted.first <= message.timestamp < wanted.last
        elif wanted.by == "trade_id":
            number = self._track_and_filter_number(_parse_int_or_zero(message.trade_id), is_backfill=message.backfill)
            is_asked = number is not None
        else:
            # Ticks without numeric ids are identified by their offsets.
            number = _parse_int_or_zero(message.trade_id) or -1 - offset
            is_asked = wanted.first <= message.timestamp < wanted.last
        return number if is_asked else None

    def _is_bar_asked(self, bar: market_pb2.OHLC) -> bool:
        """Return whether a bar is of the topic's period, final, and was made in the time that is asked for."""
        wanted = self._wanted
        is_of_topic = isinstance(wanted.topic, MarketTopic) and bar.period_seconds == wanted.topic.period_seconds
        return is_of_topic and bar.is_final and wanted.first <= bar.stamp.published_at < wanted.last

    def _track_and_filter_number(self, number: int, *, is_backfill: bool = False) -> int | None:
        """Track the lowest number scanned; return the number if it is in the requested range."""
        # A backfill is logged after higher ids, so its id does not show that the scan began before them.
        if not (is_backfill and self._wanted.by == "trade_id"):
            self.lowest = number if self.lowest is None else min(self.lowest, number)
        return number if self._wanted.first <= number <= self._wanted.last else None


def _gap_overlaps_query(gap: market_pb2.Gap, wanted: RepairQuery) -> bool:
    """Return whether a gap is in the range in part; an open end reaches to the present."""
    low, high = (
        (gap.from_time, gap.to_time)
        if wanted.by == "time"
        else (_parse_int_or_zero(gap.from_trade_id), _parse_int_or_zero(gap.to_trade_id))
    )
    return low <= wanted.last and (high == 0 or high >= wanted.first)


def _parse_int_or_zero(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX else 0
