"""The reads in progress: admission, fair scheduling and flow control. No I/O."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import dataclass, field

from relay.errors import PeerError, RetryableError
from relay.model.kinds.registry import readable_kind
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS, check_period
from relay.model.tickers import check_ticker_pattern, parse_ticker
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import BARS
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.tables.port import LAST_ROWS_NS_MAX, SETTLEMENTS_NS_MAX, SUMMARIZED_TICKERS_A_READ, TICKERS_A_READ
from relay.tables.rows.minute_versions import WEEK_NS
from relay.tables.schema import VERDICTS_COLUMNS
from relay.tables.wire.arguments import kind_of
from relay.tables.wire.declaration import PageBy, TickerScope, reads_for

__all__ = ["SILENCE_NS", "WINDOW", "Read", "ReadQueue", "check_read"]

WINDOW = 8
SILENCE_NS = 15_000_000_000
_STALL_NS = 120_000_000_000
_FILES_TICKERS_MAX = 1_000
_FILES_NS_MAX = DAY_NS
_BARS_OF_EACH_MAX = 100
_READS_MAX = 1024
_USER_READS_MAX = 64


def check_read(request: ReadRequest) -> None:
    """Validate a request and normalize its tickers. Raise ``PeerError`` if it is invalid."""
    read = reads_for(request)[0]
    if read.scope is TickerScope.ONE:
        request.ticker = str(parse_ticker(request.ticker))
    # Only reads of bars need a period. In a read of coverage, the period 0 stands for fetched trades.
    if read.page_by in (PageBy.BARS, PageBy.BAR_STARTS) or request.period_seconds:
        check_period(request.period_seconds)
    _check_verification_request(request)
    if read.scope is TickerScope.SEVERAL and request.kind != ReadRequest.FILES:
        _check_comparison_request(request)
    if "pattern" in read.arguments:
        request.text = check_ticker_pattern(request.text)
    if read.scope is TickerScope.ALLOWED:
        request.allowed[:] = ["*"]
    if request.data_kind and (request.kind, request.data_kind) != (ReadRequest.INVENTORY, BARS):
        readable_kind(request.data_kind)
    if request.columns:
        known = _column_names(request)
        if len(set(request.columns) & set(known)) < len(request.columns):
            raise PeerError(f"expected different columns out of {', '.join(known)}; upgrade the reader if one is new")
    if not request.start <= request.end < 2**63:
        raise PeerError(
            f"expected start <= end < 2^63, got [{request.start}, {request.end})", code=ErrorCode.INVALID_RANGE
        )
    if request.limit >= 2**63:
        raise PeerError(f"expected a limit below 2^63, got {request.limit}", code=ErrorCode.INVALID_LIMIT)


def _column_names(request: ReadRequest) -> list[str]:
    if request.kind == ReadRequest.VERDICTS:
        return list(VERDICTS_COLUMNS.names)
    return list(kind_of(request).storage.columns.names)


def _check_verification_request(request: ReadRequest) -> None:
    if request.kind == ReadRequest.FILES:
        if not 0 < len(request.tickers) <= _FILES_TICKERS_MAX:
            raise PeerError(f"expected 1 to {_FILES_TICKERS_MAX:,} tickers, got {len(request.tickers):,}")
        if request.end - request.start > _FILES_NS_MAX:
            raise PeerError("expected at most a day for a check of files; ask day by day", code=ErrorCode.INVALID_RANGE)
        request.tickers[:] = [str(parse_ticker(one)) for one in request.tickers]
    if request.verdict not in ("", "agrees", "differs", "unchecked"):
        raise PeerError("expected the verdict agrees, differs or unchecked, or none")


def _check_comparison_request(request: ReadRequest) -> None:
    """These results have no pages, so their size is limited here."""
    tickers_max = SUMMARIZED_TICKERS_A_READ if request.kind == ReadRequest.MINUTES else TICKERS_A_READ
    if not 0 < len(request.tickers) <= tickers_max:
        raise PeerError(f"expected 1 to {tickers_max:,} tickers, got {len(request.tickers):,}")
    request.tickers[:] = [str(parse_ticker(one)) for one in request.tickers]
    period_ns = request.period_seconds * SECOND_NS
    length_ns = request.end - request.start
    is_week = length_ns == WEEK_NS and not request.start % WEEK_NS
    if request.kind == ReadRequest.MINUTES and not (is_week and period_ns and _is_step_of_a_day(period_ns)):
        raise PeerError(
            "expected one week since 1970, and whole minutes that divide a day", code=ErrorCode.INVALID_RANGE
        )
    if request.kind == ReadRequest.LAST_ROWS_OF:
        needed = ("ticker", "time_ns", kind_of(request).storage.number)
        if not set(needed) <= set(request.columns):
            raise PeerError(f"expected the columns {', '.join(needed)} among those to read")
    lengths_max = {
        ReadRequest.LAST_ROWS_OF: LAST_ROWS_NS_MAX,
        ReadRequest.SETTLEMENTS_OF: SETTLEMENTS_NS_MAX,
        ReadRequest.BARS_OF: _BARS_OF_EACH_MAX * period_ns,
    }
    if length_ns > (length_max := lengths_max.get(request.kind, length_ns)):
        raise PeerError(f"expected at most {length_max // SECOND_NS:,} s; ask in parts", code=ErrorCode.INVALID_RANGE)


def _is_step_of_a_day(period_ns: int) -> bool:
    return not period_ns % MINUTE_NS and not DAY_NS % period_ns


@dataclass(slots=True, eq=False)
class Read:
    """One page for one connection. ``header`` is set when its scan has finished."""

    peer: bytes
    user: str
    request: ReadRequest
    heard_ns: int
    user_pages_max: int
    progress_ns: int = 0
    is_started: bool = False
    header: ReadPart | None = None
    parts: deque[memoryview] = field(default_factory=deque)
    size: int = 0
    sent: int = 0
    received: int = 0


class ReadQueue:
    """Decides which read is scanned next, and which parts may be sent."""

    def __init__(self, buffer_bytes_max: int) -> None:
        self._buffer_bytes_max = buffer_bytes_max
        self._reads: dict[tuple[bytes, int], Read] = {}

    def __len__(self) -> int:
        return len(self._reads)

    def add(self, read: Read) -> None:
        """Queue a read; a repeated id is ignored."""
        own = sum(one.user == read.user for one in self._reads.values())
        if own >= _USER_READS_MAX or len(self._reads) >= _READS_MAX:
            raise RetryableError(
                f"{own} of {_USER_READS_MAX} reads of this user and {len(self._reads)} of {_READS_MAX} in all are "
                "waiting; read less at once, or start another reader",
                code=ErrorCode.OVERLOADED,
            )
        self._reads.setdefault((read.peer, read.request.read_id), read)

    def grant_credit(self, peer: bytes, user: str, more: ReadMore, now_ns: int) -> Read:
        """Note a client's progress; the read ends when it has every part."""
        # Peers can choose their routing ids, so the id alone does not prove whose read it is.
        if (read := self._reads.get((peer, more.read_id))) is None or read.user != user:
            raise RetryableError("the reader restarted or dropped this read; read again")
        read.heard_ns = now_ns
        if read.received < more.received <= read.sent:
            read.received = more.received
            read.progress_ns = now_ns
        if read.header is not None and read.received == read.header.parts:
            self.drop(read)
        return read

    def start_next(self) -> Read | None:
        """Return the oldest read of the user with the fewest pages in progress, if memory allows."""
        busy = Counter(read.user for read in self._reads.values() if read.is_started)
        waiting = [one for one in self._reads.values() if not one.is_started and busy[one.user] < one.user_pages_max]
        if not waiting or sum(read.size for read in self._reads.values()) >= self._buffer_bytes_max:
            return None
        chosen = min(waiting, key=lambda read: busy[read.user])
        chosen.is_started = True
        return chosen

    def finish(self, read: Read, header: ReadPart, parts: list[memoryview], now_ns: int) -> None:
        read.header = header
        read.parts = deque(parts)
        read.size = sum(map(len, parts))
        read.progress_ns = now_ns

    def sendable_parts(self, now_ns: int) -> Iterator[tuple[Read, ReadPart, memoryview]]:
        """Yield the parts that clients have credit for, and drop the reads of silent or stalled clients."""
        for read in list(self._reads.values()):
            if now_ns - read.heard_ns > SILENCE_NS or (read.header and now_ns - read.progress_ns > _STALL_NS):
                self.drop(read)
            while read.header is not None and read.parts and read.sent < read.received + WINDOW:
                read.header.index = read.sent
                read.sent += 1
                yield read, read.header, read.parts.popleft()

    def drop(self, read: Read) -> None:
        read.parts.clear()
        self._reads.pop((read.peer, read.request.read_id), None)
